//! The entry that locks a node out: what it changes, what it leaves alone, and what is refused afterwards.

use super::*;
use crate::trust::change::TrustChange;
use crate::trust::deployment::NodeKey;
use crate::trust::lock_out::FollowUp;

const AT: WallTime = WallTime(1000);

pub(super) fn lock_out(record: &mut Record, n: u128) -> Result<Applied, Refusal> {
    let denied = [format!("127.0.{n}.1").parse().unwrap()].into();
    record.apply(&Command::Trust { at: AT, change: TrustChange::LockOut { node: NodeId::from_u128(n), denied } })
}

pub(super) fn close(record: &mut Record, done: FollowUp) -> Result<Applied, Refusal> {
    record.apply(&Command::Trust { at: AT, change: TrustChange::CloseFollowUps { done: [done].into() } })
}

#[test]
fn one_entry_drops_the_key_voids_join_tokens_and_denies_the_address() {
    let (mut record, id) = (confirmed(), NodeId::from_u128(2));
    record.trust.node_keys.insert(id, NodeKey { root_pem: "root".into(), serial: 0 });
    let token =
        JoinToken { id: TokenId::from_u128(1), secret_sha256: "x".into(), expires_at: WallTime(9000), used_by: None };
    record.apply(&Command::AddJoinToken { at: AT, token }).unwrap();
    let before = record.clusters[&APP].clone();
    lock_out(&mut record, 2).unwrap();
    assert_eq!((record.nodes[&id].service, record.trust.serial), (NodeService::LockedOut, 1));
    assert!(record.removed_nodes.contains(&id) && record.trust.node_keys.is_empty() && record.join_tokens.is_empty());
    assert!(record.trust.lock_outs.denies("::ffff:127.0.2.1".parse().unwrap()));
    let revision = before.revision + 1;
    assert_eq!(record.clusters[&APP], ClusterRecord { revision, ..before }, "the sync set keeps its standby");
    let stored = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<Record>(&stored).unwrap(), record);
}

#[test]
fn a_choice_that_was_decided_before_the_lock_out_is_refused() {
    let mut record = confirmed();
    change(&mut record, begin(2)).unwrap();
    let revision = record.clusters[&APP].revision;
    lock_out(&mut record, 2).unwrap();
    let late = Command::ChangeCluster { at: AT, cluster: APP, revision, change: choice(2, 3, &[2], 3) };
    assert!(matches!(record.apply(&late), Err(Refusal::StaleRevision { .. })));
}

#[test]
fn an_epoch_opens_where_the_node_leads_is_chosen_or_takes_part_in_a_fetch() {
    let after = |changes: Vec<ClusterChange>, n| {
        let mut record = confirmed();
        changes.into_iter().for_each(|one| _ = change(&mut record, one).unwrap());
        let configs = record.clusters[&APP].configs.clone();
        lock_out(&mut record, n).unwrap();
        let cluster = &record.clusters[&APP];
        assert_eq!(cluster.configs, configs);
        (cluster.epoch.0, cluster.leadership.clone())
    };
    let electing = |reason| Leadership::Electing { reason, preferred: None };
    assert_eq!(after(vec![], 1), (2, electing(EpochReason::LockedOut)));
    assert_eq!(after(vec![begin(2), choice(2, 2, &[3], 3)], 2), (3, electing(EpochReason::LockedOut)));
    assert_eq!(after(vec![begin(2), choice(2, 2, &[3], 3)], 3), (2, Leadership::Chosen { leader: member(2) }));
    let (from, to) = (first_incarnation(2), first_incarnation(3));
    let fetch = ClusterChange::FetchLog { fetch: LogFetch { epoch: Epoch(2), from, to, upto: Position::default() } };
    for (n, epoch) in [(1, 2), (2, 3), (3, 3)] {
        assert_eq!(after(vec![begin(2), fetch.clone()], n), (epoch, electing(EpochReason::PostgresEnded)), "node {n}");
    }
}

#[test]
fn a_switchover_to_the_node_fails_before_the_leader_stops() {
    let (mut record, operation) = (confirmed(), OperationId::from_u128(7));
    change(&mut record, ClusterChange::RequestSwitchover { operation, to: member(2) }).unwrap();
    lock_out(&mut record, 2).unwrap();
    assert!(record.clusters[&APP].switchover.is_none() && record.clusters[&APP].is_confirmed());
    assert!(
        matches!(&record.operations[&operation].state, OperationState::Failed { why, .. } if why.contains("locked"))
    );
}

#[test]
fn a_lock_out_is_final_and_leaves_one_node() {
    let (mut record, id) = (confirmed(), NodeId::from_u128(2));
    lock_out(&mut record, 2).unwrap();
    lock_out(&mut record, 3).unwrap();
    let (before, (fork, forked)) = (record.clone(), fork_of(&record));
    for command in [
        Command::SetNodeService { at: AT, node: id, service: NodeService::Open },
        Command::SetNodeService { at: AT, node: NodeId::from_u128(1), service: NodeService::LockedOut },
        Command::UpdateNode { at: AT, node: NodeRecord { port: 1, ..node(2) } },
        Command::ForkCluster { at: AT, cluster: Box::new(fork), forked },
    ] {
        assert!(record.apply(&command).unwrap_err().to_string().contains("lock"), "{command:?}");
    }
    assert!([1, 2, 9].into_iter().all(|n| lock_out(&mut record, n).is_err()));
    assert_eq!(record, before);
}

#[test]
fn a_node_that_was_removed_long_ago_is_found_by_its_name() {
    for form in [0, ACCESS] {
        let (mut record, id) = (Record { form, ..confirmed() }, NodeId::from_u128(4));
        record.nodes.insert(id, node(4));
        record.apply(&Command::RemoveNode { at: AT, node: id }).unwrap();
        assert_eq!(record.find_present_or_removed("n4"), Some(id));
        record.events.clear();
        assert_eq!(record.find_present_or_removed("n4").is_some(), form == ACCESS);
        assert_eq!(record.find_present_or_removed(&id.to_string()), Some(id));
        lock_out(&mut record, 4).unwrap();
        assert!(record.is_locked_out(id) && !record.nodes.contains_key(&id) && !record.exposed(AT).is_empty());
    }
}

#[test]
fn no_secret_is_proposed_until_raft_has_dropped_the_node() {
    let mut record = confirmed();
    let command = |change| Command::ChangeCluster { at: AT, cluster: APP, revision: 0, change };
    let password =
        |text| ClusterChange::ChangePassword { role: "app".into(), password: Some(Secret::new(text)), has_it: false };
    assert_eq!(record.check_may_propose(&command(password("new"))), Ok(()));
    lock_out(&mut record, 2).unwrap();
    assert!(record.check_may_propose(&command(password("new"))).unwrap_err().to_string().contains("n2"));
    assert_eq!(record.check_may_propose(&command(begin(2))), Ok(()), "a failover never waits");
    // This password was proposed before the lock-out was applied, so Raft may have sent it to the node.
    change(&mut record, password("late")).unwrap();
    close(&mut record, FollowUp::DropFromRaft { node: NodeId::from_u128(2) }).unwrap();
    assert_eq!(record.check_may_propose(&command(password("new"))), Ok(()));
    assert!(record.trust.lock_outs.is_exposed(&Secret::new("late")));
}
