//! Snapshots that a released build has written open whole. `golden/snapshots-0.2.0.jsonl` has one snapshot of each version from 1 to 8,
//! written by commit bce2dfa. That file is never written again.

use super::envelope::StoredSnapshot;
use serde_json::Value;

#[test]
fn a_snapshot_of_each_released_version_is_read_and_written_back_unchanged() {
    let mut versions = Vec::new();
    for line in include_str!("../../golden/snapshots-0.2.0.jsonl").lines() {
        let released: Value = serde_json::from_str(line).unwrap();
        let snapshot = serde_json::from_str::<StoredSnapshot>(line).unwrap().into_raft().unwrap();
        // An upgraded host sends this snapshot to hosts that are not upgraded yet, so its version must not rise either.
        assert_eq!(serde_json::to_value(StoredSnapshot::from(&snapshot)).unwrap(), released);
        versions.push(released["version"].as_u64().unwrap());
    }
    assert_eq!(versions, [1, 2, 3, 4, 5, 6, 7, 8]);
}
