//! Snapshots that a released build has written open whole. `golden/snapshots-0.2.0.jsonl` has one snapshot of each version from 1 to 8,
//! written by commit bce2dfa. `golden/snapshots-1.0.0.jsonl` has one of version 18, without its oldest events. It is from the store of a
//! throwaway deployment with a witness, pauses, a host in maintenance and single sign-on. These files are never written again.

use super::envelope::StoredSnapshot;
use serde_json::Value;

#[test]
fn a_snapshot_of_each_released_version_is_read_and_written_back_unchanged() {
    let files =
        [include_str!("../../golden/snapshots-0.2.0.jsonl"), include_str!("../../golden/snapshots-1.0.0.jsonl")];
    let mut versions = Vec::new();
    for line in files.into_iter().flat_map(str::lines) {
        let released: Value = serde_json::from_str(line).unwrap();
        let snapshot = serde_json::from_str::<StoredSnapshot>(line).unwrap().into_raft().unwrap();
        // An upgraded host sends this snapshot to hosts that are not upgraded yet, so its version must not rise either.
        assert_eq!(serde_json::to_value(StoredSnapshot::from(&snapshot)).unwrap(), released);
        versions.push(released["version"].as_u64().unwrap());
    }
    assert_eq!(versions, [1, 2, 3, 4, 5, 6, 7, 8, 18]);
}

#[test]
fn a_snapshot_of_release_0_2_0_migrates_to_the_newest_format() {
    use pgstead_types::record::{Command, FORM};
    for line in include_str!("../../golden/snapshots-0.2.0.jsonl").lines() {
        let released = serde_json::from_str::<StoredSnapshot>(line).unwrap().into_raft().unwrap().snapshot;
        let mut record = (*released).clone();
        record.apply(&Command::begin_format(FORM, pgstead_types::WallTime(5)).unwrap()).unwrap();
        assert!(record.clusters.values().map(|held| &held.spec).eq(released.clusters.values().map(|held| &held.spec)));
        let snapshot = super::envelope::SnapshotEnvelope::Known(record.into());
        let stored = serde_json::to_value(&snapshot).unwrap();
        assert_eq!(stored["version"], super::envelope::SNAPSHOT_NEWEST);
        assert_eq!(serde_json::from_value::<super::envelope::SnapshotEnvelope>(stored).unwrap(), snapshot);
    }
}
