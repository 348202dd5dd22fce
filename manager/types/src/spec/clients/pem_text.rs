//! Reads the PEM texts of `[clients]` as editors save them. The daemon parses the certificates themselves.

use serde::{Deserialize, Deserializer};

/// Room for about ten certificates. The spec is copied into every backup and every gateway's routes.
const BYTES_MAX: usize = 16 * 1024;

/// Removes byte order marks, carriage returns, indentation and empty lines.
fn clean(text: &str) -> String {
    let lines = text.split(['\n', '\r', '\u{feff}']).map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

pub(super) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(clean(&String::deserialize(from)?))
}

pub(super) fn read_optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.as_deref().map(clean))
}

/// The error never repeats the text, which may be a private key.
pub(super) fn check(text: &str) -> Result<(), String> {
    if text.contains("PRIVATE KEY") {
        Err("it contains a private key; expected only the CA's certificate, because a spec is not secret".into())
    } else if !text.contains("-----BEGIN CERTIFICATE-----") {
        Err("it has no line -----BEGIN CERTIFICATE-----; expected the content of a PEM file, not its name".into())
    } else if text.len() > BYTES_MAX {
        Err(format!("it has {} bytes; expected at most {BYTES_MAX}: give only the CAs that are needed", text.len()))
    } else {
        Ok(())
    }
}
