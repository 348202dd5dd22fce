//! The rules for names.

use super::error::SpecError;

/// A label: short, lower case, safe in a path, a URL and a DNS name.
pub fn check_name(what: &'static str, text: &str) -> Result<(), SpecError> {
    let letters = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let good = (1..=40).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && !text.ends_with('-')
        && text.chars().all(letters);
    if good { Ok(()) } else { Err(SpecError::BadName { what, text: text.chars().take(80).collect() }) }
}

pub(super) fn check_identifier(text: &str) -> Result<(), SpecError> {
    let good = (1..=63).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && !text.starts_with("pg")
        && !["postgres", "template0", "template1", "public", "user", "all", "replication"].contains(&text);
    if good { Ok(()) } else { Err(SpecError::BadIdentifier { text: text.chars().take(80).collect() }) }
}
