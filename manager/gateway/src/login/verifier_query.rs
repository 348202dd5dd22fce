//! Reads one role's verifier from a member, in a short session as the gateway's own role. A certificate logs that role in.

use super::scram::Verifier;
use crate::connections::member::{self, ConnectError, Member};
use crate::protocol::wire::{encode_message, error_field, split_message};
use crate::tls::signer::{Signer, Subject};
use pgstead_types::spec::GATEWAY_ROLE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const QUERY: &str = "SELECT rolpassword FROM pg_catalog.pg_authid WHERE rolname = $1";
/// The whole answer normally has less than 1 KiB.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{message}")]
    Refused { code: String, message: String },
    #[error("the member did not finish its answer")]
    Incomplete,
    #[error("the member did not answer in time")]
    Slow,
}

/// Returns `None` if the role does not exist or has no SCRAM password.
pub async fn read_verifier(member: &Member, signer: &Signer, role: &str) -> Result<Option<Verifier>, QueryError> {
    let mut stream = member::connect(&member.showing(signer, Subject::Gateway)?).await?;
    // If the write fails, the member's reason is still there to be read.
    if stream.write_all(&encode_session(role)).await.is_ok() {
        let _ = stream.flush().await;
    }
    // Postgres frees the session's connection slot before it closes the connection. The client may need that slot.
    let mut answer = Vec::new();
    let read = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await;
    match (parse_answer(&answer), read) {
        (Err(QueryError::Incomplete), Err(why)) => Err(member::lost(member, why).into()),
        (result, _) => result,
    }
}

/// All messages of the session, from the start-up packet to Terminate. The role is a bound value.
fn encode_session(role: &str) -> Vec<u8> {
    let parameters = format!(
        "user\0{GATEWAY_ROLE}\0database\0postgres\0application_name\0{GATEWAY_ROLE}\0\
         search_path\0pg_catalog\0client_encoding\0UTF8\0\0"
    );
    let startup = encode_message(0, &[&[0, 3, 0, 0], parameters.as_bytes()]);
    let length = u32::try_from(role.len()).expect("the start-up packet bounds the name").to_be_bytes();
    [
        // The start-up packet has no type byte.
        startup[1..].to_vec(),
        encode_message(b'P', &[b"\0", QUERY.as_bytes(), b"\0\0\0"]),
        // The unnamed portal and statement, no format codes, one value, and no format codes for the result.
        encode_message(b'B', &[b"\0\0\0\0\0\x01", &length, role.as_bytes(), b"\0\0"]),
        encode_message(b'E', &[b"\0\0\0\0\0"]),
        encode_message(b'S', &[]),
        encode_message(b'X', &[]),
    ]
    .concat()
}

fn parse_answer(mut answer: &[u8]) -> Result<Option<Verifier>, QueryError> {
    let mut verifier = None;
    while let Some((kind, body, rest)) = split_message(answer) {
        match kind {
            // The value follows the number of columns and its own length. NULL has no bytes.
            b'D' => {
                verifier = body.get(6..).and_then(|value| std::str::from_utf8(value).ok()).and_then(Verifier::parse)
            }
            b'C' => return Ok(verifier),
            b'E' => {
                let field = |kind| String::from_utf8_lossy(error_field(body, kind).unwrap_or_default()).into_owned();
                return Err(QueryError::Refused { code: field(b'C'), message: field(b'M') });
            }
            _ => {}
        }
        answer = rest;
    }
    Err(QueryError::Incomplete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn only_a_complete_answer_says_whether_a_role_has_a_verifier() {
        let text = format!("SCRAM-SHA-256$4096:c2FsdA==${0}=:{0}=", "A".repeat(43));
        let row = encode_message(b'D', &[&[0, 1, 0, 0, 0, u8::try_from(text.len()).unwrap()], text.as_bytes()]);
        let (null, done) = (encode_message(b'D', &[&[0, 1, 255, 255, 255, 255]]), encode_message(b'C', &[b"SELECT\0"]));
        let answer = [row, done.clone()].concat();
        assert!(matches!(parse_answer(&answer), Ok(Some(_))));
        for length in 0..answer.len() {
            assert!(matches!(parse_answer(&answer[..length]), Err(QueryError::Incomplete)), "{length} bytes");
        }
        assert!(matches!(parse_answer(&done), Ok(None)));
        assert!(matches!(parse_answer(&[null, done].concat()), Ok(None)));
        let refusal = encode_message(b'E', &[b"C53300\0Mtoo many\0\0"]);
        assert!(matches!(parse_answer(&refusal), Err(QueryError::Refused { code, .. }) if code == "53300"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5802), ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_messages_give_no_verifier(
            messages in prop::collection::vec(
                (prop::sample::select(b"DCERZ".to_vec()), prop::collection::vec(any::<u8>(), 0..40)),
                0..6,
            ),
            tail in prop::collection::vec(any::<u8>(), 0..12),
        ) {
            let framed = messages.iter().flat_map(|(kind, body)| encode_message(*kind, &[body.as_slice()]));
            let answer: Vec<u8> = framed.chain(tail).collect();
            prop_assert!(parse_answer(&answer).ok().flatten().is_none());
        }
    }
}
