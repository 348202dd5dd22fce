//! Logs in at a member without the client: by the client's SCRAM key, or by a certificate that names its role.

use super::credential::{Credential, ScramKeys};
use super::greeting::Greeting;
use super::scram::{self, ClientFirst, Transcript};
use super::side::{Aborted, OK, SASL, SASL_CONTINUE, SASL_FINAL, Side, random_nonce, violation};
use crate::connections::member::Greeted;
use crate::connections::member_stream::MemberStream;
use crate::protocol::wire::Fatal;

/// Answers the member's questions, and reads up to its first ReadyForQuery. The caller bounds the time.
pub async fn log_in(greeted: &mut Greeted, credential: &Credential) -> Result<Greeting, Aborted> {
    let end_point = greeted.end_point();
    let mut member = Side { stream: &mut greeted.stream, unread: &mut greeted.answer };
    let mut prelude = Vec::new();
    match (member.next_request(&mut prelude).await?, credential) {
        ((OK, _), Credential::Certificate) => {}
        ((SASL, mechanisms), Credential::Scram(keys)) => {
            let end_point = end_point.as_deref().filter(|_| scram::offers_binding(&mechanisms));
            prove(&mut member, keys, end_point).await?;
        }
        _ => {
            return Err(Aborted::Refused(Fatal::new("28000", "the role's login method has changed; reconnect")));
        }
    }
    Greeting::read(&mut member, &prelude).await
}

/// The key of an old password makes a wrong proof. Postgres then refuses and logs it as it does any wrong password.
async fn prove(member: &mut Side<'_, MemberStream>, keys: &ScramKeys, end_point: Option<&[u8]>) -> Result<(), Aborted> {
    let malformed = || violation("the member's SCRAM message is malformed");
    let (nonce, mut notices) = (random_nonce(), Vec::new());
    let bare = format!("n=,r={nonce}");
    member.respond(&ClientFirst { binds: end_point.is_some(), bare: bare.as_bytes() }.encode()).await?;
    let (SASL_CONTINUE, server_first) = member.next_request(&mut notices).await? else { return Err(malformed()) };
    let transcript = Transcript::parse(bare.as_bytes(), &server_first);
    let transcript = transcript.filter(|transcript| transcript.extends(&nonce)).ok_or_else(malformed)?;
    member.respond(transcript.prove(&keys.key, end_point).as_bytes()).await?;
    let (SASL_FINAL, signature) = member.next_request(&mut notices).await? else { return Err(malformed()) };
    if !transcript.is_server_proven(&signature, &keys.verifier, end_point) {
        return Err(violation("the member's SCRAM signature is wrong"));
    }
    let (OK, _) = member.next_request(&mut notices).await? else { return Err(malformed()) };
    Ok(())
}
