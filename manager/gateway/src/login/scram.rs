//! SCRAM-SHA-256 with channel binding (RFC 5802 and 7677), as pure functions on its messages. None of them needs the password.
//! A verifier and a valid proof give the client's key, and that key makes a proof for any other channel.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac};
use subtle::ConstantTimeEq;

const MECHANISM_PLUS: &[u8] = b"SCRAM-SHA-256-PLUS\0";
/// The start of the first message of a client that binds.
const BINDING_HEADER: &[u8] = b"p=tls-server-end-point,,";
/// Postgres makes salts of 24 characters. A role can set a verifier of its own making, which must not fill the gateway's memory.
const SALT_CHARS_MAX: usize = 1024;

/// The size of every key, signature and proof.
pub type Block = [u8; 32];

/// Tells the verifiers of one role apart. Postgres makes a new salt for each password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salt {
    iterations: u32,
    base64: String,
}

impl Salt {
    fn parse(iterations: &str, base64: &str) -> Option<Self> {
        let iterations = iterations.parse().ok()?;
        (base64.len() <= SALT_CHARS_MAX).then(|| Self { iterations, base64: base64.to_string() })
    }
}

/// A role's `rolpassword`. It is a secret, so it has no `Debug`.
#[derive(Clone)]
pub struct Verifier {
    pub salt: Salt,
    stored_key: Block,
    server_key: Block,
}

impl Verifier {
    /// Parses `SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>`. Returns `None` for anything else, such as an MD5 hash.
    pub fn parse(text: &str) -> Option<Self> {
        let (salt, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored_key, server_key)) = (salt.split_once(':')?, keys.split_once(':')?);
        Some(Self {
            salt: Salt::parse(iterations, salt)?,
            stored_key: decode(stored_key)?,
            server_key: decode(server_key)?,
        })
    }
}

/// Logs in as the role for as long as its verifier stays. It is a secret, so it has no `Debug`.
pub struct ClientKey(Block);

/// Removes the mechanism with channel binding from the list in an AuthenticationSASL message.
pub fn without_plus(mechanisms: &[u8]) -> Vec<u8> {
    mechanisms.split_inclusive(|byte| *byte == 0).filter(|name| *name != MECHANISM_PLUS).flatten().copied().collect()
}

/// Returns the `client-first-message-bare` of a SASLInitialResponse, if the client binds the channel.
pub fn parse_binding_start(body: &[u8]) -> Option<&[u8]> {
    let (length, message) = body.strip_prefix(MECHANISM_PLUS)?.split_first_chunk::<4>()?;
    message.strip_prefix(BINDING_HEADER).filter(|_| u32::from_be_bytes(*length) as usize == message.len())
}

/// The first message of the client and of the server. All signatures of a login cover them.
pub struct Transcript {
    /// `client-first-message-bare,server-first-message,`
    start: Vec<u8>,
    nonce: String,
    pub salt: Salt,
}

/// A client's last message with the right binding and nonce. Its proof is not checked yet.
pub struct ClientFinal<'a> {
    without_proof: &'a str,
    proof: Block,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    #[error("the client's SCRAM message is malformed")]
    Malformed,
    #[error("the channel binding is not for this gateway's certificate; another program may end the client's TLS")]
    Binding,
    #[error("the password is wrong, or the role has no valid SCRAM password")]
    Proof,
}

impl Transcript {
    pub fn parse(client_first_bare: &[u8], server_first: &[u8]) -> Option<Self> {
        let mut attributes = std::str::from_utf8(server_first).ok()?.split(',');
        let mut take = |name: &str| attributes.next()?.strip_prefix(name);
        let (nonce, salt, iterations) = (take("r=")?, take("s=")?, take("i=")?);
        let start = [client_first_bare, b",", server_first, b","].concat();
        Some(Self { start, nonce: nonce.to_string(), salt: Salt::parse(iterations, salt)? })
    }

    /// Parses a client's last message. `end_point` is the channel binding of the certificate that the client was shown.
    pub fn parse_final<'a>(&self, message: &'a [u8], end_point: &[u8]) -> Result<ClientFinal<'a>, Failure> {
        let message = std::str::from_utf8(message).map_err(|_| Failure::Malformed)?;
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(Failure::Malformed)?;
        let proof = decode(proof).ok_or(Failure::Malformed)?;
        let mut attributes = without_proof.split(',');
        let mut take =
            |name: &str| attributes.next().and_then(|text| text.strip_prefix(name)).ok_or(Failure::Malformed);
        let (binding, nonce) = (take("c=")?, take("r=")?);
        if nonce != self.nonce {
            return Err(Failure::Malformed);
        }
        if binding != encode_binding(end_point) {
            return Err(Failure::Binding);
        }
        Ok(ClientFinal { without_proof, proof })
    }

    /// Returns the client's key, if its proof is valid.
    pub fn recover_key(&self, last: &ClientFinal<'_>, verifier: &Verifier) -> Option<ClientKey> {
        let key = xor(&last.proof, &self.sign(&verifier.stored_key, last.without_proof));
        bool::from(sha256(&key)[..].ct_eq(&verifier.stored_key[..])).then_some(ClientKey(key))
    }

    /// The client's last message for a channel with this binding.
    pub fn prove(&self, key: &ClientKey, end_point: &[u8]) -> String {
        let signature = self.sign(&sha256(&key.0), &self.without_proof(end_point));
        self.with_proof(&xor(&key.0, &signature), end_point)
    }

    /// A well-formed last message with any proof.
    pub fn with_proof(&self, proof: &Block, end_point: &[u8]) -> String {
        format!("{},p={}", self.without_proof(end_point), STANDARD.encode(proof))
    }

    /// Whether `message` is the server's right answer to [`Self::prove`].
    pub fn is_server_proven(&self, message: &[u8], verifier: &Verifier, end_point: &[u8]) -> bool {
        self.server_final(verifier, &self.without_proof(end_point)).as_bytes().ct_eq(message).into()
    }

    /// The server's last message, as this client expects it.
    pub fn answer(&self, last: &ClientFinal<'_>, verifier: &Verifier) -> String {
        self.server_final(verifier, last.without_proof)
    }

    fn server_final(&self, verifier: &Verifier, without_proof: &str) -> String {
        format!("v={}", STANDARD.encode(self.sign(&verifier.server_key, without_proof)))
    }

    fn without_proof(&self, end_point: &[u8]) -> String {
        format!("c={},r={}", encode_binding(end_point), self.nonce)
    }

    /// The HMAC of the RFC's `AuthMessage`.
    fn sign(&self, key: &Block, without_proof: &str) -> Block {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        context.update(&self.start);
        context.update(without_proof.as_bytes());
        block(context.sign().as_ref())
    }
}

fn encode_binding(end_point: &[u8]) -> String {
    STANDARD.encode([BINDING_HEADER, end_point].concat())
}

fn decode(base64: &str) -> Option<Block> {
    STANDARD.decode(base64).ok()?.try_into().ok()
}

fn sha256(bytes: &[u8]) -> Block {
    block(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn block(hash: &[u8]) -> Block {
    hash.try_into().expect("SHA-256 has 32 bytes")
}

fn xor(a: &Block, b: &Block) -> Block {
    std::array::from_fn(|index| a[index] ^ b[index])
}

#[cfg(test)]
mod tests;
