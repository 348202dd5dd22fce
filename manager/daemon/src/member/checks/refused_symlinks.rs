//! Reports symbolic links in a member's directories that the daemon has refused to follow.

use pgstead_replication::AnyInstance;
use pgstead_types::{Finding, FindingCode};

/// The finding about symbolic links in a member's directories names at most this many, so that it fits on one line.
const NAMED_MAX: usize = 3;

pub fn finding(instance: &AnyInstance, member: &str) -> Option<Finding> {
    let links = instance.refused_links();
    // Quote the names of the symbolic links, because the user that Postgres runs as has chosen them.
    let named: Vec<String> = links.iter().take(NAMED_MAX).map(|link| format!("{link:?}")).collect();
    let more = if links.len() > NAMED_MAX { format!(" and {} more", links.len() - NAMED_MAX) } else { String::new() };
    let message = format!(
        "pgstead does not follow links in the directories of {member}, and found {}{more}; remove each link or put the \
         original back, and find out who made it",
        named.join(", ")
    );
    (!links.is_empty()).then(|| Finding::error(FindingCode::LinkRefused, message))
}
