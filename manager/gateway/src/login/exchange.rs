//! Relays the messages of a login that the gateway has to change. It stops as early as it can, and leaves all later bytes to the relay.
//! Message shapes: <https://www.postgresql.org/docs/current/sasl-authentication.html>.

use super::lookup::Lookup;
use super::scram::{self, Block, ClientKey, Failure, Transcript, Verifier};
use crate::protocol::wire::{Fatal, encode_message, split_message};
use crate::tls::provider::fill_random;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The largest message is a NegotiateProtocolVersion that repeats a whole start-up packet. With one more read, it fits the relay's buffer.
const MESSAGE_BYTES_MAX: usize = 12 * 1024;
const READ_BYTES: usize = 1024;

/// The codes of Authentication messages.
const OK: u32 = 0;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Why a login cannot go on to the relay.
#[derive(Debug)]
pub enum Aborted {
    /// The client is still to be told.
    Refused(Fatal),
    /// The client or the member has closed its connection.
    Closed,
}

impl From<std::io::Error> for Aborted {
    fn from(_: std::io::Error) -> Self {
        Self::Closed
    }
}

fn violation(text: &str) -> Aborted {
    Aborted::Refused(Fatal::new("08P01", text))
}

/// A connection, and the bytes that were read from it but not passed on. The relay starts with these bytes.
pub struct Side<'a, S> {
    pub stream: &'a mut S,
    pub unread: &'a mut Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Side<'_, S> {
    /// Returns the type and body of the next message, and leaves it unread.
    async fn peek(&mut self) -> Result<(u8, Vec<u8>), Aborted> {
        loop {
            if let Some((kind, body, _)) = split_message(self.unread) {
                return Ok((kind, body.to_vec()));
            }
            if self.unread.len() >= MESSAGE_BYTES_MAX {
                return Err(violation("a message of the login is too long"));
            }
            let mut bytes = [0; READ_BYTES];
            match self.stream.read(&mut bytes).await? {
                0 => return Err(Aborted::Closed),
                length => self.unread.extend(&bytes[..length]),
            }
        }
    }

    /// Removes and returns the message that `peek` has found.
    fn take(&mut self) -> Vec<u8> {
        let rest = split_message(self.unread).map_or(0, |(_, _, rest)| rest.len());
        let length = self.unread.len() - rest;
        self.unread.drain(..length).collect()
    }

    /// Replaces the message that `peek` has found by an Authentication message.
    fn replace_request(&mut self, code: u32, data: &[u8]) {
        self.take();
        let mut bytes = encode_message(b'R', &[&code.to_be_bytes(), data]);
        bytes.append(self.unread);
        *self.unread = bytes;
    }

    async fn send(&mut self, message: &[u8]) -> Result<(), Aborted> {
        self.stream.write_all(message).await?;
        Ok(self.stream.flush().await?)
    }
}

pub struct Exchange<'a, C, M> {
    pub client: Side<'a, C>,
    pub member: Side<'a, M>,
}

/// The inputs for moving a SCRAM proof from the client's channel to the member's.
pub struct Rebinding<'a> {
    pub lookup: Lookup<'a>,
    /// The channel binding of the certificate that the client was shown.
    pub client_end_point: &'a [u8],
    pub member_end_point: Vec<u8>,
    /// How long failed look-ups are repeated.
    pub hold: Duration,
}

/// A client's valid proof.
struct Proven {
    key: ClientKey,
    verifier: Verifier,
    /// The server's last message for this client.
    answer: String,
}

impl<C: AsyncRead + AsyncWrite + Unpin, M: AsyncRead + AsyncWrite + Unpin> Exchange<'_, C, M> {
    /// Prepares the login of a client without TLS. libpq gives up if such a connection is offered channel binding.
    pub async fn adapt_to_plain_text(&mut self) -> Result<(), Aborted> {
        match self.peek_request().await? {
            Some((SASL, mechanisms)) => self.member.replace_request(SASL, &scram::without_plus(&mechanisms)),
            Some((OK | MD5, _)) | None => {}
            Some(_) => {
                let text = "this role's login method would send the password unencrypted; use sslmode=verify-full";
                return Err(Aborted::Refused(Fatal::new("28000", text)));
            }
        }
        Ok(())
    }

    /// Relays a SCRAM login with channel binding, and changes its two last messages. Any other login is left to the relay.
    /// That includes the flag `y`, by which a client says that it was offered no binding. Postgres refuses it as a downgrade.
    pub async fn rebind(&mut self, rebinding: &Rebinding<'_>) -> Result<(), Aborted> {
        let Some((SASL, _)) = self.peek_request().await? else { return Ok(()) };
        self.pass_to_client().await?;
        let (b'p', first) = self.client.peek().await? else { return Ok(()) };
        let Some(client_first) = scram::parse_binding_start(&first) else { return Ok(()) };
        let message = self.client.take();
        self.member.send(&message).await?;

        let Some((SASL_CONTINUE, server_first)) = self.peek_request().await? else { return Ok(()) };
        let transcript = Transcript::parse(client_first, &server_first)
            .ok_or_else(|| violation("the member's SCRAM message is malformed"))?;
        self.pass_to_client().await?;
        // The client hashes its password meanwhile.
        let verifier = rebinding.lookup.find(&transcript.salt, rebinding.hold).await;

        let (b'p', last) = self.client.peek().await? else { return Ok(()) };
        self.client.take();
        let proven = rebinding.check(&transcript, &last, verifier.map_err(Aborted::Refused)?).await;
        let end_point = rebinding.member_end_point.as_slice();
        let message = match &proven {
            Ok(proven) => transcript.prove(&proven.key, end_point),
            // Postgres refuses a random proof as it refuses any wrong password, and logs it.
            Err(why) => {
                tracing::info!(from = %rebinding.lookup.from, user = ?rebinding.lookup.key.1, %why, "a login fails");
                let mut proof = Block::default();
                fill_random(&mut proof);
                transcript.with_proof(&proof, end_point)
            }
        };
        self.member.send(&encode_message(b'p', &[message.as_bytes()])).await?;

        match (self.peek_request().await?, proven) {
            (None, _) => Ok(()),
            (Some((SASL_FINAL, signature)), Ok(proven))
                if transcript.is_server_proven(&signature, &proven.verifier, end_point) =>
            {
                self.member.replace_request(SASL_FINAL, proven.answer.as_bytes());
                Ok(())
            }
            _ => Err(violation("the member's SCRAM signature is wrong")),
        }
    }

    /// Returns the code and data of the member's next Authentication message, or `None` for an error. Both stay unread.
    async fn peek_request(&mut self) -> Result<Option<(u32, Vec<u8>)>, Aborted> {
        loop {
            let (kind, body) = self.member.peek().await?;
            match (kind, body.split_first_chunk::<4>()) {
                (b'R', Some((code, data))) => return Ok(Some((u32::from_be_bytes(*code), data.to_vec()))),
                (b'E', _) => return Ok(None),
                (b'v' | b'N', _) => self.pass_to_client().await?,
                _ => return Err(violation("the member sent an unexpected message during the login")),
            }
        }
    }

    async fn pass_to_client(&mut self) -> Result<(), Aborted> {
        let message = self.member.take();
        self.client.send(&message).await
    }
}

impl Rebinding<'_> {
    async fn check(
        &self,
        transcript: &Transcript,
        message: &[u8],
        verifier: Option<Verifier>,
    ) -> Result<Proven, Failure> {
        let last = transcript.parse_final(message, self.client_end_point)?;
        let prove = |verifier: Verifier| {
            let key = transcript.recover_key(&last, &verifier)?;
            Some(Proven { key, answer: transcript.answer(&last, &verifier), verifier })
        };
        match prove(verifier.ok_or(Failure::Proof)?) {
            Some(proven) => Ok(proven),
            None => self.lookup.recheck(&transcript.salt).await.and_then(prove).ok_or(Failure::Proof),
        }
    }
}
