//! A client's login at a member, message by message. The gateway changes the messages only if the client sees another channel than the
//! member does, or has begun its login at another member. From every SCRAM login it learns the client's key, if it can read the role's verifier.

use super::credential::{Credential, ScramKeys};
use super::dialogue::Dialogue;
use super::greeting::Greeting;
use super::lookup::Lookup;
use super::scram::{self, Block, ClientFirst, EndPoint, Failure, Transcript, Verifier};
use super::side::{Aborted, MD5, OK, SASL, SASL_CONTINUE, SASL_FINAL, Side, violation};
use crate::protocol::wire::{Fatal, encode_message};
use crate::tls::provider::fill_random;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The client's connection, compared with the member's.
pub enum Channel<'a> {
    /// No TLS.
    Plain,
    /// TLS whose binding passes unchanged. It has the binding of the certificate that the client was shown.
    Unchanged(EndPoint<'a>),
    /// The bindings of two different certificates.
    Rebound { client: &'a [u8], member: Vec<u8> },
}

pub struct Exchange<'a, C, M> {
    pub client: Side<'a, C>,
    pub member: Side<'a, M>,
    pub channel: Channel<'a>,
    pub dialogue: &'a mut Dialogue,
    /// `None` while the members do not let gateways read verifiers.
    pub lookup: Option<Lookup<'a>>,
    /// How long a rebinding repeats failed look-ups.
    pub hold: Duration,
}

/// A login that the member has accepted. The client has not got AuthenticationOk yet.
pub struct LoggedIn {
    pub greeting: Greeting,
    /// `None` unless the gateway has learned a SCRAM key.
    pub credential: Option<Credential>,
}

/// The result of a SCRAM exchange.
enum Learned {
    Nothing,
    Keys(ScramKeys),
    /// The exchange passed unchanged. The verifier turns its last message into the key.
    Witnessed {
        transcript: Transcript,
        last: Vec<u8>,
        binds: bool,
    },
}

impl<C: AsyncRead + AsyncWrite + Unpin, M: AsyncRead + AsyncWrite + Unpin> Exchange<'_, C, M> {
    /// The caller bounds the time.
    pub async fn run(&mut self) -> Result<LoggedIn, Aborted> {
        let mut prelude = Vec::new();
        let first = self.member.next_request(&mut prelude).await;
        self.dialogue.send_prelude(&mut self.client, &prelude).await?;
        let (mut request, mut learned) = (first?, Learned::Nothing);
        loop {
            match (request.0, &self.channel) {
                (OK, _) => break,
                (SASL, _) => {
                    let outcome = self.scram(&request.1).await?;
                    (request, learned) = outcome;
                    continue;
                }
                (SASL_FINAL, _) => self.dialogue.tell(&mut self.client, SASL_FINAL, &request.1).await?,
                (MD5 | SASL_CONTINUE, _) | (_, Channel::Unchanged(_) | Channel::Rebound { .. }) => {
                    let (kind, body) = self.ask_client(request.0, &request.1).await?;
                    self.member.send(&encode_message(kind, &[&body])).await?;
                }
                (_, Channel::Plain) => {
                    let text = "this role's login method would send the password unencrypted; use sslmode=verify-full";
                    return Err(Aborted::Refused(Fatal::new("28000", text)));
                }
            }
            request = self.next_request().await?;
        }
        self.dialogue.finish()?;
        let greeting = Greeting::read(&mut self.member, &prelude).await?;
        let keys = match (learned, &self.lookup) {
            (Learned::Keys(keys), _) => Some(keys),
            (Learned::Witnessed { transcript, last, binds }, Some(lookup)) => {
                recover_afterwards(lookup, &transcript, &last, self.channel.of_client().filter(|_| binds)).await
            }
            _ => None,
        };
        Ok(LoggedIn { greeting, credential: keys.map(|keys| Credential::Scram(Arc::new(keys))) })
    }

    /// Returns the member's first request that is left to the caller. Messages that the gateway does not understand pass unchanged,
    /// and Postgres refuses them.
    async fn scram(&mut self, mechanisms: &[u8]) -> Result<((u32, Vec<u8>), Learned), Aborted> {
        // libpq gives up if a connection without TLS is offered channel binding.
        let offer =
            if matches!(self.channel, Channel::Plain) { scram::without_plus(mechanisms) } else { mechanisms.to_vec() };
        let (kind, first) = self.ask_client(SASL, &offer).await?;
        self.member.send(&encode_message(kind, &[&first])).await?;
        let request = self.next_request().await?;
        let (Some(first), SASL_CONTINUE) = (ClientFirst::parse(&first), request.0) else {
            return Ok((request, Learned::Nothing));
        };
        let Some(transcript) = Transcript::parse(first.bare, &request.1) else {
            return Ok((request, Learned::Nothing));
        };
        let told = self.dialogue.told(SASL_CONTINUE).filter(|_| self.lookup.is_some()).unwrap_or(&request.1).to_vec();
        self.dialogue.tell(&mut self.client, SASL_CONTINUE, &told).await?;
        let is_rebound = first.binds && matches!(self.channel, Channel::Rebound { .. });
        if let Some(lookup) = self.lookup.as_ref().filter(|_| is_rebound || told != request.1) {
            let of_client = Transcript::parse(first.bare, &told).ok_or_else(|| violation("malformed SCRAM message"))?;
            let rebinding = Rebinding {
                lookup,
                client: (of_client, self.channel.of_client().filter(|_| first.binds)),
                member: (transcript, self.channel.of_member().filter(|_| first.binds)),
            };
            // The client hashes its password meanwhile.
            let verifier = lookup.find(&rebinding.member.0.salt, self.hold).await;
            let (b'p', last) = self.dialogue.hear(&mut self.client).await? else {
                return Err(violation("expected a SASL response"));
            };
            let (answer, keys) = rebinding.run(&last, verifier.map_err(Aborted::Refused)?, &mut self.member).await?;
            return Ok(((SASL_FINAL, answer.into_bytes()), Learned::Keys(keys)));
        }
        let (kind, last) = self.dialogue.hear(&mut self.client).await?;
        self.member.send(&encode_message(kind, &[&last])).await?;
        Ok((self.next_request().await?, Learned::Witnessed { transcript, last, binds: first.binds }))
    }

    async fn ask_client(&mut self, code: u32, data: &[u8]) -> Result<(u8, Vec<u8>), Aborted> {
        self.dialogue.tell(&mut self.client, code, data).await?;
        self.dialogue.hear(&mut self.client).await
    }

    async fn next_request(&mut self) -> Result<(u32, Vec<u8>), Aborted> {
        let mut notices = Vec::new();
        let request = self.member.next_request(&mut notices).await;
        if !notices.is_empty() {
            self.dialogue.send(&mut self.client, &notices).await?;
        }
        request
    }
}

impl Channel<'_> {
    fn of_client(&self) -> EndPoint<'_> {
        match self {
            Self::Plain => None,
            Self::Unchanged(end_point) => *end_point,
            Self::Rebound { client, .. } => Some(client),
        }
    }

    fn of_member(&self) -> EndPoint<'_> {
        match self {
            Self::Rebound { member, .. } => Some(member),
            _ => self.of_client(),
        }
    }
}

fn recover(transcript: &Transcript, last: &scram::ClientFinal<'_>, verifier: Option<Verifier>) -> Option<ScramKeys> {
    let verifier = verifier?;
    Some(ScramKeys { key: transcript.recover_key(last, &verifier)?, verifier })
}

/// Postgres has accepted the proof, so a cached verifier that does not fit it is outdated.
async fn recover_afterwards(
    lookup: &Lookup<'_>,
    transcript: &Transcript,
    last: &[u8],
    end_point: EndPoint<'_>,
) -> Option<ScramKeys> {
    let last = transcript.parse_final(last, end_point).ok()?;
    match recover(transcript, &last, lookup.cached(&transcript.salt)) {
        Some(keys) => Some(keys),
        None => recover(transcript, &last, lookup.find_afterwards(&transcript.salt).await),
    }
}

/// Moves a SCRAM proof from the client's exchange to the member's. They differ in their channel, or in the server's nonce.
struct Rebinding<'a> {
    lookup: &'a Lookup<'a>,
    client: (Transcript, EndPoint<'a>),
    member: (Transcript, EndPoint<'a>),
}

impl Rebinding<'_> {
    /// Takes the client's last message. Returns the server's last message as the client expects it.
    async fn run<M: AsyncRead + AsyncWrite + Unpin>(
        &self,
        last: &[u8],
        verifier: Option<Verifier>,
        member: &mut Side<'_, M>,
    ) -> Result<(String, ScramKeys), Aborted> {
        let (transcript, end_point) = (&self.member.0, self.member.1);
        let proven = self.check(last, verifier).await;
        let message = match &proven {
            Ok((_, keys)) => transcript.prove(&keys.key, end_point),
            // Postgres refuses a random proof as it refuses any wrong password, and logs it.
            Err(why) => {
                tracing::info!(from = %self.lookup.from, user = ?self.lookup.key.1, %why, "a login fails");
                let mut proof = Block::default();
                fill_random(&mut proof);
                transcript.with_proof(&proof, end_point)
            }
        };
        member.respond(message.as_bytes()).await?;
        match (member.next_request(&mut Vec::new()).await?, proven) {
            ((SASL_FINAL, signature), Ok(proven))
                if transcript.is_server_proven(&signature, &proven.1.verifier, end_point) =>
            {
                Ok(proven)
            }
            _ => Err(violation("the member's SCRAM signature is wrong")),
        }
    }

    async fn check(&self, message: &[u8], verifier: Option<Verifier>) -> Result<(String, ScramKeys), Failure> {
        let transcript = &self.client.0;
        let last = transcript.parse_final(message, self.client.1)?;
        let keys = match recover(transcript, &last, Some(verifier.ok_or(Failure::Proof)?)) {
            Some(keys) => keys,
            None => recover(transcript, &last, self.lookup.recheck(&transcript.salt).await).ok_or(Failure::Proof)?,
        };
        Ok((transcript.answer(&last, &keys.verifier), keys))
    }
}
