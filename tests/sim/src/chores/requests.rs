//! Makes the commands for requests that chores and the operator share, with the real placement and the daemon's checks.

use crate::world::{CLUSTER, World, machine_of, member_record};
use pgstead_core::chores::ForkPurpose;
use pgstead_core::{
    Facts, Observed, Overrule, PlacementRequest, check_switchover, obstacle_to_leaving, place, successors,
};
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterRecord, Command, Duty, ExtraStep, Forked, MemberRecord, NewCluster, Record,
    TakesPlace,
};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, NodeId, SnapshotId, VolumeId, WallTime};

/// A change that applies only to this revision of the cluster.
pub fn change_of(cluster: &ClusterRecord, at: WallTime, change: ClusterChange) -> Command {
    Command::ChangeCluster { at, cluster: cluster.id, revision: cluster.revision, change }
}

/// The spec of a copy with one member.
pub fn single(of: &ClusterSpec, name: String) -> ClusterSpec {
    ClusterSpec { name, members: 1, settings: of.settings.clone(), ..ClusterSpec::named("") }
}

/// The record and the observations of a controller.
pub struct Requests<'a> {
    pub world: &'a mut World,
    pub record: &'a Record,
    pub observed: &'a Observed,
}

impl Requests<'_> {
    fn place(&self, spec: &ClusterSpec, request: PlacementRequest<'_>) -> Result<Vec<NodeId>, String> {
        let facts = Facts::seen(self.observed, &self.world.policy, self.observed.now);
        Ok(place(self.record, &facts, spec, request).nodes().map_err(|error| error.to_string())?.0)
    }

    fn new_member(&mut self, cluster: ClusterId, name: &str, node: NodeId) -> MemberRecord {
        let n = machine_of(node);
        if cluster == CLUSTER {
            self.world.members = self.world.members.max(n + 1);
            return member_record(n);
        }
        let id = self.world.others.next_id();
        let name = format!("{name}-{}", id as u64);
        MemberRecord { id: MemberId::from_u128(id), name, volume: VolumeId::from_u128(id), ..member_record(n) }
    }

    /// An extra standby takes over if it can. Otherwise a new member is copied.
    pub fn begin_move(
        &mut self,
        cluster: &ClusterRecord,
        member: MemberId,
        to: Option<NodeId>,
    ) -> Result<Command, String> {
        let (old, policy) = (cluster.members.get(&member).ok_or("there is no such member")?, self.world.policy);
        if let Some(why) = obstacle_to_leaving(cluster, old, self.observed, &policy) {
            return Err(why.to_string());
        }
        let placed = self.place(&cluster.spec, PlacementRequest::Replacement { cluster, member, to });
        let extra = successors(self.record, cluster, old, self.observed, &policy).into_iter().find(|extra| match to {
            Some(node) => extra.node == node,
            None => cluster.duty(extra.id) == Duty::Warm || placed.is_err(),
        });
        let operation = self.world.next_operation();
        let change = match extra {
            Some(extra) => ClusterChange::Extra { step: ExtraStep::TakeOver { operation, member, by: extra.id } },
            None if cluster.spec.members == 1 => return Err("the only member cannot be replaced".into()),
            None => cluster.move_entry(operation, member, self.new_member(cluster.id, &cluster.spec.name, placed?[0])),
        };
        Ok(change_of(cluster, self.observed.wall, change))
    }

    /// A switchover to the first target that passes its check.
    pub fn hand_over(&mut self, cluster: &ClusterRecord, targets: &[MemberId]) -> Result<Command, String> {
        let check = |to: &MemberId| check_switchover(cluster, self.observed, &self.world.policy, Some(*to));
        let to =
            *targets.iter().find(|to| check(to).is_clear(Overrule::Nothing)).ok_or("no other member can lead now")?;
        let change = ClusterChange::RequestSwitchover { operation: self.world.next_operation(), to };
        Ok(change_of(cluster, self.observed.wall, change))
    }

    pub fn add_extra(
        &mut self,
        cluster: &ClusterRecord,
        early_for: Option<MemberId>,
        to: Option<NodeId>,
    ) -> Result<Command, String> {
        let request = match early_for {
            Some(member) => PlacementRequest::EarlyCopy { cluster, member },
            None => PlacementRequest::Extra { cluster },
        };
        let node = match to {
            Some(to) => to,
            None => self.place(&cluster.spec, request)?[0],
        };
        let step = ExtraStep::Add { added: self.new_member(cluster.id, &cluster.spec.name, node), early_for };
        Ok(change_of(cluster, self.observed.wall, ClusterChange::Extra { step }))
    }

    pub fn delete(&mut self, cluster: &ClusterRecord) -> Command {
        change_of(cluster, self.observed.wall, ClusterChange::RequestDelete { operation: self.world.next_operation() })
    }

    pub fn abandon_rollback(&self, taker: &ClusterRecord, why: &str) -> Option<Command> {
        let change = self.record.rollback_abandonment(taker, taker.takes_place.as_ref()?.operation, why.into());
        Some(change_of(taker, self.observed.wall, change))
    }

    pub fn free_name(&self, of: &ClusterRecord, suffix: &str) -> Result<String, String> {
        self.record.free_name(&of.spec.name, suffix).map_err(|refusal| refusal.to_string())
    }

    /// Places a new cluster that gets its data from `of`.
    pub fn new_cluster(
        &mut self,
        of: &ClusterRecord,
        spec: ClusterSpec,
        request: PlacementRequest<'_>,
    ) -> Result<Box<NewCluster>, String> {
        let nodes = self.place(&spec, request)?;
        let id = self.world.others.next_id();
        let (port, id) = (6000 + 3 * (id as u16 % 330 + 1), ClusterId::from_u128(id));
        Ok(Box::new(NewCluster {
            id,
            operation: self.world.next_operation(),
            members: nodes.into_iter().map(|node| self.new_member(id, &spec.name, node)).collect(),
            spec,
            postgres_major: of.postgres_major,
            ports: ClusterPorts { postgres: port, read_write: port + 1, read_only: port + 2 },
            secrets: of.secrets.clone(),
        }))
    }

    /// Takes a snapshot of a member of the simulated cluster, and places its fork.
    fn fork(
        &mut self,
        of: &ClusterRecord,
        member: Option<MemberId>,
        spec: ClusterSpec,
    ) -> Result<(Box<NewCluster>, Forked), String> {
        let member = member.and_then(|member| of.members.get(&member)).ok_or("it has no leader")?;
        let data = self.world.machines[machine_of(member.node)].data().ok_or("the member has no data")?;
        let (wal, beside) = (data.wal.first(data.flushed), &of.members.values().map(|member| member.node).collect());
        let request =
            PlacementRequest::Fork { of: of.id, first: member.node, major: of.postgres_major, beside, is_repair: true };
        let cluster = self.new_cluster(of, spec, request)?;
        let first = cluster.members[0].id;
        self.world.others.keep_snapshot(first, wal);
        let forked = Forked {
            cluster: of.id,
            name: of.spec.name.clone(),
            member: member.id,
            snapshot: SnapshotId::from_u128(first.as_uuid().as_u128()),
            taken: self.observed.wall,
            first,
            keeps_passwords: true,
            renumbered: false,
            seeds: Default::default(),
            begins_on: None,
            catch_up: None,
            verifiers: None,
        };
        Ok((cluster, forked))
    }

    pub fn fork_for(
        &mut self,
        of: &ClusterRecord,
        member: MemberId,
        name: String,
        purpose: ForkPurpose,
    ) -> Result<Command, String> {
        let spec = match purpose {
            ForkPurpose::MajorUpgrade { members, .. } => ClusterSpec { name, members, ..of.spec.clone() },
            ForkPurpose::MinorRehearsal { .. } | ForkPurpose::MajorRehearsal { .. } => single(&of.spec, name),
        };
        let (at, (mut cluster, forked)) = (self.observed.wall, self.fork(of, Some(member), spec)?);
        Ok(match purpose {
            ForkPurpose::MinorRehearsal { id } => {
                cluster.id = id;
                Command::ForkCluster { at, cluster, forked }
            }
            ForkPurpose::MajorRehearsal { operation } | ForkPurpose::MajorUpgrade { operation, .. } => {
                Command::ForkForUpgrade { at, operation, cluster, forked }
            }
        })
    }

    pub fn begin_rollback(&mut self, of: &ClusterRecord) -> Result<Command, String> {
        let spec = ClusterSpec { name: self.free_name(of, "rollback")?, ..of.spec.clone() };
        let (cluster, forked) = self.fork(of, of.leadership.leader(), spec)?;
        let (operation, kept_as) = (self.world.next_operation(), self.free_name(of, "kept")?);
        let takes_place = TakesPlace { operation, of: of.id, kept_as };
        Ok(Command::RollBackCluster { at: self.observed.wall, cluster, forked, takes_place })
    }
}

impl World {
    /// Lets the newest controller make a command from its record and its observations, and proposes it for the operator.
    pub(crate) fn ask_controller(
        &mut self,
        make: impl FnOnce(&mut Requests<'_>, &ClusterRecord) -> Result<Command, String>,
    ) -> Result<(), String> {
        let n = self.newest_controller().ok_or("no node is the controller now")?;
        let (record, observed) = (self.raft.record(n), self.view(n).ok_or("no node is the controller now")?);
        let cluster = record.clusters.get(&CLUSTER).ok_or("there is no cluster")?;
        let command = make(&mut Requests { world: self, record: &record, observed: &observed }, cluster)?;
        self.propose_as_operator(n, command);
        Ok(())
    }
}
