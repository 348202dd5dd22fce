//! SCRAM verifiers (RFC 5802), which Postgres stores instead of passwords. pgstead makes them itself, so that no statement holds a
//! password. `postgres-protocol` makes them only with 4,096 iterations, and checks none with more than 100,000.

use crate::instance::{InstanceConfig, InstanceError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_types::Secret;
use ring::{digest, hmac, pbkdf2};
use rustix::rand::{GetRandomFlags, getrandom};
use std::io;
use std::num::NonZeroU32;
use std::path::Path;

/// Postgres' default for `scram_iterations`, and its only value before version 16.
const ITERATIONS_DEFAULT: u32 = 4096;
/// The most SCRAM iterations that pgstead computes, which takes seconds. Any role can store its own verifier, and without a limit could
/// keep the daemon busy for an hour.
const ITERATIONS_MAX: u32 = 10_000_000;

/// Computes a password's SCRAM verifier for `ALTER ROLE ... PASSWORD`, with the cluster's `scram_iterations`.
pub async fn verifier(config: &InstanceConfig, password: &Secret) -> Result<String, InstanceError> {
    let asked = config.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("scram_iterations"));
    let asked = asked.and_then(|(_, value)| value.trim().parse::<f64>().ok());
    let iterations = asked.map_or(ITERATIONS_DEFAULT, |asked| (asked as u32).clamp(1, ITERATIONS_MAX));
    let password = password.clone();
    let made = tokio::task::spawn_blocking(move || -> io::Result<String> {
        // One request for random bytes is enough for the salt, because the kernel always fills a buffer of up to 256 bytes completely.
        let mut salt = [0_u8; 16];
        getrandom(&mut salt[..], GetRandomFlags::empty())?;
        Ok(make(&password, &salt, iterations))
    });
    let made = made.await.unwrap_or_else(|stopped| Err(io::Error::other(stopped)));
    made.map_err(InstanceError::file("get a salt from", Path::new("getrandom(2)")))
}

/// Whether the password logs in against the stored verifier. An MD5 hash never does.
pub async fn fits(password: &Secret, verifier: &str) -> bool {
    let (password, verifier) = (password.clone(), verifier.to_string());
    let remade = move || {
        let (iterations, rest) = verifier.strip_prefix("SCRAM-SHA-256$")?.split_once(':')?;
        let iterations = iterations.parse::<u32>().ok().filter(|count| *count <= ITERATIONS_MAX)?;
        let salt = STANDARD.decode(rest.split_once('$')?.0).ok()?;
        Some(make(&password, &salt, iterations) == verifier)
    };
    tokio::task::spawn_blocking(remade).await.ok().flatten().unwrap_or(false)
}

fn make(password: &Secret, salt: &[u8], iterations: u32) -> String {
    // Postgres uses a password as it is if SASLprep refuses it.
    let prepared = stringprep::saslprep(password.expose()).unwrap_or(password.expose().into());
    let (rounds, mut salted) = (NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), [0; digest::SHA256_OUTPUT_LEN]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, prepared.as_bytes(), &mut salted);
    let salted = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored_key = STANDARD.encode(digest::digest(&digest::SHA256, hmac::sign(&salted, b"Client Key").as_ref()));
    let server_key = STANDARD.encode(hmac::sign(&salted, b"Server Key"));
    format!("SCRAM-SHA-256${iterations}:{}${stored_key}:{server_key}", STANDARD.encode(salt))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_verifier_tells_its_password_from_others() {
        // SASLprep turns the no-break space into a space.
        let kept = postgres_protocol::password::scram_sha_256("pass'\u{a0}wörd".as_bytes());
        assert!(fits(&Secret::new("pass'\u{a0}wörd"), &kept).await);
        for other in ["pass' word", "", " pass' wörd"] {
            assert!(!fits(&Secret::new(other), &kept).await, "{other:?}");
        }
        for odd in [
            "",
            "md5d41d8cd98f00b204e9800998ecf8427e",
            "SCRAM-SHA-256$4096:x$y",
            "SCRAM-SHA-256$x:AAAA$AAAA:AAAA",
            "SCRAM-SHA-256$2000000000:AAAA$AAAA:AAAA",
        ] {
            assert!(!fits(&Secret::new(""), odd).await, "{odd:?}");
        }
    }
}
