//! Counts, lists of names and ages in the status's sentences.

pub(super) fn count(items: impl Iterator) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

/// `One host is` or `3 hosts are`.
pub(super) fn counted(count: u32, one: &str, several: &str) -> String {
    if count == 1 { format!("One {one}") } else { format!("{count} {several}") }
}

/// [`listed`] reads no more names than these.
pub(super) const NAMES_LISTED: usize = 3;

/// Names up to three clusters, and counts the others.
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_string(),
        [one, two] => format!("{one} and {two}"),
        [one, two, three] => format!("{one}, {two} and {three}"),
        [one, two, others @ ..] => format!("{one}, {two} and {} more", others.len()),
    }
}
