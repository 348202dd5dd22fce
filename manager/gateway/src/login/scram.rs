//! SCRAM-SHA-256 with channel binding (RFC 5802 and 7677), as pure functions on its messages. None of them needs the password.
//! A verifier and a valid proof give the client's key, and that key makes a proof for any other channel.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

const MECHANISM: &[u8] = b"SCRAM-SHA-256\0";
const MECHANISM_PLUS: &[u8] = b"SCRAM-SHA-256-PLUS\0";
/// The start of the first message of a client that binds.
const BINDING_HEADER: &[u8] = b"p=tls-server-end-point,,";
/// The same for a client that does not bind.
const PLAIN_HEADER: &[u8] = b"n,,";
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
    stored_key: Zeroizing<Block>,
    server_key: Zeroizing<Block>,
}

impl Verifier {
    pub fn fingerprint(&self) -> Block {
        sha256(&self.stored_key[..])
    }

    /// Parses `SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>`. Returns `None` for anything else, such as an MD5 hash.
    pub fn parse(text: &str) -> Option<Self> {
        let (salt, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored_key, server_key)) = (salt.split_once(':')?, keys.split_once(':')?);
        Some(Self {
            salt: Salt::parse(iterations, salt)?,
            stored_key: decode(stored_key)?.into(),
            server_key: decode(server_key)?.into(),
        })
    }
}

/// Logs in as the role for as long as its verifier stays. It is a secret, so it has no `Debug`.
pub struct ClientKey(Zeroizing<Block>);

impl ClientKey {
    pub fn is_same(&self, other: &Self) -> bool {
        self.0[..].ct_eq(&other.0[..]).into()
    }
}

/// The channel binding of a server's certificate, or `None` in a login that does not bind.
pub type EndPoint<'a> = Option<&'a [u8]>;

/// The list of mechanisms in an AuthenticationSASL message, as Postgres makes it.
pub fn offer(end_point: EndPoint<'_>) -> Vec<u8> {
    [end_point.map_or(b"".as_slice(), |_| MECHANISM_PLUS), MECHANISM, b"\0"].concat()
}

pub fn offers_binding(mechanisms: &[u8]) -> bool {
    mechanisms.split_inclusive(|byte| *byte == 0).any(|name| name == MECHANISM_PLUS)
}

/// Removes the mechanism with channel binding from the list in an AuthenticationSASL message.
pub fn without_plus(mechanisms: &[u8]) -> Vec<u8> {
    mechanisms.split_inclusive(|byte| *byte == 0).filter(|name| *name != MECHANISM_PLUS).flatten().copied().collect()
}

/// A client's first message.
#[derive(PartialEq, Eq, Debug)]
pub struct ClientFirst<'a> {
    pub binds: bool,
    /// The RFC's `client-first-message-bare`.
    pub bare: &'a [u8],
}

impl<'a> ClientFirst<'a> {
    /// Parses a SASLInitialResponse. Returns `None` for the flag `y`, by which a client says that it was offered no binding.
    /// Postgres refuses that flag as a downgrade.
    pub fn parse(body: &'a [u8]) -> Option<Self> {
        let binds = body.starts_with(MECHANISM_PLUS);
        let (mechanism, header) = Self::words(binds);
        let (length, message) = body.strip_prefix(mechanism)?.split_first_chunk::<4>()?;
        let bare = message.strip_prefix(header).filter(|_| u32::from_be_bytes(*length) as usize == message.len())?;
        Some(Self { binds, bare })
    }

    /// The body of a SASLInitialResponse.
    pub fn encode(&self) -> Vec<u8> {
        let (mechanism, header) = Self::words(self.binds);
        let length = u32::try_from(header.len() + self.bare.len()).unwrap_or(u32::MAX);
        [mechanism, &length.to_be_bytes(), header, self.bare].concat()
    }

    fn words(binds: bool) -> (&'static [u8], &'static [u8]) {
        if binds { (MECHANISM_PLUS, BINDING_HEADER) } else { (MECHANISM, PLAIN_HEADER) }
    }

    /// The client's nonce. Postgres ignores the name before it, and knows no mandatory extension.
    pub fn nonce(&self) -> Option<&'a str> {
        let mut attributes = self.bare.strip_prefix(b"n=")?.split(|byte| *byte == b',');
        let nonce = attributes.nth(1)?.strip_prefix(b"r=")?;
        std::str::from_utf8(nonce).ok().filter(|nonce| nonce.bytes().all(|byte| byte.is_ascii_graphic()))
    }

    /// The server's first message for this client.
    pub fn answer(&self, server_nonce: &str, salt: &Salt) -> Option<String> {
        Some(format!("r={}{server_nonce},s={},i={}", self.nonce()?, salt.base64, salt.iterations))
    }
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

    /// Whether the server has built its nonce on the client's. If not, its messages could come from an earlier login.
    pub fn extends(&self, client_nonce: &str) -> bool {
        self.nonce.len() > client_nonce.len() && self.nonce.starts_with(client_nonce)
    }

    /// Parses a client's last message. `end_point` is the channel binding of the certificate that the client was shown.
    pub fn parse_final<'a>(&self, message: &'a [u8], end_point: EndPoint<'_>) -> Result<ClientFinal<'a>, Failure> {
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
        let key = Zeroizing::new(xor(&last.proof, &self.sign(&verifier.stored_key, last.without_proof)));
        bool::from(sha256(&key[..])[..].ct_eq(&verifier.stored_key[..])).then_some(ClientKey(key))
    }

    /// The client's last message for a channel with this binding.
    pub fn prove(&self, key: &ClientKey, end_point: EndPoint<'_>) -> String {
        let signature = self.sign(&sha256(&key.0[..]), &self.without_proof(end_point));
        self.with_proof(&xor(&key.0, &signature), end_point)
    }

    /// A well-formed last message with any proof.
    pub fn with_proof(&self, proof: &Block, end_point: EndPoint<'_>) -> String {
        format!("{},p={}", self.without_proof(end_point), STANDARD.encode(proof))
    }

    /// Whether `message` is the server's right answer to [`Self::prove`].
    pub fn is_server_proven(&self, message: &[u8], verifier: &Verifier, end_point: EndPoint<'_>) -> bool {
        self.server_final(verifier, &self.without_proof(end_point)).as_bytes().ct_eq(message).into()
    }

    /// The server's last message, as this client expects it.
    pub fn answer(&self, last: &ClientFinal<'_>, verifier: &Verifier) -> String {
        self.server_final(verifier, last.without_proof)
    }

    fn server_final(&self, verifier: &Verifier, without_proof: &str) -> String {
        format!("v={}", STANDARD.encode(self.sign(&verifier.server_key, without_proof)))
    }

    fn without_proof(&self, end_point: EndPoint<'_>) -> String {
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

fn encode_binding(end_point: EndPoint<'_>) -> String {
    STANDARD.encode(end_point.map_or(PLAIN_HEADER.to_vec(), |end_point| [BINDING_HEADER, end_point].concat()))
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
