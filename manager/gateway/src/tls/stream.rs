//! A TLS connection, to a client or to a member. It has buffers only while bytes are in flight.

use super::handshake_thread;
use super::records::{Connection, Records, Then};
use crate::protocol::buffer;
use pgstead_tls::WITHOUT_P384;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::{Acceptor, UnbufferedServerConnection};
use rustls::{ClientConfig, CommonState, NamedGroup, ServerConfig};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The most bytes that wait for the rest of their record or handshake message. rustls takes handshake messages of up to 64 KiB.
const INCOMING_BYTES_MAX: usize = 96 * 1024;
/// Two records, which fit a lent buffer with their headers.
const WRITE_BYTES_MAX: usize = buffer::BUFFER_BYTES - 256;

pub struct TlsStream<Socket = TcpStream> {
    socket: Socket,
    records: Box<Records>,
    has_said_close: bool,
}

/// A client's connection before the handshake.
pub struct Hello<Socket = TcpStream> {
    socket: Socket,
    incoming: Vec<u8>,
}

/// What a client asks for in its ClientHello.
#[derive(Default)]
pub struct Offer {
    pub server_name: Option<String>,
    /// Whether the client can do without P-384.
    pub has_fast_curve: bool,
}

impl<Socket: AsyncRead + AsyncWrite + Unpin> Hello<Socket> {
    pub fn new(socket: Socket) -> Self {
        Self::after(socket, Vec::new())
    }

    /// `incoming` are the first bytes of the handshake, which have been read already.
    pub fn after(socket: Socket, incoming: Vec<u8>) -> Self {
        Self { socket, incoming }
    }

    /// The bytes that have been read.
    pub fn into_incoming(self) -> Vec<u8> {
        self.incoming
    }

    /// Reads the ClientHello. A malformed one offers nothing, and [`Self::accept`] refuses it.
    pub async fn read_offer(&mut self) -> io::Result<Offer> {
        let mut acceptor = Box::new(Acceptor::default());
        let mut fed = 0;
        loop {
            if fed == self.incoming.len() {
                poll_fn(|context| poll_fill(context, &mut self.socket, &mut self.incoming)).await?;
                buffer::shrink(&mut self.incoming);
            }
            fed += acceptor.read_tls(&mut &self.incoming[fed..])?;
            match acceptor.accept() {
                Ok(Some(accepted)) => {
                    let hello = accepted.client_hello();
                    let is_fast = |group: &NamedGroup| WITHOUT_P384.kx_groups.iter().any(|own| own.name() == *group);
                    return Ok(Offer {
                        server_name: hello.server_name().map(str::to_owned),
                        has_fast_curve: hello.named_groups().unwrap_or_default().iter().any(is_fast),
                    });
                }
                Ok(None) => {}
                Err(_) => return Ok(Offer::default()),
            }
        }
    }

    pub async fn accept(self, config: Arc<ServerConfig>) -> io::Result<TlsStream<Socket>> {
        let connection = UnbufferedServerConnection::new(config).map_err(io::Error::other);
        let records = Box::new(Records::new(Connection::Server(connection?), self.incoming));
        TlsStream::shake_hands(self.socket, records).await
    }
}

impl<Socket: AsyncRead + AsyncWrite + Unpin> TlsStream<Socket> {
    pub async fn connect(socket: Socket, config: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<Self> {
        let connection = UnbufferedClientConnection::new(config, name).map_err(io::Error::other);
        let records = Box::new(Records::new(Connection::Client(connection?), Vec::new()));
        Self::shake_hands(socket, records).await
    }

    async fn shake_hands(mut socket: Socket, mut records: Box<Records>) -> io::Result<Self> {
        let advance = |mut records: Box<Records>| (records.advance(None, Then::Rest), records);
        loop {
            let advanced;
            (advanced, records) = if records.incoming.is_empty() {
                advance(records)
            } else {
                buffer::shrink(&mut records.incoming);
                handshake_thread::run(move || advance(records)).await?
            };
            let written = poll_fn(|context| poll_drain(context, &mut socket, &mut records.outgoing)).await;
            advanced.and(written)?;
            if !records.state().is_handshaking() {
                buffer::give_back(&mut records.incoming);
                return Ok(Self { socket, records, has_said_close: false });
            }
            if records.has_peer_closed {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            poll_fn(|context| poll_fill(context, &mut socket, &mut records.incoming)).await?;
        }
    }

    /// The results of the handshake.
    pub fn state(&self) -> &CommonState {
        self.records.state()
    }

    pub fn into_socket(self) -> Socket {
        self.socket
    }
}

/// Reads more bytes. The end of the connection is an error, because a proper end is a TLS record.
fn poll_fill(
    context: &mut Context<'_>,
    socket: &mut (impl AsyncRead + Unpin),
    incoming: &mut Vec<u8>,
) -> Poll<io::Result<()>> {
    if incoming.len() > INCOMING_BYTES_MAX {
        return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "a TLS message is too long")));
    }
    buffer::make_room(incoming);
    let read = pin!(socket.read_buf(incoming)).poll(context);
    buffer::give_back(incoming);
    Poll::Ready(if ready!(read)? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
}

fn poll_drain(
    context: &mut Context<'_>,
    socket: &mut (impl AsyncWrite + Unpin),
    outgoing: &mut Vec<u8>,
) -> Poll<io::Result<()>> {
    while !outgoing.is_empty() {
        match ready!(Pin::new(&mut *socket).poll_write(context, outgoing))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            length => drop(outgoing.drain(..length)),
        }
    }
    buffer::give_back(outgoing);
    // A tunnel keeps the bytes that its own socket did not take. For TCP this does nothing.
    Pin::new(socket).poll_flush(context)
}

impl<Socket: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<Socket> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, reader: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, records, .. } = self.get_mut();
        if !records.plain.is_empty() {
            let length = records.plain.len().min(reader.remaining());
            reader.put_slice(records.plain.drain(..length).as_slice());
            buffer::give_back(&mut records.plain);
            return Poll::Ready(Ok(()));
        }
        let room = reader.remaining();
        // The bytes before a bad record are delivered first, and its error by the next call.
        while room > 0 && reader.remaining() == room && !records.has_peer_closed {
            records.check()?;
            ready!(poll_fill(context, socket, &mut records.incoming))?;
            if records.advance(Some(reader), Then::Rest).is_err() {
                let _ = poll_drain(context, socket, &mut records.outgoing);
            }
            buffer::give_back(&mut records.incoming);
        }
        Poll::Ready(Ok(()))
    }
}

impl<Socket: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<Socket> {
    /// Bytes that the socket does not take at once leave with the next write or flush.
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { socket, records, .. } = self.get_mut();
        ready!(poll_drain(context, socket, &mut records.outgoing))?;
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        records.advance(None, Then::Encrypt(bytes))?;
        match poll_drain(context, socket, &mut records.outgoing) {
            Poll::Ready(Err(why)) => Poll::Ready(Err(why)),
            _ => Poll::Ready(Ok(bytes.len())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, records, .. } = self.get_mut();
        poll_drain(context, socket, &mut records.outgoing)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, records, has_said_close } = self.get_mut();
        if !std::mem::replace(has_said_close, true) {
            // A connection that has failed is closed without the farewell.
            let _ = records.advance(None, Then::Close);
        }
        ready!(poll_drain(context, socket, &mut records.outgoing))?;
        match ready!(Pin::new(socket).poll_shutdown(context)) {
            Err(why) if why.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

#[cfg(test)]
mod tests;
