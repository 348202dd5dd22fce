//! Tests SCRAM against the client of `postgres-protocol`, and its parsers against arbitrary bytes.

use super::*;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const GATEWAY: EndPoint<'_> = Some(&[1; 32]);
const MEMBER: EndPoint<'_> = Some(&[2; 48]);

/// A verifier with one iteration, for which the salted password is a single HMAC.
fn verifier(password: &str) -> Verifier {
    let mac = |key: &[u8], text: &[u8]| block(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text).as_ref());
    let salted = mac(password.as_bytes(), b"salt\0\0\0\x01");
    let (stored_key, server_key) = (sha256(&mac(&salted, b"Client Key")), mac(&salted, b"Server Key"));
    let keys = format!("{}:{}", STANDARD.encode(stored_key), STANDARD.encode(server_key));
    Verifier::parse(&format!("SCRAM-SHA-256$1:c2FsdA==${keys}")).unwrap()
}

fn initial_response(mechanism: &[u8], message: &[u8]) -> Vec<u8> {
    [mechanism, &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

/// Runs a client until it has its last message ready.
fn start(password: &str, end_point: EndPoint<'_>) -> (ScramSha256, Transcript) {
    let (mechanism, binding) = match end_point {
        Some(end_point) => (MECHANISM_PLUS, ChannelBinding::tls_server_end_point(end_point.to_vec())),
        None => (MECHANISM, ChannelBinding::unsupported()),
    };
    let mut client = ScramSha256::new(password.as_bytes(), binding);
    let response = initial_response(mechanism, client.message());
    let first = ClientFirst::parse(&response).unwrap();
    assert_eq!((first.binds, first.encode()), (end_point.is_some(), response.clone()));
    let server_first = first.answer("server", &verifier(password).salt).unwrap();
    client.update(server_first.as_bytes()).unwrap();
    let transcript = Transcript::parse(first.bare, server_first.as_bytes()).unwrap();
    assert!(transcript.extends(first.nonce().unwrap()) && !transcript.extends("another"));
    (client, transcript)
}

#[test]
fn a_login_without_binding_gives_the_same_key() {
    let key = |end_point| {
        let (client, transcript) = start("secret", end_point);
        transcript.recover_key(&transcript.parse_final(client.message(), end_point).unwrap(), &verifier("secret"))
    };
    assert!(key(None).unwrap().is_same(&key(GATEWAY).unwrap()));
    let (client, transcript) = start("secret", None);
    assert_eq!(transcript.parse_final(client.message(), GATEWAY).err(), Some(Failure::Binding));
}

#[test]
fn a_proof_for_one_channel_gives_a_proof_for_another() {
    let (verifier, (mut client, transcript)) = (verifier("secret"), start("secret", GATEWAY));
    assert_eq!(transcript.salt, verifier.salt);
    let message = client.message().to_vec();
    let last = transcript.parse_final(&message, GATEWAY).unwrap();
    let key = transcript.recover_key(&last, &verifier).unwrap();
    assert_eq!(transcript.prove(&key, GATEWAY).as_bytes(), &message[..]);

    let rebound = transcript.prove(&key, MEMBER);
    let at_member = transcript.parse_final(rebound.as_bytes(), MEMBER).unwrap();
    assert!(transcript.recover_key(&at_member, &verifier).is_some());
    let (to_gateway, to_client) = (transcript.answer(&at_member, &verifier), transcript.answer(&last, &verifier));
    assert!(transcript.is_server_proven(to_gateway.as_bytes(), &verifier, MEMBER));
    assert!(!transcript.is_server_proven(to_client.as_bytes(), &verifier, MEMBER));
    client.finish(to_client.as_bytes()).unwrap();
}

#[test]
fn a_wrong_password_gives_no_key() {
    let (client, transcript) = start("guess", GATEWAY);
    let last = transcript.parse_final(client.message(), GATEWAY).unwrap();
    assert!(transcript.recover_key(&last, &verifier("secret")).is_none());
}

#[test]
fn a_message_for_another_channel_or_login_is_refused() {
    let (client, transcript) = start("secret", MEMBER);
    assert_eq!(transcript.parse_final(client.message(), GATEWAY).err(), Some(Failure::Binding));
    let (_, later) = start("secret", MEMBER);
    assert_eq!(later.parse_final(client.message(), MEMBER).err(), Some(Failure::Malformed));
}

#[test]
fn only_a_client_that_binds_is_rebound() {
    for header in ["n,,", "y,,", "p=tls-unique,,", "p=tls-server-end-point,a=ann,"] {
        for mechanism in [MECHANISM_PLUS, b"SCRAM-SHA-256\0"] {
            let response = initial_response(mechanism, format!("{header}n=,r=abc").as_bytes());
            let is_plain = header == "n,," && mechanism == MECHANISM;
            assert_eq!(ClientFirst::parse(&response).map(|first| first.binds), is_plain.then_some(false), "{header}");
        }
    }
}

#[test]
fn the_offer_loses_only_the_mechanism_that_binds() {
    assert!(offers_binding(&offer(GATEWAY)) && !offers_binding(&offer(None)));
    assert_eq!(without_plus(&offer(GATEWAY)), offer(None));
    assert_eq!(without_plus(b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0"), b"SCRAM-SHA-256\0\0");
    assert_eq!(without_plus(b"SCRAM-SHA-256\0\0"), b"SCRAM-SHA-256\0\0");
}

#[test]
fn other_kinds_of_password_are_no_verifier() {
    for text in ["", "md5d41d8cd98f00b204e9800998ecf8427e", "SCRAM-SHA-256$4096:c2FsdA==$c2hvcnQ=:c2hvcnQ="] {
        assert!(Verifier::parse(text).is_none(), "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5802), ..ProptestConfig::default() })]

    #[test]
    fn a_changed_last_message_gives_no_key(place in any::<prop::sample::Index>(), flip in 1u8..=255) {
        let (client, transcript) = start("secret", GATEWAY);
        let mut message = client.message().to_vec();
        *place.get_mut(&mut message) ^= flip;
        let last = transcript.parse_final(&message, GATEWAY);
        prop_assert!(last.ok().and_then(|last| transcript.recover_key(&last, &verifier("secret"))).is_none());
    }

    #[test]
    fn no_text_makes_a_parser_panic(text in "(SCRAM-SHA-256|-PLUS|[rsicp]=|[,$:=\\x00]|4096|c2FsdA==|\\PC){0,16}") {
        let transcript = Transcript::parse(b"n=,r=a", b"r=ab,s=c2FsdA==,i=1").unwrap();
        prop_assert!(transcript.parse_final(text.as_bytes(), GATEWAY).is_err());
        prop_assert!(Verifier::parse(&text).is_none());
        prop_assert!(ClientFirst::parse(text.as_bytes()).is_none());
        let _ = ClientFirst { binds: false, bare: text.as_bytes() }.nonce();
        prop_assert!(without_plus(text.as_bytes()).len() <= text.len());
        let _ = Transcript::parse(b"", text.as_bytes());
    }
}
