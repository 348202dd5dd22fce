//! What a worker receives of the record, and what it refuses.

use super::*;
use crate::record::excerpt::{Feed, FrameKind, FrameReader, Subscription, UnusableUpdate, Update, frame};

const TWIN: ClusterId = ClusterId::from_u128(2);

/// `app` is on the nodes 1 to 3, and `twin` on node 2.
fn with_twin() -> Record {
    let mut record = world();
    let (mut twin, _) = fork_of(&record);
    twin.secrets.owner_password = Secret::new("twin-password");
    record.apply(&Command::CreateCluster { at: WallTime(0), cluster: Box::new(twin) }).unwrap();
    record
}

fn subscribed(feed: &Feed, node: u128, held: &Record) -> Update {
    let asked = Subscription::after(held, None);
    let common =
        asked.held.as_ref().and_then(|_| feed.common_since(asked.revision)).unwrap_or_else(|| feed.whole_common());
    Update {
        common: vec![common],
        own: Some(feed.subscribe(NodeId::from_u128(node), &asked).1),
        mark: feed.mark(Default::default()),
    }
}

fn excerpt_of(record: &Record, node: u128) -> Record {
    record.updated(&subscribed(&Feed::new(Arc::new(record.clone())), node, record)).unwrap()
}

#[test]
fn a_worker_has_every_route_and_only_the_secrets_of_its_clusters_and_their_partners() {
    let mut record = with_twin();
    let knows_twin =
        |record: &Record, node| serde_json::to_string(&excerpt_of(record, node)).unwrap().contains("twin-password");
    assert_eq!([1, 2].map(|node| knows_twin(&record, node)), [false, true]);
    assert_eq!(excerpt_of(&record, 1).directory(), record.directory());
    record.clusters.get_mut(&APP).unwrap().aside = Some(Aside { to: TWIN, revision: 1, by_upgrade: true });
    assert!(knows_twin(&record, 1));
}

#[test]
fn a_change_concerns_only_its_nodes_and_a_resumed_stream_repeats_no_other_cluster() {
    let mut record = with_twin();
    let (held, mut feed) = (excerpt_of(&record, 2), Feed::new(Arc::new(record.clone())));
    record.clusters.get_mut(&TWIN).unwrap().epoch = Epoch(7);
    record.revision += 1;
    assert_eq!(feed.advance(&Arc::new(record.clone())), [NodeId::from_u128(2)].into());
    let update = subscribed(&feed, 2, &held);
    assert!(
        update.common[0].listed.keys().eq([&TWIN]) && update.own.as_ref().unwrap().part.clusters.keys().eq([&TWIN])
    );
    assert_eq!(held.updated(&update), Ok(excerpt_of(&record, 2)));
}

#[test]
fn an_older_an_incomplete_and_a_too_new_update_are_refused() {
    let (held, mut feed) = (excerpt_of(&with_twin(), 2), Feed::new(Arc::new(world())));
    assert!(matches!(held.updated(&subscribed(&feed, 2, &held)), Err(UnusableUpdate::Older { .. })));
    // This keeper has seen neither the creation of `twin` nor its end.
    feed.advance(&Arc::new(Record { revision: 9, ..world() }));
    assert_eq!(held.updated(&subscribed(&feed, 2, &held)), Err(UnusableUpdate::Mismatch));
    let mut whole = subscribed(&feed, 2, &Record::default());
    assert!(held.updated(&whole).unwrap().clusters.keys().eq([&APP]));
    whole.own.as_mut().unwrap().part.clusters.clear();
    assert_eq!(Record::default().updated(&whole), Err(UnusableUpdate::Mismatch));
    whole.common[0].settings.as_mut().unwrap().form = FORM + 1;
    assert_eq!(held.updated(&whole), Err(UnusableUpdate::NewerFormat(FORM + 1)));
}

#[test]
fn frames_arrive_in_any_pieces_and_a_bad_header_is_refused_at_once() {
    let (mut reader, mut read) = (FrameReader::default(), Vec::new());
    for byte in [frame(FrameKind::Own, b"abc"), frame(FrameKind::Mark, b"")].concat() {
        reader.push(&[byte]);
        read.extend(reader.next_frame().unwrap().map(|(kind, payload)| (kind, payload.to_vec())));
    }
    assert_eq!(read, [(FrameKind::Own, b"abc".to_vec()), (FrameKind::Mark, Vec::new())]);
    for header in [[9, 0, 0, 0, 0], [1, 255, 0, 0, 0]] {
        let mut reader = FrameReader::default();
        reader.push(&header);
        assert!(reader.next_frame().is_err());
    }
}

#[test]
fn a_worker_sees_that_a_foreign_cluster_restores_the_backups_of_its_own() {
    let mut record = with_twin();
    assert!(!excerpt_of(&record, 1).is_restored_from(APP, "near"));
    record.clusters.get_mut(&TWIN).unwrap().restored = Some(Restored {
        repository: "near".into(),
        cluster: APP,
        name: "app".into(),
        backup: Default::default(),
        stop: Default::default(),
        moment: crate::backups::Moment(0),
        last_timeline: Timeline(2),
        size: Default::default(),
        wal: Default::default(),
        keeps_passwords: false,
        verifiers: None,
        drill: false,
        sql: None,
        recovers: None,
        snapshot: None,
    });
    let worker = excerpt_of(&record, 1);
    assert!(!worker.clusters.contains_key(&TWIN) && worker.is_restored_from(APP, "near"));
    assert!(record.is_restored_from(APP, "near") && !record.is_restored_from(APP, "far"));
}

/// Lines may be added, and must never change.
#[test]
fn the_entries_for_fleets_keep_their_stored_form() {
    for line in include_str!("../../../../consensus/golden/entries-fleet.jsonl").lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::json!(command), serde_json::from_str::<serde_json::Value>(line).unwrap());
    }
}
