//! Parsing and printing image references.

use pgstead_images::{Digest, Reference, ReferenceError};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[test]
fn short_names_follow_dockers_rules() {
    let pinned = format!("r.example/a@{}", Digest::of(b""));
    for (text, full) in [
        ("postgres", "docker.io/library/postgres:latest"),
        ("index.docker.io/postgres:17", "docker.io/library/postgres:17"),
        ("postgis/postgis:17-3.5", "docker.io/postgis/postgis:17-3.5"),
        ("localhost/a", "localhost/a:latest"),
        ("[::1]:5000/a/b__c:X", "[::1]:5000/a/b__c:X"),
        (&pinned, &pinned),
    ] {
        assert_eq!(text.parse::<Reference>().unwrap().to_string(), full);
    }
}

#[test]
fn an_error_names_the_wrong_part() {
    for (text, expected) in [
        ("https://r.example/a", ReferenceError::Scheme),
        ("user:secret@r.example/a", ReferenceError::Credentials),
        ("r.example:99999/a", ReferenceError::Registry),
        ("r.example/../a", ReferenceError::Repository),
        ("", ReferenceError::Repository),
        ("a:b?c", ReferenceError::Tag),
        ("a@sha256:12", ReferenceError::Digest),
    ] {
        assert_eq!(text.parse::<Reference>(), Err(expected), "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn an_accepted_reference_prints_as_itself(text in r"(a|b1|a|b1|localhost|[/:._@é?A-]|/|:5){0,7}") {
        if let Ok(reference) = text.parse::<Reference>() {
            prop_assert!(!reference.to_string().contains(['?', '@', 'é']));
            prop_assert_eq!(reference.to_string().parse(), Ok(reference));
        }
    }
}
