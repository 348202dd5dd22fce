//! Node keys in the record: admission, enforcement, removal, and a quorum recovery.

use super::*;
use crate::record::ACCESS;
use crate::trust::authority::{Rotation, RotationPhase};
use crate::trust::change::TrustChange;
use crate::trust::cluster::TrustStage;

const AT: WallTime = WallTime(0);

fn id(n: u128) -> NodeId {
    NodeId::from_u128(n)
}

fn trust(change: TrustChange) -> Command {
    Command::Trust { at: AT, change }
}

fn record_key(n: u128) -> Command {
    trust(TrustChange::RecordKey { node: id(n), root_pem: format!("root {n}") })
}

pub(super) fn enforced() -> Record {
    let mut record = world();
    for command in [record_key(1), record_key(2), record_key(3), trust(TrustChange::EnforceKeys)] {
        record.apply(&command).unwrap();
    }
    record
}

pub(super) fn add_token(record: &mut Record, n: u128) -> TokenId {
    let id = TokenId::from_u128(n);
    let token = JoinToken { id, secret_sha256: String::new(), expires_at: WallTime(1), used_by: None };
    record.apply(&Command::AddJoinToken { at: AT, token }).unwrap();
    id
}

pub(super) fn admit(token: TokenId, n: u128, root: &str) -> Command {
    Command::AdmitNodeWithKey { at: AT, token, node: node(n), root_pem: root.into() }
}

pub(super) fn refusal(record: &mut Record, command: &Command) -> String {
    let before = record.clone();
    let why = record.apply(command).unwrap_err().to_string();
    assert_eq!(*record, before, "{why}");
    why
}

fn recover(record: &mut Record, lost: &[u128]) {
    let (recovery, lost) = (RecoveryId::from_u128(1), lost.iter().copied().map(id).collect());
    let by = "ann".into();
    record.apply(&Command::RecoverQuorum { at: AT, recovery, node: id(1), by, lost, skips_events: true }).unwrap();
}

#[test]
fn keys_are_enforced_only_when_every_node_has_one_and_a_key_is_never_replaced() {
    let mut record = world();
    record.apply(&trust(TrustChange::Begin)).unwrap();
    assert!(record.has_format(ACCESS) && record.trust == Default::default());
    record.apply(&record_key(1)).unwrap();
    record.apply(&record_key(2)).unwrap();
    assert_eq!(refusal(&mut record, &trust(TrustChange::EnforceKeys)), "node n3 has no recorded key yet");
    assert_eq!(refusal(&mut record, &record_key(2)), "node n2 has a key already");
    assert!(refusal(&mut record, &record_key(9)).starts_with("no node"));
    record.apply(&record_key(3)).unwrap();
    for _ in 0..2 {
        record.apply(&trust(TrustChange::EnforceKeys)).unwrap();
        assert_eq!((record.trust.keys_enforced, record.trust.serial), (true, 4));
    }
}

#[test]
fn a_node_joins_with_its_key_and_leaves_without_it() {
    let mut record = enforced();
    let token = add_token(&mut record, 1);
    assert!(refusal(&mut record, &Command::AdmitNode { at: AT, token, node: node(4) }).contains("require a key"));
    assert!(refusal(&mut record, &admit(token, 2, "another root")).contains("was used before"));
    for _ in 0..2 {
        record.apply(&admit(token, 4, "root 4")).unwrap();
        assert_eq!((record.trust.serial, record.listed_keys().roots[&id(4)].as_str()), (5, "root 4"));
    }
    assert!(refusal(&mut record, &admit(token, 4, "another root")).contains("used already"));

    record.apply(&Command::RemoveNode { at: AT, node: id(4) }).unwrap();
    let listed = record.listed_keys();
    assert_eq!((record.trust.serial, listed.roots.len(), listed.removed), (6, 3, [id(4)].into()));
    assert!(refusal(&mut record, &admit(token, 4, "root 4")).contains("used already"));
    let token = add_token(&mut record, 2);
    assert!(refusal(&mut record, &admit(token, 4, "root 4")).contains("was used before"));
}

#[test]
fn a_recovery_drops_the_lost_keys_and_makes_open_phases_wait_again() {
    let mut record = enforced();
    let (next_cert_pem, next_key_pem) = Default::default();
    let rotation = Rotation { phase: RotationPhase::Announced, next_cert_pem, next_key_pem, since: AT, serial: 4 };
    record.trust.rotation = Some(rotation);
    record.clusters.get_mut(&APP).unwrap().secrets.trust.stage = TrustStage::OwnLeaves;
    recover(&mut record, &[2, 3]);
    assert_eq!(record.trust.node_keys.keys().collect::<Vec<_>>(), [&id(1)]);
    assert_eq!((record.nodes.len(), record.accepted_nodes().count()), (3, 1));
    let serial = record.trust.serial;
    assert!(serial > 1_000_000);
    assert_eq!(record.trust.rotation.as_ref().unwrap().serial, serial);
    assert_eq!(record.clusters[&APP].secrets.trust.stage_serial, serial);
}

#[test]
fn entries_of_older_builds_leave_trust_alone() {
    let mut record = world();
    record.nodes.insert(id(4), node(4));
    record.apply(&Command::RemoveNode { at: AT, node: id(4) }).unwrap();
    recover(&mut record, &[2, 3]);
    assert_eq!((record.trust, record.removed_nodes), (Default::default(), [id(4)].into()));
}

#[test]
fn a_lost_removal_is_recorded_again_once() {
    let mut record = enforced();
    for _ in 0..2 {
        record.apply(&trust(TrustChange::RepeatRemoval { node: id(3) })).unwrap();
        assert_eq!((record.trust.serial, record.trust.node_keys.len()), (5, 2));
    }
    assert!(record.removed_nodes.contains(&id(3)));
}

#[test]
fn the_changes_of_the_key_list_keep_their_stored_form() {
    use serde_json::json;
    let node = id(1);
    for (change, stored) in [
        (TrustChange::Begin, json!({ "change": "begin" })),
        (
            TrustChange::RecordKey { node, root_pem: "r".into() },
            json!({ "change": "record_key", "node": node, "root_pem": "r" }),
        ),
        (TrustChange::EnforceKeys, json!({ "change": "enforce_keys" })),
        (TrustChange::RepeatRemoval { node }, json!({ "change": "repeat_removal", "node": node })),
    ] {
        assert_eq!(serde_json::to_value(&change).unwrap(), stored);
        assert_eq!(serde_json::from_value::<TrustChange>(stored).unwrap(), change);
    }
}
