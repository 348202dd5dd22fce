//! Simulates a rollback to a snapshot. The replacement cluster exists only in the record, and counts as complete at once.
//! From the exchange until the replacement is deleted, the old cluster must acknowledge no commit.

use crate::world::{CLUSTER, World, member_id, node_id};
use pgstead_core::{Observed, Policy, check_accepts_no_clients};
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterRecord, Command, Forked, Lifecycle, MemberRecord, NewCluster, Record,
    TakesPlace,
};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, SnapshotId, Tick, VolumeId, WallTime};

const REPLACEMENT: ClusterId = ClusterId::from_u128(0xc2);

/// Whether a rollback has replaced the simulated cluster.
pub fn is_taken(record: &Record) -> bool {
    let replacement =
        record.clusters.get(&REPLACEMENT).filter(|replacement| replacement.lifecycle == Lifecycle::Active);
    let aside = record.clusters.get(&CLUSTER).is_some_and(|cluster| cluster.aside.is_some());
    aside && replacement.is_some_and(|replacement| replacement.takes_place.is_none())
}

/// The next command of a rollback, in the order of `pgstead_core::decide_rollback`.
pub fn next(record: &Record, observed: &Observed, policy: &Policy, now: Tick) -> Option<Command> {
    let replacement = record.clusters.get(&REPLACEMENT)?;
    replacement.takes_place.as_ref()?;
    let of = record.clusters.get(&CLUSTER)?;
    let at = WallTime(now.as_millis() as i64);
    match of.aside {
        None => {
            let change = ClusterChange::SetAside { to: REPLACEMENT };
            Some(Command::ChangeCluster { at, cluster: CLUSTER, revision: of.revision, change })
        }
        Some(aside) => {
            check_accepts_no_clients(of, aside, observed, policy).ok()?;
            Some(Command::TakePlace {
                at,
                cluster: REPLACEMENT,
                revision: replacement.revision,
                of_revision: of.revision,
            })
        }
    }
}

impl World {
    /// Starts a rollback. A run has at most one, because the replacement cluster never leaves the record.
    pub fn roll_back(&mut self) {
        let Some(cluster) = self.cluster().filter(|_| !self.record.clusters.contains_key(&REPLACEMENT)) else { return };
        let (cluster, forked, operation) = (replacement(cluster), forked(cluster), self.next_operation());
        let takes_place = TakesPlace { operation, of: CLUSTER, kept_as: "app-kept".into() };
        let at = WallTime(self.now.as_millis() as i64);
        self.rolled_back = true;
        self.say("> the cluster is to go back to a snapshot");
        self.propose(Command::RollBackCluster { at, cluster: Box::new(cluster), forked, takes_place });
    }

    /// Requests the deletion of the replacement cluster. Returns false if its deletion is already recorded, or it does not exist.
    pub fn undo_rollback(&mut self) -> bool {
        let replacement =
            self.record.clusters.get(&REPLACEMENT).filter(|replacement| replacement.lifecycle == Lifecycle::Active);
        let Some(revision) = replacement.map(|replacement| replacement.revision) else { return false };
        let (operation, at) = (self.next_operation(), WallTime(self.now.as_millis() as i64));
        let change = ClusterChange::RequestDelete { operation };
        self.say("> what takes the cluster's place is deleted");
        self.propose(Command::ChangeCluster { at, cluster: REPLACEMENT, revision, change });
        true
    }
}

fn replacement(of: &ClusterRecord) -> NewCluster {
    let member = MemberRecord {
        id: MemberId::from_u128(0xd0),
        name: "app-rollback-1".into(),
        node: node_id(0),
        volume: VolumeId::from_u128(0xd0),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    };
    let ports = ClusterPorts { postgres: 6003, read_write: 6004, read_only: 6005 };
    NewCluster {
        id: REPLACEMENT,
        operation: pgstead_types::OperationId::from_u128(0xd0),
        spec: ClusterSpec { members: 1, ..ClusterSpec::named("app-rollback") },
        postgres_major: of.postgres_major,
        ports,
        secrets: of.secrets.clone(),
        members: vec![member],
    }
}

fn forked(of: &ClusterRecord) -> Forked {
    Forked {
        cluster: CLUSTER,
        name: of.spec.name.clone(),
        member: member_id(0),
        snapshot: SnapshotId::from_u128(1),
        taken: WallTime(0),
        first: MemberId::from_u128(0xd0),
        keeps_passwords: true,
        renumbered: false,
        seeds: Default::default(),
        begins_on: None,
        catch_up: None,
        verifiers: None,
    }
}
