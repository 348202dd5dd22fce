//! Followers in the record.

use super::*;
use crate::followers::FOLLOWERS_MAX;

fn apply(record: &mut Record, change: FollowerChange) -> Result<Applied, Refusal> {
    record.apply(&Command::Follower { at: WallTime(0), cluster: APP, change })
}

fn add(record: &mut Record, name: &str) -> Result<Applied, Refusal> {
    apply(record, FollowerChange::Add { name: name.into(), certificate_pem: format!("of {name}") })
}

#[test]
fn followers_need_the_format_and_a_good_free_name_and_are_limited() {
    let mut record = confirmed();
    assert!(add(&mut record, "dr").is_err());
    record.form = MOVING;
    add(&mut record, "dr").unwrap();
    assert!(["dr", "a_b", "x'", ""].iter().all(|name| add(&mut record, name).is_err()));
    assert_eq!((0..20).filter(|number| add(&mut record, &format!("dr-{number}")).is_ok()).count(), FOLLOWERS_MAX - 1);
}

#[test]
fn a_follower_blocks_an_upgrade_and_its_undo_until_it_is_removed() {
    let mut record = Record { form: MOVING, ..confirmed() };
    add(&mut record, "dr").unwrap();
    let refusal = record.check_nothing_is_cut(&record.clusters[&APP]).unwrap_err();
    assert!(refusal.to_string().contains("follower remove app dr"), "{refusal}");
    apply(&mut record, FollowerChange::Remove { name: "dr".into() }).unwrap();
    record.check_nothing_is_cut(&record.clusters[&APP]).unwrap();
}

/// Lines may be added, and must never change.
#[test]
fn the_entries_keep_their_stored_form() {
    for line in include_str!("../../../../consensus/golden/entries-followers.jsonl").lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::json!(command), serde_json::from_str::<serde_json::Value>(line).unwrap());
    }
}
