//! Keeps read-write sessions away from standbys. Old routes may name a former leader, which runs as a standby by now.
//!
//! Postgres reports `in_hot_standby` right after AuthenticationOk. The gateway holds AuthenticationOk back until then, because libpq goes
//! on to its next host only if it is refused before that message.

const AUTHENTICATION_OK: &[u8] = b"R\0\0\0\x08\0\0\0\0";
const PARAMETER: &[u8] = b"in_hot_standby\0";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Login {
    /// More must be read.
    Incomplete,
    Standby,
    /// A primary, a refusal, or an earlier step of the authentication.
    Passes,
}

/// Judges the bytes from an Authentication message on.
pub fn judge_login(bytes: &[u8]) -> Login {
    let Some(mut rest) = bytes.strip_prefix(AUTHENTICATION_OK) else {
        return if AUTHENTICATION_OK.starts_with(bytes) { Login::Incomplete } else { Login::Passes };
    };
    while let Some((&[kind, a, b, c, d], tail)) = rest.split_first_chunk::<5>() {
        if !matches!(kind, b'S' | b'N') {
            return Login::Passes;
        }
        let length = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_sub(4);
        let Some((body, next)) = tail.split_at_checked(length) else { break };
        if kind == b'S' && body.starts_with(PARAMETER) {
            return if says_standby(body) { Login::Standby } else { Login::Passes };
        }
        rest = next;
    }
    Login::Incomplete
}

/// Whether the body of a ParameterStatus message says that the server is a standby.
pub fn says_standby(body: &[u8]) -> bool {
    body.strip_prefix(PARAMETER) == Some(b"on\0")
}
