//! The stored form of the entries for projects, notices and standby clusters, and of the snapshots of versions 13 and 14 that they lead to.

use super::envelope::{SnapshotEnvelope, StoredSnapshot};
use pgstead_types::record::{ClusterChange, Command, REGIONS, Record, SESSIONS};
use serde_json::{Value, json};
use std::sync::Arc;

/// One entry on each line, as it is stored. Lines may be added, and must never change.
const ENTRIES: &str = include_str!("../../golden/entries-format-8.jsonl");

/// The last snapshot of pgstead 0.2.0, after all entries that do not name a cluster's revision.
fn migrated() -> Record {
    let released = include_str!("../../golden/snapshots-0.2.0.jsonl").lines().last().unwrap();
    let mut record = (*serde_json::from_str::<StoredSnapshot>(released).unwrap().into_raft().unwrap().snapshot).clone();
    for line in ENTRIES.lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        if !matches!(command, Command::ChangeLeader { .. }) {
            record.apply(&command).unwrap_or_else(|refusal| panic!("{line}: {refusal}"));
        }
    }
    record
}

#[test]
fn the_entries_of_the_console_format_keep_their_stored_form() {
    for line in ENTRIES.lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        assert_eq!(json!(command), serde_json::from_str::<Value>(line).unwrap());
    }
}

#[test]
fn the_console_format_migrates_a_released_snapshot_to_version_13() {
    let record = migrated();
    assert!(record.has_format(REGIONS) && record.has_format(SESSIONS), "each format includes the earlier ones");
    let cluster = *record.clusters.keys().next().unwrap();
    let snapshot = SnapshotEnvelope::Known(Arc::new(record));
    let stored = json!(snapshot);
    let body = &stored["body"];
    assert_eq!((&stored["version"], &body["form"]), (&json!(13), &json!(8)));
    let shop = json!({ "clusters": 10, "memory": "64GB", "storage": "2TB" });
    assert_eq!(body["projects"], json!({ "default": { "memory": "1536MB" }, "shop": shop }));
    assert_eq!(body["tokens"]["projects"], json!({ "default": { "present": [cluster] }, "shop": { "present": [] } }));
    assert_eq!(body["notices"]["findings"][0]["key"]["code"], "pool_full");
    assert!(body["clusters"][cluster.to_string()]["spec"].get("project").is_none());

    let read: SnapshotEnvelope = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(read, snapshot);
    let SnapshotEnvelope::Known(read) = read else { panic!("this build reads version 13") };
    assert!(read.tokens.find("ci").unwrap().scope.contains(cluster), "a project's token has lost its clusters");
}

#[test]
fn the_later_formats_migrate_version_13_to_each_later_one_and_change_no_cluster() {
    let (before, mut record) = (migrated(), migrated());
    for (kind, version, form) in [
        ("begin_moving", 14, 9),
        ("begin_fleet", 15, 10),
        ("begin_runtimes", 16, 11),
        ("begin_rights", 17, 12),
        ("begin_operator", 18, 13),
        ("begin_sites", 19, 14),
    ] {
        record.apply(&serde_json::from_value(json!({ "kind": kind, "body": { "at": 5 } })).unwrap()).unwrap();
        assert_eq!(record.clusters, before.clusters);
        let snapshot = SnapshotEnvelope::Known(Arc::new(record.clone()));
        let mut stored = json!(snapshot);
        assert_eq!((&stored["version"], &stored["body"]["form"]), (&json!(version), &json!(form)));
        assert_eq!(serde_json::from_value::<SnapshotEnvelope>(stored.clone()).unwrap(), snapshot);

        stored["version"] = 20.into();
        assert!(matches!(serde_json::from_value(stored).unwrap(), SnapshotEnvelope::Unknown { version: 20, .. }));
    }
}

#[test]
fn the_entries_of_the_patience_keep_their_stored_form() {
    let pause = json!({ "node": "00000000-0000-0000-0000-000000000001", "began_at": 4, "length_ms": 2500 });
    for change in [
        json!({ "change": "choose", "choice": { "wait": 30_000, "fixed": false } }),
        json!({ "change": "end_earlier_leases", "serial": 2 }),
        json!({ "change": "note_pauses", "pauses": [pause] }),
    ] {
        let stored = json!({ "kind": "patience", "body": { "at": 5, "change": change } });
        assert_eq!(json!(serde_json::from_value::<Command>(stored.clone()).unwrap()), stored);
    }
}

#[test]
fn the_steps_of_standby_clusters_keep_their_stored_form() {
    let (id, position) = ("00000000-0000-0000-0000-000000000001", json!({ "timeline": 2, "lsn": "0/3000028" }));
    for step in [
        json!({ "note_copied": { "system_identifier": "7" } }),
        json!({ "change_head": { "epoch": 3, "head": id, "why": "app-1 is unreachable" } }),
        json!("end_recovery"),
        json!({ "end_following": { "position": position, "holders": [], "rebuild": [id], "last_timeline": 2 } }),
        json!({ "begin_seal": { "operation": id, "successor": { "follower": "dr" } } }),
        json!({ "note_sealed": { "position": position } }),
        json!({ "unseal": { "why": "it was cancelled" } }),
        json!({ "follow": { "source": { "cluster": id } } }),
    ] {
        let stored = json!({ "change": "standby", "step": step });
        assert_eq!(json!(serde_json::from_value::<ClusterChange>(stored.clone()).unwrap()), stored);
    }
}
