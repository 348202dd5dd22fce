//! The value of `members_in`, and its form on the command line.

use std::collections::BTreeMap;

/// The number of members in each region.
pub type MembersIn = BTreeMap<String, u8>;

/// The number of members that `members_in` asks for in total. `None` if it is empty.
pub fn members_of(members_in: &MembersIn) -> Option<u8> {
    members_in.values().copied().reduce(u8::saturating_add)
}

/// The counts as the command line takes them: `eu=2,us=1`. Events use this text, so it must not change.
pub fn members_in_as_text(members_in: &MembersIn) -> String {
    members_in.iter().map(|(region, count)| format!("{region}={count}")).collect::<Vec<_>>().join(",")
}

/// Parses `eu=2,us=1`. The spec checks the names and the sum.
pub fn parse_members_in(text: &str) -> Result<MembersIn, String> {
    let mut all = MembersIn::new();
    for part in text.split(',') {
        let shown: String = part.chars().take(60).collect();
        let count = part.split_once('=').and_then(|(region, count)| Some((region.trim(), count.trim().parse().ok()?)));
        let (region, count) = count
            .ok_or_else(|| format!("{shown:?} is not a region with a count; expected a list such as eu=2,us=1"))?;
        if all.insert(region.to_string(), count).is_some() {
            return Err(format!("{shown:?} names its region a second time; expected each region once"));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_counts_is_read_or_refused_with_an_example() {
        assert_eq!(parse_members_in("us=1, eu=2"), Ok([("eu".to_string(), 2), ("us".to_string(), 1)].into()));
        for text in ["", "eu", "eu=", "eu=-1", "eu=256", "eu=1,", "eu=1=2", "eu=1,eu=2", "é=\0"] {
            assert!(parse_members_in(text).unwrap_err().contains("expected"), "{text:?}");
        }
    }
}
