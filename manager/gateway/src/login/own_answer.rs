//! The gateway as a SCRAM server, for a pooled client whose role Postgres has just accepted with this password.

use super::credential::ScramKeys;
use super::scram::{self, ClientFirst, Failure, Transcript};
use super::side::{Aborted, SASL, SASL_CONTINUE, SASL_FINAL, Side, encode_request, random_nonce, violation};
use super::visitor::Visitor;
use crate::protocol::wire::Fatal;
use tokio::io::{AsyncRead, AsyncWrite};

/// Checks the client's password and channel binding. Returns AuthenticationSASLFinal, which is still to be sent.
/// `before` goes out with the first question. The caller bounds the time.
pub async fn check_password<C: AsyncRead + AsyncWrite + Unpin>(
    client: &mut Side<'_, C>,
    visitor: &Visitor,
    keys: &ScramKeys,
    before: &[u8],
) -> Result<Vec<u8>, Aborted> {
    let malformed = || violation("malformed SCRAM message, or a channel binding that was not offered");
    let end_point = visitor.handshake.as_ref().and_then(|handshake| handshake.shown.end_point.as_deref());
    client.send(&[before, &encode_request(SASL, &scram::offer(end_point))].concat()).await?;
    let (b'p', first) = client.next().await? else { return Err(malformed()) };
    let first = ClientFirst::parse(&first).filter(|first| !first.binds || end_point.is_some()).ok_or_else(malformed)?;
    let server_first = first.answer(&random_nonce(), &keys.verifier.salt).ok_or_else(malformed)?;
    let transcript = Transcript::parse(first.bare, server_first.as_bytes()).ok_or_else(malformed)?;
    client.send(&encode_request(SASL_CONTINUE, server_first.as_bytes())).await?;
    let (b'p', last) = client.next().await? else { return Err(malformed()) };
    let answer = transcript.parse_final(&last, end_point.filter(|_| first.binds)).and_then(|last| {
        transcript.recover_key(&last, &keys.verifier).ok_or(Failure::Proof)?;
        Ok(transcript.answer(&last, &keys.verifier))
    });
    answer.map(|answer| encode_request(SASL_FINAL, answer.as_bytes())).map_err(|why| {
        tracing::info!(from = %visitor.address, user = ?visitor.startup.user, %why, "a login fails");
        wrong_password(visitor)
    })
}

/// The error of Postgres.
fn wrong_password(visitor: &Visitor) -> Aborted {
    let text = format!("password authentication failed for user \"{}\"", visitor.startup.user);
    Aborted::Refused(Fatal::new("28P01", text))
}
