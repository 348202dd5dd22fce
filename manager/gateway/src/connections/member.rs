//! Connections to members: TCP, SSLRequest, TLS checked by the cluster's CA and the member's name.

use super::member_stream::MemberStream;
use super::sockets;
use crate::protocol::startup::Startup;
use crate::protocol::wire::{SSL_REQUEST_PACKET, error_field};
use crate::tls::distrust::is_distrust;
use crate::tls::end_point::calc_end_point;
use crate::tls::signer::{Signer, Subject};
use crate::tls::stream::TlsStream;
use pgstead_types::routes::Endpoint;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The timeout for TCP and TLS to a member. It outlasts a few lost packets (1 + 2 s), and is shorter than a client's wait, so that the
/// gateway can give up on a dead leader and still try the next.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Limits a member's first answer, which normally has a few hundred bytes.
const ANSWER_BYTES_MAX: usize = 8 * 1024;

/// A member's address, and the TLS configuration that verifies it.
#[derive(Clone)]
pub struct Member {
    pub endpoint: Endpoint,
    pub tls: Arc<ClientConfig>,
}

impl Member {
    /// The same member, for connections that present a client certificate.
    pub fn showing(&self, signer: &Signer, subject: Subject) -> Result<Self, ConnectError> {
        let certificate = signer.certificate(subject).map_err(ConnectError::Signing)?;
        let mut tls = ClientConfig::clone(&self.tls);
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
        Ok(Self { endpoint: self.endpoint.clone(), tls: Arc::new(tls) })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{host:?} is neither a host name nor an IP address")]
    Name { host: String },
    #[error("cannot connect to {host}:{port}: {source}")]
    Tcp { host: String, port: u16, source: std::io::Error },
    #[error("{host}:{port} does not take TLS; it must present the cluster's certificate")]
    NoTls { host: String, port: u16 },
    #[error("TLS with {host}:{port}: {source}")]
    Tls { host: String, port: u16, source: std::io::Error },
    #[error("{host}:{port} does not answer")]
    Silent { host: String, port: u16 },
    #[error("{host}:{port} takes no connections now: {why}")]
    NotNow { host: String, port: u16, why: String },
    /// The member's own text blames `pg_hba.conf`, which pgstead writes itself.
    #[error("{host}:{port} holds this client back, as a member does while it is not confirmed as the leader")]
    Rejects { host: String, port: u16 },
    #[error("{host}:{port} does not trust this node's key yet; check that the daemon runs on that host")]
    Distrusts { host: String, port: u16 },
    #[error("cannot sign a client certificate: {0}")]
    Signing(rcgen::Error),
    #[error("{host}:{port} closed the connection before it answered")]
    Closed { host: String, port: u16 },
}

/// A TLS connection on which nothing of the Postgres protocol has been said yet.
pub async fn connect(member: &Member) -> Result<TlsStream, ConnectError> {
    match tokio::time::timeout(CONNECT_DEADLINE, connect_unbounded(member)).await {
        Ok(result) => result,
        Err(_) => Err(silent(member)),
    }
}

/// The error for a member that did not answer in time.
pub fn silent(member: &Member) -> ConnectError {
    ConnectError::Silent { host: member.endpoint.host.clone(), port: member.endpoint.port }
}

/// The error for a connection that failed after the handshake. In TLS 1.3, a member refuses a client certificate only then.
pub fn lost(member: &Member, source: std::io::Error) -> ConnectError {
    let (host, port) = (member.endpoint.host.clone(), member.endpoint.port);
    if is_distrust(&source) { ConnectError::Distrusts { host, port } } else { ConnectError::Tcp { host, port, source } }
}

async fn connect_unbounded(member: &Member) -> Result<TlsStream, ConnectError> {
    let Endpoint { host, port, .. } = member.endpoint.clone();
    let name = ServerName::try_from(host.clone()).map_err(|_| ConnectError::Name { host: host.clone() })?;
    let tcp = |source| ConnectError::Tcp { host: host.clone(), port, source };
    let dialled = member.endpoint.local_address.map_or_else(|| host.clone(), |address| address.to_string());
    let mut stream = TcpStream::connect((dialled, port)).await.map_err(tcp)?;
    sockets::ensure_alive_checked(&stream, &sockets::SESSION).map_err(tcp)?;
    stream.write_all(&SSL_REQUEST_PACKET).await.map_err(tcp)?;
    let mut answer = [0];
    // Read exactly one byte, because the following bytes belong to the TLS handshake.
    stream.read_exact(&mut answer).await.map_err(tcp)?;
    if answer != *b"S" {
        return Err(ConnectError::NoTls { host, port });
    }
    match TlsStream::connect(stream, member.tls.clone(), name).await {
        Ok(stream) => Ok(stream),
        Err(source) if is_distrust(&source) => Err(ConnectError::Distrusts { host, port }),
        Err(source) => Err(ConnectError::Tls { host, port, source }),
    }
}

/// A member that has taken a client's start-up packet and said something to it.
pub struct Greeted {
    pub stream: MemberStream,
    /// The first bytes of its answer, not yet judged.
    pub answer: Vec<u8>,
    /// The type of the member's first message that accepts or rejects the client.
    pub kind: u8,
}

impl Greeted {
    /// The member's certificate. A Unix socket has none.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        let MemberStream::Tls(stream) = &self.stream else { return None };
        stream.state().peer_certificates()?.first()
    }

    /// The channel binding of this connection.
    pub fn end_point(&self) -> Option<Vec<u8>> {
        calc_end_point(self.certificate()?)
    }
}

/// What a rejection by the member's `pg_hba.conf` means. A member that holds all clients back sends the same error as one whose rules
/// refuse this client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    IsHold,
    IsFinal,
}

/// Connects and forwards the start-up packet. A member that is starting or stopping, or holds clients back, counts as not
/// connected: nothing has been said to the client yet, so another attempt is free.
pub async fn greet(member: &Member, startup: &Startup, rejection: Rejection) -> Result<Greeted, ConnectError> {
    greet_over(connect(member).await?.into(), member, startup, rejection).await
}

/// The same over a connection that is open already.
pub async fn greet_over(
    mut stream: MemberStream,
    member: &Member,
    startup: &Startup,
    rejection: Rejection,
) -> Result<Greeted, ConnectError> {
    let Endpoint { host, port, .. } = member.endpoint.clone();
    // If the write fails, the member's reason is still there to be read.
    if stream.write_all(&startup.packet).await.is_ok() {
        let _ = stream.flush().await;
    }
    let mut answer = Vec::with_capacity(1024);
    let read = async {
        loop {
            if let Some(first) = first_word(&answer) {
                return Ok(first);
            }
            if stream.read_buf(&mut answer).await.map_err(|source| lost(member, source))? == 0 {
                return Err(ConnectError::Closed { host: host.clone(), port });
            }
        }
    };
    let first = match tokio::time::timeout(CONNECT_DEADLINE, read).await {
        Ok(first) => first?,
        Err(_) => return Err(ConnectError::Silent { host, port }),
    };
    if let Some(error) = &first.error
        && is_not_now(error, &startup.user, rejection)
    {
        let why = String::from_utf8_lossy(error_field(error, b'M').unwrap_or_default()).into_owned();
        return Err(match error_field(error, b'C') {
            Some(b"28000") => ConnectError::Rejects { host, port },
            _ => ConnectError::NotNow { host, port, why },
        });
    }
    Ok(Greeted { stream, answer, kind: first.kind })
}

/// The first message that says whether a client is let in.
#[derive(PartialEq, Eq, Debug)]
struct FirstWord {
    kind: u8,
    /// The message's body, if it is an ErrorResponse.
    error: Option<Vec<u8>>,
}

/// Finds the first message that accepts or rejects the client; `None` until it has arrived.
/// It may follow a NegotiateProtocolVersion, if the client asked for a newer protocol than the member speaks.
fn first_word(answer: &[u8]) -> Option<FirstWord> {
    let mut rest = answer;
    let is_full = answer.len() >= ANSWER_BYTES_MAX;
    loop {
        let (head, body) = rest.split_first_chunk::<5>()?;
        let [kind, length @ ..] = *head;
        let length = usize::try_from(u32::from_be_bytes(length)).ok()?.saturating_sub(4);
        match (kind, body.split_at_checked(length)) {
            (b'v', Some((_, next))) => rest = next,
            (b'E', Some((error, _))) => return Some(FirstWord { kind, error: Some(error.to_vec()) }),
            (b'v' | b'E', None) if !is_full => return None,
            _ => return Some(FirstWord { kind, error: None }),
        }
    }
}

/// Whether a login error is temporary. A new leader rejects all clients until shortly after its epoch is confirmed. The internal roles are
/// always rejected. An error from the routine `auth_failed` means that a line admitted the client, and that its method failed.
fn is_not_now(error: &[u8], user: &str, rejection: Rejection) -> bool {
    match error_field(error, b'C') {
        Some(b"57P03") => true,
        Some(b"28000") => {
            let is_internal = user == "postgres" || user.starts_with("pgstead_");
            rejection == Rejection::IsHold && !is_internal && !matches!(error_field(error, b'R'), Some(b"auth_failed"))
        }
        _ => false,
    }
}

#[cfg(test)]
impl Member {
    pub fn for_tests() -> Self {
        let endpoint = Endpoint {
            member: pgstead_types::MemberId::from_u128(1),
            host: "127.0.0.1".into(),
            port: 1,
            local_address: None,
        };
        let provider = pgstead_tls::PROVIDER.clone();
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        Self { endpoint, tls: Arc::new(tls) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        [&[kind], &u32::try_from(body.len() + 4).unwrap().to_be_bytes()[..], body].concat()
    }

    #[test]
    fn a_refusal_is_found_behind_the_negotiation_of_the_version() {
        let (version, refusal) = (message(b'v', &[0, 3, 0, 0, 0, 0, 0, 0]), b"C57P03\0\0".to_vec());
        let answer = [version.clone(), message(b'E', &refusal)].concat();
        for length in 0..answer.len() {
            assert_eq!(first_word(&answer[..length]), None, "{length} bytes");
        }
        assert_eq!(first_word(&answer), Some(FirstWord { kind: b'E', error: Some(refusal) }));
        let question = [version, vec![b'R', 0, 0, 0, 23]].concat();
        assert_eq!(first_word(&question), Some(FirstWord { kind: b'R', error: None }));
    }

    #[test]
    fn an_endless_first_message_is_not_waited_for() {
        for kind in *b"vE" {
            let answer = [vec![kind, 0, 1, 0, 0], vec![b'x'; ANSWER_BYTES_MAX]].concat();
            assert_eq!(first_word(&answer[..100]), None);
            assert_eq!(first_word(&answer), Some(FirstWord { kind, error: None }));
        }
    }

    #[test]
    fn only_roles_that_are_never_let_in_are_refused_at_once() {
        let waits = |code: &str, user: &str| is_not_now(format!("C{code}\0\0").as_bytes(), user, Rejection::IsHold);
        assert!(waits("28000", "app") && waits("57P03", "postgres"));
        assert!(!waits("28000", "postgres") && !waits("28000", "pgstead_replication"));
        assert!(!waits("28P01", "app"), "a wrong password is the client's own");
    }

    #[test]
    fn a_failed_method_and_a_lasting_rejection_are_no_hold() {
        assert!(!is_not_now(b"C28000\0Rauth_failed\0\0", "app", Rejection::IsHold));
        assert!(!is_not_now(b"C28000\0\0", "app", Rejection::IsFinal));
        assert!(is_not_now(b"C57P03\0\0", "app", Rejection::IsFinal));
    }
}
