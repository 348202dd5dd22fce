//! Which hooks a node starts and kills as the record changes.

use super::*;
use pgstead_api::Backend;
use pgstead_api::fake::{APP, Fake, member, node};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::{Epoch, OperationId};
use std::sync::Arc;

/// One node of the fake deployment, in which member 1 leads.
struct Host {
    fake: Arc<Fake>,
    node: NodeId,
    schedule: Schedule,
}

impl Host {
    fn new(n: u128) -> Self {
        Self { fake: Fake::new(1), node: node(n), schedule: Schedule::default() }
    }

    fn orders(&mut self, record: &Record) -> Orders {
        let reports = |id: MemberId| {
            let state = self.fake.state();
            let members = &state.observed.as_ref()?.members;
            members.get(&id).or(members.get(&member(2))).map(|seen| (*seen.report).clone())
        };
        self.schedule.decide(record, self.node, &reports, &Hook::ALL.into())
    }

    fn starts(&mut self, record: &Record) -> Vec<(Hook, Role)> {
        self.orders(record).start.iter().map(|input| (input.hook, input.role)).collect()
    }

    /// The record after a change of `app`.
    fn after(&self, change: ClusterChange) -> Arc<Record> {
        self.fake.change(change).unwrap();
        self.fake.record()
    }

    /// Runs the first `role-change` of the leader's node, and announces a switchover.
    fn before_switchover() -> Self {
        let mut host = Self::new(1);
        assert_eq!(host.starts(&host.fake.record()), [(Hook::RoleChange, Role::Leader)]);
        host.schedule.on_ended(Hook::RoleChange, member(1));
        let requested =
            host.after(ClusterChange::RequestSwitchover { operation: OperationId::from_u128(9), to: member(2) });
        assert_eq!(host.starts(&requested), []);
        let announced = host.after(ClusterChange::AnnounceStop { member: member(1) });
        let started = host.orders(&announced).start;
        assert_eq!((started.len(), started[0].hook, started[0].reason), (1, Hook::PreStop, Some("switchover")));
        assert_eq!(host.orders(&announced), Orders::default());
        host
    }
}

fn edited(record: &Record, edit: impl FnOnce(&mut ClusterRecord)) -> Record {
    let mut record = record.clone();
    edit(record.clusters.get_mut(&APP).unwrap());
    record
}

#[test]
fn runs_queue_and_only_the_newest_state_is_told() {
    let mut host = Host::new(2);
    let record = host.fake.record();
    assert_eq!(host.starts(&record), [(Hook::RoleChange, Role::Standby)]);
    let [second, third] = [2, 3].map(|epoch| edited(&record, |cluster| cluster.epoch = Epoch(epoch)));
    assert_eq!((host.starts(&second), host.starts(&third)), (vec![], vec![]));
    host.schedule.on_ended(Hook::RoleChange, member(2));
    let started = host.orders(&third).start;
    assert_eq!((started.len(), started[0].epoch, started[0].previous_role), (1, Epoch(3), Some(Role::Standby)));
    host.schedule.on_ended(Hook::RoleChange, member(2));
    assert_eq!(host.starts(&third), []);
    host.schedule.repeat_all();
    assert_eq!(host.starts(&third), [(Hook::RoleChange, Role::Standby)]);
}

#[test]
fn a_member_is_told_that_it_leads_only_if_its_postgres_does() {
    let mut host = Host::new(1);
    let record = host.fake.record();
    for epoch in [0, 2] {
        let orders = host.orders(&edited(&record, |cluster| cluster.epoch = Epoch(epoch)));
        assert_eq!(orders, Orders { awaits_report: true, ..Orders::default() }, "epoch {epoch}");
    }
}

#[test]
fn a_new_epoch_kills_pre_stop_and_nothing_runs_before_it_is_confirmed() {
    let mut host = Host::before_switchover();
    let (epoch, reason) = (Epoch(2), EpochReason::PostgresEnded);
    let electing = host.after(ClusterChange::BeginEpoch { epoch, reason, preferred: None, shutdown_checkpoint: None });
    assert_eq!(host.orders(&electing), Orders { kill: vec![member(1)], ..Orders::default() });
    assert!(host.schedule.ended_stops().is_empty());
}

#[test]
fn a_stop_that_is_called_off_runs_role_change_again() {
    let mut host = Host::before_switchover();
    host.schedule.on_ended(Hook::PreStop, member(1));
    let announced = host.fake.record().clusters[&APP].announced_stop(member(1)).unwrap();
    assert_eq!(host.schedule.ended_stops(), BTreeSet::from([(APP, announced.revision)]));
    let failed = host.after(ClusterChange::EndSwitchover { failure: Some("its target is behind".into()) });
    assert_eq!(host.starts(&failed), [(Hook::RoleChange, Role::Leader)]);
}

#[test]
fn a_replaced_cluster_is_told_once_under_its_former_name_and_so_is_a_removal() {
    let mut host = Host::new(2);
    let record = host.fake.record();
    let aside = edited(&record, |cluster| {
        cluster.aside =
            Some(pgstead_types::record::Aside { to: ClusterId::from_u128(7), revision: 1, by_upgrade: false });
        cluster.spec.name = "app-kept".into();
    });
    let gone = edited(&record, |cluster| _ = cluster.members.remove(&member(2)));
    let mut told = Vec::new();
    for record in [&*record, &aside, &aside, &gone, &gone] {
        told.extend(host.orders(record).start.into_iter().map(|input| (input.cluster, input.role)));
        host.schedule.on_ended(Hook::RoleChange, member(2));
    }
    assert_eq!(told, [Role::Standby, Role::Stopped, Role::Removed].map(|role| ("app".to_string(), role)));
}

#[test]
fn a_node_with_many_members_runs_a_bounded_number_of_hooks() {
    let mut host = Host::new(2);
    let mut record = Record::clone(&host.fake.record());
    for n in 1000..1019 {
        let mut cluster = record.clusters[&APP].clone();
        let moved = MemberRecord { id: MemberId::from_u128(n), ..cluster.members.remove(&member(2)).unwrap() };
        cluster.id = ClusterId::from_u128(n);
        cluster.members.insert(moved.id, moved);
        record.clusters.insert(cluster.id, cluster);
    }
    let first = host.orders(&record).start;
    assert_eq!((first.len(), host.starts(&record).len()), (ROLE_CHANGES_MAX, 0));
    first.iter().for_each(|input| host.schedule.on_ended(Hook::RoleChange, input.member_id));
    assert_eq!(host.starts(&record).len(), 20 - ROLE_CHANGES_MAX);
}
