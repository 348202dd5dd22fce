//! Validates the names of clusters, regions and repositories, and of a cluster's own database and owner.

use super::error::SpecError;
use super::objects::{Kind, check_object};

/// Accepts a short lower-case name that is safe in a path, a URL and a DNS name.
pub fn check_name(what: &'static str, text: &str) -> Result<(), SpecError> {
    let letters = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let good = (1..=40).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && !text.ends_with('-')
        && text.chars().all(letters);
    if good { Ok(()) } else { Err(SpecError::BadName { what, text: text.chars().take(80).collect() }) }
}

/// Validates the name of the cluster's own database or owner like any other database or role name. It also accepts every plain
/// identifier ([`is_plain_identifier`]), because stored specs may have one.
pub(super) fn check_identifier(kind: Kind, text: &str) -> Result<(), SpecError> {
    if is_plain_identifier(text) { Ok(()) } else { check_object(kind, text) }
}

/// Whether version 0.2.0 accepts the text as the name of a cluster's database or owner.
pub(super) fn is_plain_identifier(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && !text.starts_with("pg")
        && !["postgres", "template0", "template1", "public", "user", "all", "replication"].contains(&text)
}
