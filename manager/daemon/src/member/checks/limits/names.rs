//! Keeps the names of users' objects plain text in a finding.

/// A user's name for an object. It can neither begin a line nor end a command that stands in backticks.
pub fn plain(name: &str) -> String {
    name.chars().map(|letter| if letter.is_control() || letter == '`' { '?' } else { letter }).collect()
}
