//! The login cookie: a token and an expiry, encrypted with a key that every node derives from the deployment's CA.
//!
//! A login writes nothing, so it works without a quorum. The API checks the token at each request, so a revocation ends the session.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use pgstead_types::record::Record;
use pgstead_types::{Secret, WallTime};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use std::time::Duration;

/// With this prefix, a browser accepts the cookie only from this host, and only over HTTPS.
const NAME: &str = "__Host-pgstead";
const ATTRIBUTES: &str = "Path=/; HttpOnly; Secure; SameSite=Strict";
const LIFETIME: Duration = Duration::from_secs(12 * 3600);

pub(crate) struct SessionKey(LessSafeKey);

impl SessionKey {
    /// `None` until this node has the record.
    pub fn of(record: &Record) -> Option<Self> {
        Self::from_ca_key(record.deployment.as_ref()?.ca_key_pem.expose())
    }

    fn from_ca_key(pem: &str) -> Option<Self> {
        let secret = Salt::new(HKDF_SHA256, b"pgstead console").extract(pem.as_bytes());
        let key = secret.expand(&[b"session cookie"], &CHACHA20_POLY1305).ok()?;
        Some(Self(LessSafeKey::new(UnboundKey::from(key))))
    }

    /// The value of `Set-Cookie` for a login. `None` if the kernel gives no random bytes.
    pub fn begin(&self, token: &Secret, now: WallTime) -> Option<String> {
        Some(format!("{NAME}={}; Max-Age={}; {ATTRIBUTES}", self.seal(token, now)?, LIFETIME.as_secs()))
    }

    /// The token in a request's cookie, unless the cookie has expired or is not from this deployment.
    pub fn token_in(&self, headers: &HeaderMap, now: WallTime) -> Option<Secret> {
        pgstead_api::console::cookies(headers, NAME).find_map(|value| self.open(value, now))
    }

    fn seal(&self, token: &Secret, now: WallTime) -> Option<String> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).ok()?;
        let mut text = format!("{} {}", now.plus(LIFETIME).0, token.expose()).into_bytes();
        self.0.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok()?;
        Some(URL_SAFE_NO_PAD.encode([nonce.as_slice(), &text].concat()))
    }

    fn open(&self, value: &str, now: WallTime) -> Option<Secret> {
        let mut bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let text = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed).ok()?;
        let (expires_at_ms, token) = std::str::from_utf8(text).ok()?.split_once(' ')?;
        (now < WallTime(expires_at_ms.parse().ok()?)).then(|| Secret::new(token))
    }
}

/// The value of `Set-Cookie` for a logout.
pub(crate) fn end() -> String {
    format!("{NAME}=; Max-Age=0; {ATTRIBUTES}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_opens_only_unchanged_in_time_and_in_its_deployment() {
        let (key, token, now) = (SessionKey::from_ca_key("one").unwrap(), Secret::new("pgs_secret"), WallTime(1000));
        let cookie = key.seal(&token, now).unwrap();
        assert_eq!(key.open(&cookie, now), Some(token));
        assert_eq!(key.open(&cookie, now.plus(LIFETIME)), None);
        assert_eq!(SessionKey::from_ca_key("another").unwrap().open(&cookie, now), None);
        let bytes = URL_SAFE_NO_PAD.decode(&cookie).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("pgs_secret"));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert_eq!(key.open(&URL_SAFE_NO_PAD.encode(changed), now), None);
            assert_eq!(key.open(&URL_SAFE_NO_PAD.encode(&bytes[..place]), now), None);
        }
    }
}
