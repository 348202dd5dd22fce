//! Tests of the agent's next action for leaders and standbys, with the records and reports that the agent's other tests share.

use super::*;
use pgstead_types::record::{
    ClusterPorts, ClusterSecrets, Departed, EpochConfig, EpochReason, Forked, HistoryEntry, MemberRecord, SetChange,
    Switchover, SyncSet,
};
use pgstead_types::report::{
    CleanStop, ClientAccess, DataIdentity, LeaseSeen, PrimarySeen, PromiseAnswer, ReceiverSeen, RefusalSeen,
    SenderSeen, SetBy, StandbySeen, Upstream, Working,
};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{
    ClusterId, Epoch, Incarnation, Lsn, NodeId, OperationId, Position, Secret, SnapshotId, Step, Timeline, Trouble,
    VolumeId, WallTime,
};
use std::collections::BTreeSet;

mod data_directory;
mod fork_seeds;
mod hand_over;
mod kept_aside;
mod promises;

pub(crate) const A: MemberId = MemberId::from_u128(1);
pub(crate) const B: MemberId = MemberId::from_u128(2);
pub(crate) const C: MemberId = MemberId::from_u128(3);
pub(crate) const FORK: u64 = 500;

pub(crate) fn incarnation(member: MemberId, number: u32) -> Incarnation {
    Incarnation { member, number }
}
pub(crate) fn at(timeline: u32, lsn: u64) -> Position {
    Position { timeline: Timeline(timeline), lsn: Lsn(lsn) }
}
pub(crate) fn others(all: &[MemberId]) -> BTreeSet<Incarnation> {
    all.iter().map(|member| incarnation(*member, 1)).collect()
}

/// A confirmed cluster in epoch 2. A leads on timeline 3, which forked from timeline 2 at LSN 500. B and C are its sync set.
pub(crate) fn record() -> ClusterRecord {
    let member = |id: MemberId, n: u128| MemberRecord {
        id,
        name: format!("app-{n}"),
        node: NodeId::from_u128(n),
        volume: VolumeId::from_u128(n),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    };
    ClusterRecord {
        id: ClusterId::from_u128(1),
        spec: ClusterSpec::named("app"),
        revision: 1,
        created_at: WallTime(0),
        lifecycle: Lifecycle::Active,
        ports: ClusterPorts { postgres: 1, read_write: 2, read_only: 3 },
        postgres_major: 15,
        secrets: ClusterSecrets {
            ca_cert_pem: String::new(),
            ca_key_pem: Secret::default(),
            server_cert_pem: String::new(),
            server_key_pem: Secret::default(),
            server_hosts: Default::default(),
            owner_password: Secret::default(),
            consumer_password: None,
            roles: Default::default(),
            trust: Default::default(),
        },
        system_identifier: Some("7".into()),
        members: [(A, member(A, 1)), (B, member(B, 2)), (C, member(C, 3))].into(),
        departed: Default::default(),
        epoch: Epoch(2),
        leadership: Leadership::Confirmed { leader: A },
        configs: vec![EpochConfig {
            epoch: Epoch(2),
            leader: incarnation(A, 1),
            timeline: Timeline(3),
            start: at(2, FORK),
            sync_set: SyncSet { members: others(&[B, C]), needed: 1 },
            asynchronous: false,
            possible_loss: None,
            degraded: false,
            target: None,
        }],
        history: vec![HistoryEntry {
            epoch: Epoch(2),
            timeline: Timeline(3),
            parent: Timeline(2),
            fork_lsn: Lsn(FORK),
            end_of_recovery: Lsn(FORK + 100),
            leader: A,
            possible_loss: None,
        }],
        last_timeline: Timeline(3),
        switchover: None,
        restart: None,
        creating: None,
        planned: Default::default(),
        forced: Vec::new(),
        losses: Vec::new(),
        recovered: None,
        updating: None,
        moving: None,
        also_moving: Vec::new(),
        extras: Default::default(),
        fetch: None,
        upstreams: Default::default(),
        forked: None,
        returned: Default::default(),
        takes_place: None,
        aside: None,
        conversion: None,
        followers: Default::default(),
        unproven: None,
        user: None,
        scaled: Default::default(),
        following: None,
        seal: None,
        sleep: Default::default(),
        guests: Default::default(),
        differing: Default::default(),
        overrides: Default::default(),
        sessions: None,
        restored: None,
    }
}
/// The cluster during the election of epoch 3.
fn electing(reason: EpochReason) -> ClusterRecord {
    ClusterRecord { epoch: Epoch(3), leadership: Leadership::Electing { reason, preferred: None }, ..record() }
}
/// The cluster after B was chosen as the leader of epoch 3, before its promotion.
fn chosen() -> ClusterRecord {
    let mut record = ClusterRecord { epoch: Epoch(3), leadership: Leadership::Chosen { leader: B }, ..record() };
    record.configs.push(EpochConfig {
        epoch: Epoch(3),
        leader: incarnation(B, 1),
        timeline: Timeline(4),
        start: at(3, 900),
        sync_set: SyncSet { members: others(&[C]), needed: 1 },
        asynchronous: false,
        possible_loss: None,
        degraded: false,
        target: None,
    });
    record
}

pub(crate) fn seen(member: MemberId, promised: u64, postgres: PostgresSeen) -> MemberReport {
    let identity =
        DataIdentity { incarnation: incarnation(member, 1), system_identifier: "7".into(), postgres_major: 15 };
    MemberReport {
        cluster: ClusterId::from_u128(1),
        member,
        revision: 1,
        volume_present: true,
        volume_size: None,
        wal_volume_size: None,
        data: DataSeen::Present(identity),
        promised: Epoch(promised),
        answer: None,
        postgres,
        restarts: 0,
        checkpointed: None,
        rest: None,
        set_by: None,
        lease: None,
        stopped: None,
        refusing: None,
        working: None,
        oldest_log: None,
        overrides: None,
        settings: None,
        fetched: None,
        slots: None,
        objects: None,
        limits: None,
        conversion: None,
        session: 5,
        kept: Default::default(),
        troubles: Vec::new(),
        findings: vec![],
        following: None,
        trust_serial: 0,
        lacks_checksums: false,
        service: Default::default(),
        marks: None,
        lost: None,
    }
}
pub(crate) fn standby(upstream: Option<(MemberId, u64)>, position: Option<Position>) -> PostgresSeen {
    PostgresSeen::Standby(StandbySeen {
        upstream: upstream.map(|(leader, epoch)| Upstream::of(leader, Epoch(epoch))),
        receiver: upstream.map(|_| ReceiverSeen { streaming: true, silent_ms: 0 }),
        replayed: Lsn(0),
        position,
        expects: None,
        replay: None,
        may_have_had_more: false,
        relays_to: Default::default(),
        slots: Default::default(),
        unfinished: None,
        access: ClientAccess::Open,
    })
}
pub(crate) fn primary_seen() -> PrimarySeen {
    PrimarySeen {
        epoch: Some(Epoch(2)),
        timeline: Timeline(3),
        flushed: Lsn(900),
        fork_lsn: Lsn(FORK),
        parent: Some(Timeline(2)),
        end_of_recovery: Lsn(FORK + 100),
        access: ClientAccess::Open,
        read_only: false,
        sync_set: Some(SyncSet { members: others(&[B, C]), needed: 1 }),
        admitted: others(&[B, C]),
        slots: others(&[B, C]),
        senders: vec![],
    }
}
/// The report of leader A, with a WAL sender for each of the `streaming` members.
pub(crate) fn leads(streaming: &[MemberId]) -> MemberReport {
    let sender = |member: &MemberId| SenderSeen {
        name: incarnation(*member, 1).to_string(),
        incarnation: Some(incarnation(*member, 1)),
        streaming: true,
        flushed: Some(Lsn(900)),
        replayed: Some(Lsn(900)),
    };
    let senders = streaming.iter().map(sender).collect();
    seen(A, 2, PostgresSeen::Primary(PrimarySeen { senders, ..primary_seen() }))
}
pub(crate) fn streams_from_a() -> MemberReport {
    seen(B, 2, standby(Some((A, 2)), Some(at(3, 900))))
}
/// The same cluster as `record`, but asynchronous: leader A commits without a standby.
pub(crate) fn alone() -> ClusterRecord {
    let mut record = record();
    record.spec.durability = Durability::Asynchronous;
    record.configs[0].asynchronous = true;
    record.configs[0].sync_set = SyncSet::default();
    record
}
const DOWN: PostgresSeen = PostgresSeen::Down { clean: None };
fn down_cleanly() -> PostgresSeen {
    PostgresSeen::Down { clean: Some(CleanStop { timeline: Timeline(3), checkpoint: Lsn(900) }) }
}

pub(crate) fn step(record: &ClusterRecord, seen: &MemberReport) -> Option<Step> {
    decide(record, seen.member, seen).action.map(|action| action.step())
}
fn codes(record: &ClusterRecord, seen: &MemberReport) -> Vec<String> {
    decide(record, seen.member, seen).findings.into_iter().map(|finding| finding.code.to_string()).collect()
}

#[test]
fn a_slot_that_a_member_lacks_is_made_after_clients_are_let_in() {
    let lacking = PrimarySeen { slots: others(&[B]), access: ClientAccess::Holding, ..primary_seen() };
    let next = |primary: &PrimarySeen| step(&record(), &seen(A, 2, PostgresSeen::Primary(primary.clone())));
    assert_eq!(next(&lacking), Some(Step::OpenClients));
    assert_eq!(next(&PrimarySeen { access: ClientAccess::Open, ..lacking }), Some(Step::UpdateSyncSet));
}

#[test]
fn a_settled_leader_and_a_settled_standby_do_nothing() {
    assert_eq!(decide(&record(), A, &seen(A, 2, PostgresSeen::Primary(primary_seen()))), Next::default());
    assert_eq!(decide(&record(), B, &seen(B, 2, standby(Some((A, 2)), Some(at(3, 900))))), Next::default());
}

#[test]
fn a_leader_that_acknowledges_alone_lets_clients_in_only_under_a_lease() {
    let mut seen = leads(&[]);
    if let PostgresSeen::Primary(primary) = &mut seen.postgres {
        primary.access = ClientAccess::Holding;
        primary.sync_set = Some(SyncSet::default());
    }
    // The leader commits without a standby in an asynchronous cluster, and also after a forced failover.
    let mut left_alone = alone();
    left_alone.configs[0].asynchronous = false;
    for record in [alone(), left_alone] {
        seen.lease = None;
        assert_eq!((step(&record, &seen), codes(&record, &seen)), (None, vec!["no_lease".to_string()]));
        seen.lease = Some(LeaseSeen { remaining_ms: 9000 });
        assert_eq!(step(&record, &seen), Some(Step::OpenClients));
    }
}

#[test]
fn the_chosen_leader_is_promoted_only_after_its_promise_and_without_a_receiver() {
    let mut seen = seen(B, 3, standby(Some((A, 2)), Some(at(3, 900))));
    assert_eq!(step(&chosen(), &seen), Some(Step::CutUpstream));
    seen.postgres = standby(None, Some(at(3, 900)));
    assert_eq!(step(&chosen(), &seen), Some(Step::AnswerPromise));
    seen.answer = Some(PromiseAnswer { epoch: Epoch(3), incarnation: incarnation(B, 1), position: at(3, 900) });
    let Some(Action::Promote { epoch, timeline, sync_set, admitted }) = decide(&chosen(), B, &seen).action else {
        panic!("expected a promotion")
    };
    assert_eq!((epoch, timeline), (Epoch(3), Timeline(4)));
    assert_eq!((sync_set.members, admitted), (others(&[C]), others(&[A, C])));
}

#[test]
fn a_timeline_is_promoted_to_once() {
    let spent = seen(B, 3, standby(None, Some(at(4, 1000))));
    assert_eq!((step(&chosen(), &spent), codes(&chosen(), &spent)), (None, vec!["promotion_spent".to_string()]));
}

#[test]
fn a_leader_that_crashed_is_started_as_a_standby_and_waits_for_the_next_epoch() {
    assert_eq!(step(&record(), &seen(A, 2, DOWN)), Some(Step::StartStandby));
    assert_eq!(step(&record(), &seen(A, 2, standby(None, Some(at(3, 900))))), None);
}

#[test]
fn a_primary_of_another_epoch_or_timeline_is_fenced() {
    let mut primary = primary_seen();
    primary.timeline = Timeline(9);
    assert_eq!(step(&record(), &seen(A, 2, PostgresSeen::Primary(primary))), Some(Step::Fence));
    let stranger = PrimarySeen { epoch: None, ..primary_seen() };
    assert_eq!(step(&record(), &seen(A, 2, PostgresSeen::Primary(stranger))), Some(Step::Fence));
    assert_eq!(step(&record(), &seen(B, 2, PostgresSeen::Primary(primary_seen()))), Some(Step::Fence));
}

#[test]
fn clients_are_let_in_only_when_the_epoch_is_confirmed() {
    let held = PrimarySeen { access: ClientAccess::Holding, ..primary_seen() };
    assert_eq!(step(&record(), &seen(A, 2, PostgresSeen::Primary(held.clone()))), Some(Step::OpenClients));
    let promoted = ClusterRecord { leadership: Leadership::Promoted { leader: A }, ..record() };
    assert_eq!(step(&promoted, &seen(A, 2, PostgresSeen::Primary(held))), None);
    assert_eq!(step(&promoted, &seen(A, 2, PostgresSeen::Primary(primary_seen()))), Some(Step::HoldClients));
}

#[test]
fn the_set_in_postgres_follows_the_record_before_clients_are_let_in() {
    let other = PrimarySeen {
        access: ClientAccess::Holding,
        read_only: false,
        sync_set: Some(SyncSet { members: others(&[B]), needed: 1 }),
        ..primary_seen()
    };
    assert_eq!(step(&record(), &seen(A, 2, PostgresSeen::Primary(other))), Some(Step::UpdateSyncSet));
}

#[test]
fn no_sync_set_is_loaded_from_an_older_revision_than_the_last() {
    let loaded = |epoch, revision| MemberReport {
        set_by: Some(SetBy { epoch: Epoch(epoch), revision }),
        ..seen(
            A,
            2,
            PostgresSeen::Primary(PrimarySeen {
                sync_set: Some(SyncSet { members: others(&[B]), needed: 1 }),
                ..primary_seen()
            }),
        )
    };
    let revision = record().revision;
    let next = decide(&record(), A, &loaded(2, revision + 1));
    assert_eq!((next.action, next.findings[0].code.as_str()), (None, "stale_order"));
    assert_eq!(step(&record(), &loaded(2, revision)), Some(Step::UpdateSyncSet));
    // A record that was recovered after a loss of quorum may repeat revision numbers, but has a later epoch. So the agent updates the sync
    // set even if Postgres loaded it under a higher revision of an older epoch.
    assert_eq!(step(&record(), &loaded(1, revision + 9)), Some(Step::UpdateSyncSet));
}

#[test]
fn a_change_to_the_loaded_set_is_still_applied_under_its_own_revision() {
    let set = SyncSet { members: others(&[B]), needed: 1 };
    let primary = PrimarySeen { sync_set: Some(set.clone()), ..primary_seen() };
    let mut record = record();
    record.configs[0].target = Some(SetChange { set, revision: record.revision });
    let by = |revision| Some(SetBy { epoch: Epoch(2), revision });
    let report = |set_by| MemberReport { set_by, ..seen(A, 2, PostgresSeen::Primary(primary.clone())) };
    assert_eq!(step(&record, &report(None)), Some(Step::UpdateSyncSet));
    assert_eq!(step(&record, &report(by(record.revision - 1))), Some(Step::UpdateSyncSet));
    assert_eq!(step(&record, &report(by(record.revision))), None);
}

#[test]
fn a_switchover_checkpoints_holds_and_stops_in_its_own_epoch_only() {
    let asked = |epoch, draining| {
        let operation = OperationId::from_u128(1);
        let switchover = Switchover { operation, from: A, to: B, epoch, draining, for_restart: false };
        ClusterRecord { switchover: Some(switchover), ..record() }
    };
    let open = seen(A, 2, PostgresSeen::Primary(primary_seen()));
    let held = PrimarySeen { access: ClientAccess::Holding, ..primary_seen() };
    assert_eq!(step(&asked(Epoch(2), false), &open), Some(Step::Checkpoint));
    assert_eq!(step(&asked(Epoch(2), true), &open), Some(Step::HoldClients));
    assert_eq!(step(&asked(Epoch(2), true), &seen(A, 2, PostgresSeen::Primary(held))), Some(Step::StopCleanly));
    assert_eq!(step(&asked(Epoch(2), true), &seen(A, 2, down_cleanly())), None, "it stays down for the election");
    assert_eq!(step(&asked(Epoch(1), true), &open), None);
}

#[test]
fn a_cluster_runs_initdb_only_once() {
    let mut new = ClusterRecord { system_identifier: None, history: vec![], ..record() };
    new.leadership = Leadership::Chosen { leader: A };
    let mut empty = seen(A, 0, DOWN);
    empty.data = DataSeen::Absent;
    assert_eq!(step(&new, &empty), Some(Step::InitDatabase));
    assert_eq!((step(&record(), &empty), codes(&record(), &empty)), (None, vec!["data_lost".to_string()]));
}

#[test]
fn a_leader_on_a_full_pool_takes_no_writes_and_at_the_brim_no_clients() {
    let on = |brimming: Option<bool>, read_only: bool, access: ClientAccess| {
        let mut seen = leads(&[B, C]);
        seen.troubles = brimming.map(|brimming| Trouble::PoolFull { brimming }).into_iter().collect();
        let PostgresSeen::Primary(primary) = &mut seen.postgres else { unreachable!() };
        (primary.read_only, primary.access) = (read_only, access);
        step(&record(), &seen)
    };
    use ClientAccess::{Holding, Open};
    assert_eq!(on(None, false, Open), None);
    assert_eq!(on(Some(false), false, Open), Some(Step::LimitWrites));
    assert_eq!(on(Some(false), true, Open), None);
    // The leader becomes read-only before it admits clients.
    assert_eq!(on(Some(false), false, Holding), Some(Step::LimitWrites));
    assert_eq!(on(Some(false), true, Holding), Some(Step::OpenClients));
    assert_eq!(on(Some(true), true, Open), Some(Step::HoldClients));
    assert_eq!(on(Some(true), true, Holding), None);
    assert_eq!(on(None, true, Holding), Some(Step::LimitWrites));
    assert_eq!(on(None, true, Open), Some(Step::LimitWrites));
}

#[test]
fn a_standby_follows_the_leader_of_the_epoch_and_no_two_at_once() {
    assert_eq!(step(&record(), &seen(B, 2, standby(None, Some(at(3, 800))))), Some(Step::Follow));
    assert_eq!(step(&record(), &seen(B, 2, standby(Some((C, 1)), Some(at(3, 800))))), Some(Step::CutUpstream));
    assert_eq!(step(&record(), &seen(B, 2, DOWN)), Some(Step::StartStandby));
}

#[test]
fn a_standby_with_wal_beyond_the_fork_point_does_not_follow() {
    let diverged = seen(B, 2, standby(None, Some(at(2, FORK + 1))));
    assert_eq!((step(&record(), &diverged), codes(&record(), &diverged)), (None, vec!["diverged".to_string()]));
    assert_eq!(step(&record(), &seen(B, 2, standby(None, Some(at(2, FORK))))), Some(Step::Follow));
}

#[test]
fn a_standby_restarts_when_the_record_counts_one_more() {
    let mut asked = record();
    asked.members.get_mut(&B).unwrap().restarts = 1;
    let mut seen = seen(B, 2, standby(Some((A, 2)), Some(at(3, 900))));
    assert_eq!(step(&asked, &seen), Some(Step::StopCleanly));
    seen.restarts = 1;
    assert_eq!(step(&asked, &seen), None);
}

#[test]
fn a_member_that_hangs_is_ended_where_another_leads() {
    let unresponsive = PostgresSeen::Unresponsive { why: "no answer".into() };
    let mut seen = seen(B, 2, unresponsive);
    assert_eq!(decide(&record(), B, &seen).action, None);
    seen.troubles.push(pgstead_types::Trouble::Hung { why: "no answer".into() });
    assert_eq!(decide(&record(), B, &seen).action, Some(Action::Fence));
}

#[test]
fn a_leader_that_commits_alone_admits_no_standby_without_a_lease() {
    let mut record = record();
    record.configs[0].sync_set = SyncSet::default();
    let seen = |lease: Option<u64>, admitted: &[MemberId]| {
        let primary = PrimarySeen { sync_set: Some(SyncSet::default()), admitted: others(admitted), ..primary_seen() };
        let lease = lease.map(|remaining_ms| LeaseSeen { remaining_ms });
        MemberReport { lease, ..seen(A, 2, PostgresSeen::Primary(primary)) }
    };
    assert_eq!(step(&record, &seen(None, &[])), None);
    assert_eq!(step(&record, &seen(Some(9000), &[])), Some(Step::UpdateSyncSet));
    // Revoking a standby's permission to stream needs no lease, unlike admitting a new standby.
    record.members.remove(&C);
    assert_eq!(step(&record, &seen(None, &[B, C])), Some(Step::UpdateSyncSet));
}
