//! Simulates an operator who changes the number of members, moves a member or drains a node.

use crate::world::{World, member_id, member_record, node_id};
use pgstead_types::record::{ClusterChange, Command, Lifecycle, NodeService};
use pgstead_types::{MemberId, WallTime};
use std::collections::BTreeSet;

impl World {
    /// Requests `members` members and `needed` acknowledgements. New members go to the first nodes that have no data of the cluster.
    /// Success only means that the request was submitted. The record may still refuse it.
    pub fn ask_members(&mut self, members: usize, needed: Option<u8>) -> Result<(), String> {
        let Some(cluster) = self.cluster() else { return Err("there is no cluster".into()) };
        let mut spec = cluster.spec.clone();
        spec.members = u8::try_from(members).map_err(|_| "too many members")?;
        spec.sync_replicas = needed.or(spec.sync_replicas.filter(|k| usize::from(*k) < members));
        let held: BTreeSet<MemberId> = cluster.members.keys().chain(cluster.departed.keys()).copied().collect();
        let lacking = members.saturating_sub(cluster.full_members().count());
        let free = (0..self.machines.len()).filter(|n| !held.contains(&member_id(*n)));
        let free: Vec<usize> = free.take(lacking).collect();
        if free.len() < lacking {
            return Err("there are too few nodes".into());
        }
        self.members = self.members.max(free.iter().map(|n| n + 1).max().unwrap_or(0));
        let operation = self.next_operation();
        let added = free.into_iter().map(member_record).collect();
        self.count("changes of the number of members");
        match self.request(ClusterChange::ChangeMembers {
            operation,
            spec: Box::new(spec),
            added,
            consumer_password: None,
        }) {
            true => Ok(()),
            false => Err("no node is the controller now".into()),
        }
    }

    /// Requests a move of the member on machine `from` to the first machine that has no data of the cluster.
    pub fn move_member(&mut self, from: usize) -> Result<(), String> {
        let Some(cluster) = self.cluster() else { return Err("there is no cluster".into()) };
        let held: BTreeSet<MemberId> = cluster.members.keys().chain(cluster.departed.keys()).copied().collect();
        let to = (0..self.machines.len()).find(|n| !held.contains(&member_id(*n))).ok_or("there is no free node")?;
        self.members = self.members.max(to + 1);
        let operation = self.next_operation();
        self.count("moves of members");
        let change = ClusterChange::MoveMember { operation, member: member_id(from), added: member_record(to) };
        match self.request(change) {
            true => Ok(()),
            false => Err("no node is the controller now".into()),
        }
    }

    /// Drains node `n`, so that its members move to other nodes.
    pub fn drain(&mut self, n: usize) -> Result<(), String> {
        let at = WallTime(self.now.as_millis() as i64);
        self.propose(Command::SetNodeService { at, node: node_id(n), service: NodeService::Draining });
        Ok(())
    }

    /// The machines that have a member of the cluster, according to the record.
    pub fn member_machines(&self) -> Vec<usize> {
        let recorded = |n: &usize| self.cluster().is_some_and(|cluster| cluster.members.contains_key(&member_id(*n)));
        (0..self.members).filter(recorded).collect()
    }

    /// The machines without a member that still have a member's data or processes. An empty volume does not count: a restarted daemon
    /// creates one if it sees a record from before its member left, but cannot copy data into it.
    pub fn left_overs(&self) -> Vec<usize> {
        let active = self.cluster().is_some_and(|cluster| cluster.lifecycle == Lifecycle::Active);
        let members = self.member_machines();
        let holds = |n: &usize| {
            let machine = &self.machines[*n];
            let disk = &machine.disk;
            disk.data.is_some() || disk.aside.is_some() || !disk.kept.is_empty() || machine.run.is_some()
        };
        (0..self.machines.len()).filter(|n| active && !members.contains(n) && holds(n)).collect()
    }

    /// Whether machine `n` keeps a departed member's data for the operator, because that data was given up.
    pub fn is_kept_for_operator(&self, n: usize) -> bool {
        let given_up = |incarnation| self.cluster().is_some_and(|cluster| cluster.is_abandoned(incarnation));
        let departed = self.cluster().is_some_and(|cluster| cluster.departed.contains_key(&member_id(n)));
        let machine = &self.machines[n];
        let kept = !machine.disk.kept.is_empty() || machine.data().is_some_and(|data| given_up(data.incarnation));
        departed && kept && machine.run.is_none()
    }
}
