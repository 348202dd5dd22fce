//! Renders and parses `synchronous_standby_names`, and renders `synchronized_standby_slots`.

use crate::instance::handle::applied_config::SyncNames;
use pgstead_types::Incarnation;
use pgstead_types::record::SyncSet;
use std::collections::BTreeSet;

/// A `synchronous_standby_names` that matches no standby, so that no commit is ever acknowledged.
pub const NO_STANDBY: &str = r#"ANY 1 ("pgstead_none")"#;

pub fn render(names: &SyncNames) -> String {
    match names {
        SyncNames::Nobody => NO_STANDBY.to_string(),
        SyncNames::Set(set) if set.members.is_empty() => String::new(),
        // A sync set with members but a quorum of 0 is invalid. Block commits instead of acknowledging them without a standby.
        SyncNames::Set(set) if set.needed == 0 => NO_STANDBY.to_string(),
        SyncNames::Set(set) => {
            let members: Vec<String> = set.members.iter().map(|member| format!("\"{member}\"")).collect();
            format!("ANY {} ({})", set.needed, members.join(", "))
        }
    }
}

/// The value of `synchronized_standby_slots`. Consumers then receive only changes that the whole sync set has, so any elected member has
/// them too. A quorum would be enough, but this setting has no `ANY`.
pub fn slots(names: &SyncNames) -> String {
    match names {
        SyncNames::Nobody => String::new(),
        SyncNames::Set(set) => set.members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}

/// Parses `synchronous_standby_names`. Returns `None` for any value that [`render`] does not write for a recorded sync set.
pub fn parse(text: &str) -> Option<SyncSet> {
    let text = text.trim();
    if text.is_empty() {
        return Some(SyncSet::default());
    }
    let (needed, members) = text.strip_prefix("ANY ")?.split_once('(')?;
    let member = |name: &str| name.trim().trim_matches('"').parse::<Incarnation>().ok();
    let members = members.strip_suffix(')')?.split(',').map(member).collect::<Option<BTreeSet<_>>>()?;
    Some(SyncSet { members, needed: needed.trim().parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    fn set(members: &[u128], needed: u8) -> SyncSet {
        let name = |member: &u128| Incarnation { member: MemberId::from_u128(*member), number: 1 };
        SyncSet { members: members.iter().map(name).collect(), needed }
    }

    #[test]
    fn a_set_survives_its_text_form() {
        for set in [set(&[], 0), set(&[1], 1), set(&[1, 2, 3], 2)] {
            assert_eq!(parse(&render(&SyncNames::Set(set.clone()))), Some(set));
        }
    }

    #[test]
    fn a_stranger_in_the_list_is_no_recorded_set() {
        assert_eq!(parse(NO_STANDBY), None);
        assert_eq!(parse("*"), None);
        assert_eq!(parse("FIRST 1 (a)"), None);
    }

    #[test]
    fn a_set_that_needs_no_standby_blocks_commits() {
        assert_eq!(render(&SyncNames::Set(set(&[1], 0))), NO_STANDBY);
    }
}
