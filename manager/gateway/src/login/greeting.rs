//! Reads a member's messages from AuthenticationOk to the first ReadyForQuery. Postgres still refuses a client here, for a missing
//! database, a missing privilege or a full server.

use super::side::{Aborted, Side, violation};
use crate::protocol::messages::{AUTHENTICATION_OK, Parameters, ServerError, each_message};
use crate::protocol::startup::{CANCEL_SECRET_BYTES_MAX, CancelKey};
use crate::protocol::wire::encode_message;
use tokio::io::{AsyncRead, AsyncWrite};

/// A login trigger may raise any number of notices. Those beyond this size are dropped.
const NOTICES_BYTES_MAX: usize = 256 * 1024;
/// Postgres reports about 500 bytes.
const PARAMETERS_BYTES_MAX: usize = 128 * 1024;

pub struct Greeting {
    /// The member's NegotiateProtocolVersion, if the client asked for more than it speaks.
    pub negotiation: Vec<u8>,
    /// Whole messages.
    pub notices: Vec<u8>,
    pub parameters: Parameters,
    pub key: CancelKey,
}

impl Greeting {
    /// Starts after AuthenticationOk. `prelude` holds the member's messages before its first question.
    pub async fn read<M: AsyncRead + AsyncWrite + Unpin>(
        member: &mut Side<'_, M>,
        prelude: &[u8],
    ) -> Result<Self, Aborted> {
        let (mut notices, mut parameters, mut key) = (Vec::new(), Parameters::default(), None);
        loop {
            match member.next().await? {
                (b'S', body) if parameters.messages().len() < PARAMETERS_BYTES_MAX => parameters.note(&body),
                (b'N' | b'A', _) if notices.len() >= NOTICES_BYTES_MAX => {}
                (kind @ (b'N' | b'A'), body) => notices.extend(encode_message(kind, &[&body])),
                (b'K', body) => key = read_key(&body),
                (b'E', body) => {
                    let before = [AUTHENTICATION_OK, &notices].concat();
                    return Err(Aborted::Denied { before, error: ServerError(body) });
                }
                (b'Z', _) => break,
                _ => return Err(violation("the member sent an unexpected message during the login")),
            }
        }
        let key = key.ok_or_else(|| violation("the member sent no valid cancel key"))?;
        let negotiation = each_message(prelude).filter(|(kind, _)| *kind == b'v');
        let negotiation = negotiation.flat_map(|(kind, body)| encode_message(kind, &[body])).collect();
        Ok(Self { negotiation, notices, parameters, key })
    }
}

fn read_key(body: &[u8]) -> Option<CancelKey> {
    let (pid, secret) = body.split_first_chunk::<4>()?;
    let key = CancelKey { pid: u32::from_be_bytes(*pid), secret: secret.to_vec() };
    (4..=CANCEL_SECRET_BYTES_MAX).contains(&secret.len()).then_some(key)
}
