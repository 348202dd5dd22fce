//! One side of a login, the client or the member, as a source of whole messages.
//! Message shapes: <https://www.postgresql.org/docs/current/sasl-authentication.html>.

use crate::protocol::messages::ServerError;
use crate::protocol::wire::{Fatal, encode_message, split_message};
use crate::tls::provider::fill_random;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Postgres takes passwords of up to 64 KiB.
const MESSAGE_BYTES_MAX: usize = 65 * 1024;
const READ_BYTES: usize = 1024;
/// The messages before AuthenticationOk are kept up to this size. A NegotiateProtocolVersion may repeat a whole start-up packet.
const PRELUDE_BYTES_MAX: usize = 32 * 1024;

/// The codes of Authentication messages.
pub const OK: u32 = 0;
pub const MD5: u32 = 5;
pub const SASL: u32 = 10;
pub const SASL_CONTINUE: u32 = 11;
pub const SASL_FINAL: u32 = 12;

/// Why a login has failed. The client is still to be told.
#[derive(Debug)]
pub enum Aborted {
    /// By the gateway.
    Refused(Fatal),
    /// By the member. `before` holds its messages from AuthenticationOk on, if it came that far.
    Denied { before: Vec<u8>, error: ServerError },
    /// The client or the member has closed its connection.
    Closed,
}

impl Aborted {
    /// Whether the reason may be that the member has stopped, or has left the routes.
    pub fn may_be_departure(&self) -> bool {
        match self {
            Self::Refused(why) => why.code == "57P01",
            Self::Denied { error, .. } => matches!(error.code(), "57P01" | "57P02" | "57P03"),
            Self::Closed => true,
        }
    }

    pub fn is_wrong_password(&self) -> bool {
        match self {
            Self::Refused(why) => why.code == "28P01",
            // LDAP fails with 28000.
            Self::Denied { error, .. } => error.code() == "28P01" || error.field(b'R') == b"auth_failed",
            Self::Closed => false,
        }
    }
}

impl From<std::io::Error> for Aborted {
    fn from(_: std::io::Error) -> Self {
        Self::Closed
    }
}

pub fn violation(text: &str) -> Aborted {
    Aborted::Refused(Fatal::new("08P01", text))
}

/// An Authentication message.
pub fn encode_request(code: u32, data: &[u8]) -> Vec<u8> {
    encode_message(b'R', &[&code.to_be_bytes(), data])
}

/// One side's half of a SCRAM nonce, as long as that of Postgres.
pub fn random_nonce() -> String {
    let mut bytes = [0; 18];
    fill_random(&mut bytes);
    STANDARD.encode(bytes)
}

/// A connection, and the bytes that were read from it but not used. The relay starts with these bytes.
pub struct Side<'a, S> {
    pub stream: &'a mut S,
    pub unread: &'a mut Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Side<'_, S> {
    /// Returns the type and body of the next message.
    pub async fn next(&mut self) -> Result<(u8, Vec<u8>), Aborted> {
        loop {
            if let Some((kind, body, rest)) = split_message(self.unread) {
                let (body, length) = (body.to_vec(), self.unread.len() - rest.len());
                self.unread.drain(..length);
                return Ok((kind, body));
            }
            if self.unread.len() >= MESSAGE_BYTES_MAX {
                return Err(violation("a message of the login is too long"));
            }
            self.unread.reserve(READ_BYTES);
            if self.stream.read_buf(self.unread).await? == 0 {
                return Err(Aborted::Closed);
            }
        }
    }

    /// Returns the code and data of a member's next Authentication message. Notices and the version's negotiation go to `prelude`.
    pub async fn next_request(&mut self, prelude: &mut Vec<u8>) -> Result<(u32, Vec<u8>), Aborted> {
        loop {
            let (kind, body) = self.next().await?;
            match (kind, body.split_first_chunk::<4>()) {
                (b'R', Some((code, data))) => return Ok((u32::from_be_bytes(*code), data.to_vec())),
                (b'E', _) => return Err(Aborted::Denied { before: Vec::new(), error: ServerError(body) }),
                (b'v' | b'N', _) if prelude.len() < PRELUDE_BYTES_MAX => prelude.extend(encode_message(kind, &[&body])),
                _ => return Err(violation("the member sent an unexpected message during the login")),
            }
        }
    }

    pub async fn send(&mut self, message: &[u8]) -> Result<(), Aborted> {
        self.stream.write_all(message).await?;
        Ok(self.stream.flush().await?)
    }

    /// Sends a password or a SASL message to a member.
    pub async fn respond(&mut self, body: &[u8]) -> Result<(), Aborted> {
        self.send(&encode_message(b'p', &[body])).await
    }
}
