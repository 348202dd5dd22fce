//! Tests of the steps that the old leader of a switchover leaves out or puts off.

use super::*;
use crate::hand_over::{is_dispensable, may_start_later};
use pgstead_types::record::{Command, Record};

fn draining(mut cluster: ClusterRecord) -> ClusterRecord {
    let (id, operation) = (cluster.id, OperationId::from_u128(1));
    cluster.switchover =
        Some(Switchover { operation, from: A, to: B, epoch: Epoch(2), draining: true, for_restart: false });
    let mut record = Record { clusters: [(id, cluster)].into(), ..Record::default() };
    record.apply(&Command::KeepSessions { at: WallTime(0) }).unwrap();
    record.clusters.remove(&id).unwrap()
}

fn sending_to(standbys: &[Option<MemberId>]) -> PrimarySeen {
    let sender = |member: &Option<MemberId>| SenderSeen {
        name: String::new(),
        incarnation: member.map(|member| incarnation(member, 1)),
        streaming: true,
        flushed: None,
        replayed: None,
    };
    PrimarySeen { senders: standbys.iter().map(sender).collect(), ..primary_seen() }
}

#[test]
fn a_draining_leader_holds_clients_first_only_if_a_consumer_could_delay_its_shutdown() {
    let next = |cluster: &ClusterRecord, senders: &[Option<MemberId>]| {
        step(cluster, &seen(A, 2, PostgresSeen::Primary(sending_to(senders))))
    };
    let mut cluster = draining(record());
    assert_eq!(next(&cluster, &[Some(B), Some(C)]), Some(Step::StopCleanly));
    assert_eq!(next(&cluster, &[Some(B), None]), Some(Step::HoldClients));
    cluster.spec.logical_replication = true;
    assert_eq!(next(&cluster, &[Some(B), Some(C)]), Some(Step::HoldClients));
}

#[test]
fn the_old_leader_starts_late_only_while_neither_the_election_nor_the_new_sync_set_needs_it() {
    assert!(is_dispensable(&draining(record()), &sending_to(&[Some(B), Some(C)])));
    assert!(!is_dispensable(&draining(record()), &sending_to(&[Some(B)])));
    assert!(!is_dispensable(&record(), &sending_to(&[Some(B), Some(C)])));

    assert!(may_start_later(&draining(electing(EpochReason::Switchover)), A));
    let mut cluster = draining(chosen());
    assert!(may_start_later(&cluster, A) && !may_start_later(&chosen(), A));
    assert!(!may_start_later(&ClusterRecord { epoch: Epoch(4), ..cluster.clone() }, A));
    cluster.configs[1].sync_set.members.insert(incarnation(A, 1));
    assert!(!may_start_later(&cluster, A));
}
