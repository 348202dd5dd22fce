//! Imports and promotions in the record.

use super::*;
use crate::server_address::ServerAddress;

const TWIN: ClusterId = ClusterId::from_u128(2);
const OPERATION: OperationId = OperationId::from_u128(9);

pub(super) fn import(cluster: ClusterId) -> Import {
    Import {
        cluster,
        name: "twin".into(),
        address: ServerAddress::default(),
        slot: "pgstead_twin".into(),
        system_identifier: "7".into(),
        allowed_superusers: BTreeSet::new(),
        promoted: false,
    }
}

fn at(lsn: u64) -> Position {
    Position { timeline: Timeline(5), lsn: Lsn(lsn) }
}

fn apply(record: &mut Record, change: SourceChange) -> Result<(), Refusal> {
    record.apply(&Command::Source { at: WallTime(0), cluster: TWIN, change }).map(drop)
}

/// An import whose promotion was requested when the source was at 100.
fn pending() -> Record {
    let mut record = confirmed();
    record.form = MOVING;
    let new = Box::new(fork_of(&record).0);
    apply(&mut record, SourceChange::BeginImport { new, import: Box::new(import(TWIN)) }).unwrap();
    record.clusters.get_mut(&TWIN).unwrap().system_identifier = Some("7".into());
    let promotion = Promotion {
        operation: OPERATION,
        source_reached: at(100),
        accepts_data_loss: false,
        expires: WallTime(1),
        preferred: None,
    };
    let limits = [("max_connections".to_string(), 300), ("max_worker_processes".to_string(), 4)].into();
    apply(&mut record, SourceChange::RequestPromotion { promotion, limits }).unwrap();
    record
}

fn promote(record: &mut Record, seal: Option<Position>) -> Result<(), Refusal> {
    let end = FollowingEnd {
        position: at(900),
        holders: [].into(),
        rebuild: [].into(),
        last_timeline: Timeline(5),
        preferred: None,
    };
    let revision = record.clusters[&TWIN].revision;
    apply(record, SourceChange::Promote { revision, end, seal })
}

fn cancel(record: &mut Record) -> Result<(), Refusal> {
    apply(record, SourceChange::EndPromotion { operation: OPERATION, failure: Some("cancelled".into()) })
}

#[test]
fn a_promotion_needs_a_seal_after_the_last_sight_of_a_primary() {
    let mut record = pending();
    apply(&mut record, SourceChange::NoteSourceReached { position: at(500) }).unwrap();
    assert!(promote(&mut record, None).is_err() && promote(&mut record, Some(at(400))).is_err());
    promote(&mut record, Some(at(780))).unwrap();
    assert!(record.imports[&TWIN].promoted);
}

#[test]
fn a_cancellation_and_an_election_exclude_each_other() {
    let (mut cancelled, mut elected) = (pending(), pending());
    cancel(&mut cancelled).unwrap();
    assert!(promote(&mut cancelled, Some(at(780))).is_err());
    promote(&mut elected, Some(at(780))).unwrap();
    assert!(cancel(&mut elected).is_err());
}

#[test]
fn only_the_sources_higher_limits_enter_the_spec() {
    let settings = &pending().clusters[&TWIN].spec.settings;
    assert_eq!(*settings, BTreeMap::from([("max_connections".to_string(), "300".to_string())]));
}

#[test]
fn only_one_import_of_a_server_waits_for_its_stop() {
    let mut record = pending();
    let promotion = record.promotions.remove(&TWIN).unwrap();
    record.imports.insert(APP, import(APP));
    record.promotions.insert(APP, promotion);
    let refusal = apply(&mut record, SourceChange::RequestPromotion { promotion, limits: [].into() }).unwrap_err();
    assert!(refusal.to_string().contains("the same server"), "{refusal}");
}

/// Lines may be added, and must never change.
#[test]
fn the_entries_keep_their_stored_form() {
    for line in include_str!("../../../../consensus/golden/entries-sources.jsonl").lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::json!(command), serde_json::from_str::<serde_json::Value>(line).unwrap());
    }
}
