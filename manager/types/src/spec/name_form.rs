//! The length and the characters that the name of a role, a database or an extension may have.

/// Postgres truncates identifiers to this many bytes.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// Says why Postgres would not keep the name as it is.
pub(super) fn fault(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        Some("it is empty")
    } else if name.len() > NAME_BYTES_MAX {
        Some("it is longer than 63 bytes, so Postgres would truncate it")
    } else if name.chars().any(char::is_control) {
        Some("it has a line break or another control character in it")
    } else {
        None
    }
}
