//! The client's side of start-up: plain or direct TLS, SSLRequest, GSSENCRequest, cancel or start-up packet, all within
//! one deadline. It pauses before the TLS handshake, so that the caller can still pass the client to another gateway.

use super::client_stream::ClientStream;
use super::transport::Transport;
use crate::protocol::startup::{self, CancelKey, Malformed, Request, Startup, TLS_HANDSHAKE_BYTE};
use crate::protocol::wire::{ALPN, Fatal};
use crate::tls::server::{Handshake, HandshakeError, ServerTls};
use crate::tls::stream::Hello;
use pgstead_types::{NodeId, Tick};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long an end may take to be said to a client that does not read.
const FAREWELL_DEADLINE: Duration = Duration::from_secs(1);

/// The purpose of a new client connection: a session or a cancel request.
pub enum Arrived {
    /// A client without TLS has no handshake. The cluster's rules decide whether it may stay.
    Session(ClientStream, Startup, Option<Handshake>),
    /// A cancel request with its connection. Clients take the closing of that connection as the sign that the cancel has taken effect.
    Cancel(CancelKey, ClientStream),
}

/// Why a client goes away again. It has been told where that was possible.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("refused: {0}")]
    Told(Fatal),
    #[error("the client's connection failed: {0}")]
    Lost(#[from] std::io::Error),
    #[error("no TLS handshake within the deadline")]
    SlowHandshake,
    #[error("the client does not trust the cluster's CA")]
    Distrusts,
    #[error(
        "the client's server name chooses no cluster on the shared port, so it got a certificate that it does not trust"
    )]
    Nameless,
    #[error("refused a tunnel: {0}")]
    Tunnel(std::io::Error),
}

/// What a new connection has turned out to be.
pub enum First {
    Client(Begun<TcpStream>),
    Cancel(CancelKey, TcpStream),
    /// The gateway of this node or edge opens a tunnel. The id is not proved yet.
    Tunnel(NodeId, TcpStream),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    None,
    /// TLS after an SSLRequest.
    Tls,
    /// The client began with TLS, without SSLRequest.
    DirectTls,
}

/// Whether the gateway has a certificate to answer an SSLRequest with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    Tls,
    NoTls,
}

/// A client whose next step is its TLS handshake, or that has sent its start-up packet without TLS.
pub struct Begun<Socket> {
    socket: Socket,
    encryption: Encryption,
    /// The start-up packet as it came, or as much of the handshake as has been read.
    bytes: Vec<u8>,
    /// Set for a client without TLS.
    startup: Option<Startup>,
}

/// Answers the requests for encryption.
pub async fn begin(mut stream: TcpStream, offer: Offer, deadline: &Deadline) -> Result<First, Refused> {
    let mut asked_gss = false;
    let mut first = [0];
    match deadline.bound(stream.peek(&mut first)).await {
        Some(0) => return Err(Refused::Lost(std::io::ErrorKind::UnexpectedEof.into())),
        Some(_) if first[0] == TLS_HANDSHAKE_BYTE => {
            return Ok(First::Client(Begun::before_handshake(stream, Encryption::DirectTls)));
        }
        Some(_) => {}
        None => return Err(tell(&mut stream, too_slow(deadline)).await),
    }
    loop {
        let (request, bytes) = match read_packet(&mut stream, deadline).await {
            Ok(read) => read,
            Err(why) => return Err(why.tell(&mut stream).await),
        };
        match request {
            Request::Cancel(key) => return Ok(First::Cancel(key, stream)),
            Request::Tunnel(caller) => return Ok(First::Tunnel(caller, stream)),
            Request::Ssl if offer == Offer::NoTls => return Err(tell(&mut stream, no_certificate()).await),
            Request::Ssl => {
                stream.write_all(b"S").await?;
                return Ok(First::Client(Begun::before_handshake(stream, Encryption::Tls)));
            }
            Request::GssEncryption if !asked_gss => {
                asked_gss = true;
                stream.write_all(b"N").await?;
            }
            Request::GssEncryption => {
                return Err(tell(&mut stream, Malformed::OutOfPlace("encryption request").into()).await);
            }
            Request::Startup(startup) => return Ok(First::Client(Begun::plain(stream, startup, bytes))),
        }
    }
}

/// Takes up a client that another gateway has brought as far as [`begin`] does.
pub async fn resume(
    mut tunnel: Transport,
    encryption: Encryption,
    deadline: &Deadline,
) -> Result<Begun<Transport>, Refused> {
    if encryption != Encryption::None {
        return Ok(Begun::before_handshake(tunnel, encryption));
    }
    match read_packet(&mut tunnel, deadline).await {
        Ok((Request::Startup(startup), bytes)) => Ok(Begun::plain(tunnel, startup, bytes)),
        Ok(_) => Err(tell(&mut tunnel, Malformed::OutOfPlace("request").into()).await),
        Err(why) => Err(why.tell(&mut tunnel).await),
    }
}

impl<Socket: AsyncRead + AsyncWrite + Unpin> Begun<Socket> {
    fn plain(socket: Socket, startup: Startup, bytes: Vec<u8>) -> Self {
        Self { socket, encryption: Encryption::None, bytes, startup: Some(startup) }
    }

    fn before_handshake(socket: Socket, encryption: Encryption) -> Self {
        Self { socket, encryption, bytes: Vec::new(), startup: None }
    }

    pub fn encryption(&self) -> Encryption {
        self.encryption
    }

    pub fn startup(&self) -> Option<&Startup> {
        self.startup.as_ref()
    }

    /// The bytes that another gateway needs to [`resume`].
    pub fn first_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn into_socket(self) -> Socket {
        self.socket
    }

    pub fn over<Other>(self, wrap: impl FnOnce(Socket) -> Other) -> Begun<Other> {
        Begun { socket: wrap(self.socket), encryption: self.encryption, bytes: self.bytes, startup: self.startup }
    }

    /// Reads the ClientHello, and does not answer it.
    pub async fn read_server_name(&mut self, deadline: &Deadline) -> Result<Option<String>, Refused> {
        if self.encryption == Encryption::None {
            return Ok(None);
        }
        let mut hello = Hello::after(&mut self.socket, std::mem::take(&mut self.bytes));
        let offer = tokio::time::timeout(deadline.left(), hello.read_offer()).await;
        self.bytes = hello.into_incoming();
        Ok(offer.map_err(|_| Refused::SlowHandshake)??.server_name)
    }

    /// Only a client without TLS gets the reason, because there has been no handshake.
    pub async fn refuse(mut self, why: Fatal) -> Refused {
        if self.encryption == Encryption::None { tell(&mut self.socket, why).await } else { Refused::Told(why) }
    }
}

impl Begun<Transport> {
    /// Runs the rest of the start-up, until the client has asked for a session or sent a cancel request.
    pub async fn finish(self, tls: Option<Arc<ServerTls>>, deadline: &Deadline) -> Result<Arrived, Refused> {
        let Self { socket, encryption, bytes, startup } = self;
        if let Some(startup) = startup {
            return Ok(Arrived::Session(ClientStream::Plain(socket), startup, None));
        }
        let Some(tls) = tls else { return Err(Refused::Told(no_certificate())) };
        let accepted = tokio::time::timeout(deadline.left(), tls.accept(Hello::after(socket, bytes))).await;
        let (mut stream, handshake) = match accepted {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(HandshakeError::Distrusted)) => return Err(Refused::Distrusts),
            Ok(Err(HandshakeError::Failed(why))) => return Err(Refused::Lost(why)),
            Err(_) => return Err(Refused::SlowHandshake),
        };
        // Without the ALPN name, this may be a redirected client of another protocol (the ALPACA attack).
        if encryption == Encryption::DirectTls && stream.state().alpn_protocol() != Some(ALPN) {
            let why = Fatal::new("08P01", "direct TLS connections must name the protocol \"postgresql\" by ALPN");
            return Err(tell(&mut stream, why).await);
        }
        match read_packet(&mut stream, deadline).await {
            Ok((Request::Startup(startup), _)) => {
                Ok(Arrived::Session(ClientStream::Encrypted(stream), startup, Some(handshake)))
            }
            Ok((Request::Cancel(key), _)) => Ok(Arrived::Cancel(key, ClientStream::Encrypted(stream))),
            Ok(_) => Err(tell(&mut stream, Malformed::OutOfPlace("encryption request").into()).await),
            Err(why) => Err(why.tell(&mut stream).await),
        }
    }
}

pub struct Deadline {
    began: Tick,
    limit: Duration,
}

impl Deadline {
    pub fn after(limit: Duration) -> Self {
        Self { began: Tick::now(), limit }
    }
    pub fn left(&self) -> Duration {
        self.limit.saturating_sub(Tick::now().since(self.began))
    }
    /// `None` when the time is over; a failed read counts as the end of the stream.
    async fn bound(&self, work: impl Future<Output = std::io::Result<usize>>) -> Option<usize> {
        tokio::time::timeout(self.left(), work).await.ok().map(|result| result.unwrap_or(0))
    }
}

fn too_slow(deadline: &Deadline) -> Fatal {
    Fatal::new("08P01", format!("no whole start-up packet came within {} s", deadline.limit.as_secs_f32()))
}

fn no_certificate() -> Fatal {
    Fatal::new("57P03", "this gateway has no usable certificate for this cluster yet; try again")
}

enum ReadError {
    Fatal(Fatal),
    Lost(std::io::Error),
}

impl ReadError {
    async fn tell(self, stream: &mut (impl AsyncWrite + Unpin)) -> Refused {
        match self {
            Self::Fatal(why) => tell(stream, why).await,
            Self::Lost(why) => Refused::Lost(why),
        }
    }
}

/// Also returns the packet as it came.
async fn read_packet(
    stream: &mut (impl AsyncRead + Unpin),
    deadline: &Deadline,
) -> Result<(Request, Vec<u8>), ReadError> {
    let read = async {
        let mut packet = vec![0; 4];
        stream.read_exact(&mut packet).await.map_err(ReadError::Lost)?;
        let word = packet.first_chunk::<4>().expect("four bytes were just read");
        // A driver that is closed while it connects sends Terminate first. It expects no error, because Postgres sends none.
        if word == b"X\0\0\0" {
            return Err(ReadError::Lost(std::io::ErrorKind::UnexpectedEof.into()));
        }
        let length = startup::try_body_length(*word).map_err(|why| ReadError::Fatal(why.into()))?;
        packet.resize(4 + length, 0);
        stream.read_exact(&mut packet[4..]).await.map_err(ReadError::Lost)?;
        let request = startup::try_parse(&packet).map_err(|why| ReadError::Fatal(why.into()))?;
        Ok((request, packet))
    };
    match tokio::time::timeout(deadline.left(), read).await {
        Ok(result) => result,
        Err(_) => Err(ReadError::Fatal(too_slow(deadline))),
    }
}

pub async fn tell(stream: &mut (impl AsyncWrite + Unpin), why: Fatal) -> Refused {
    farewell(stream, &why).await;
    Refused::Told(why)
}

/// Says why and closes. A client that does not listen is not waited for.
pub async fn farewell(stream: &mut (impl AsyncWrite + Unpin), why: &Fatal) {
    let say = async {
        stream.write_all(&why.encode()).await?;
        stream.shutdown().await
    };
    if let Ok(Err(error)) = tokio::time::timeout(FAREWELL_DEADLINE, say).await {
        tracing::debug!(%error, "the client disconnected before the error could be sent");
    }
}

/// Closes without a word.
pub async fn close(stream: &mut (impl AsyncWrite + Unpin)) {
    let _ = tokio::time::timeout(FAREWELL_DEADLINE, stream.shutdown()).await;
}
