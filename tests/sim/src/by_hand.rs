//! An operator's work on one member or one host: the requests, the reboot of a host that may go, and the deletion of a volume for a rebuild.

use crate::chores::requests::{Requests, change_of};
use crate::daemon::Part;
use crate::faults::Fault;
use crate::machine::Work;
use crate::world::{CLUSTER, Event, World, machine_of, member_id};
use pgstead_core::{Hosts, check_by_hand};
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, MaintenanceStep, MemberAction};
use pgstead_types::spec::set_host_rule;
use pgstead_types::{MemberId, NodeId};

impl Requests<'_> {
    pub fn by_hand(
        &mut self,
        cluster: &ClusterRecord,
        member: MemberId,
        action: MemberAction,
    ) -> Result<Command, String> {
        match check_by_hand(cluster, self.observed, &self.world.policy, member, action).refused {
            Some(why) => Err(why),
            None => {
                let change = cluster.by_hand(self.world.next_operation(), member, action);
                Ok(change_of(cluster, self.observed.wall, change))
            }
        }
    }

    /// Each rule has the form of `--host-rule`.
    pub fn set_host_rules(&mut self, cluster: &ClusterRecord, rules: &[&str]) -> Result<Command, String> {
        let mut spec = Box::new(cluster.spec.clone());
        rules.iter().try_for_each(|rule| set_host_rule(&mut spec.hosts, rule))?;
        let change = ClusterChange::ChangeSettings {
            operation: self.world.next_operation(),
            spec,
            added: None,
            consumer_password: None,
            restart: None,
            passwords: Default::default(),
        };
        Ok(change_of(cluster, self.observed.wall, change))
    }

    pub fn maintenance(&self, node: NodeId, step: MaintenanceStep) -> Command {
        Command::Maintenance { at: self.observed.wall, node, step }
    }

    pub fn hosts(&self) -> Hosts<'_> {
        Hosts { record: self.record, observed: self.observed, policy: &self.world.policy }
    }

    /// The switchover of one leader on a host that is to go.
    pub fn hand_over_from(&mut self, node: NodeId) -> Option<Command> {
        let due = self.hosts().hand_overs(node);
        let record = self.record;
        due.into_iter().find_map(|(id, to)| self.hand_over(record.clusters.get(&id)?, &[to]).ok())
    }
}

impl World {
    /// The host may stay away for longer than `replace_after`.
    pub(crate) fn reboot(&mut self, node: NodeId) {
        let (node, away) = (machine_of(node), self.rng.ms(1000, 20_000));
        self.inflict(Fault::KillNode { node, closes_connections: true });
        self.after(away, Event::Fault(Fault::StartNode(node)));
        self.count("reboots");
    }

    /// Like the daemon, it deletes a present member's volume only after the leader has accepted a login. A fault may come between the two.
    pub(crate) fn remove_volume(&mut self, n: usize, work: &Work) -> Part {
        if work.rebuilds && work.step == 0 {
            return match self.may_rebuild(n) {
                true => Part::Next(self.rng.ms(1, 50)),
                false => Part::Failed("the leader does not accept the member".into()),
            };
        }
        self.machines[n].remove_volume();
        let disk = &mut self.machines[n].disk;
        (disk.data, disk.aside) = (None, None);
        disk.kept.clear();
        if work.rebuilds {
            self.count("volumes deleted for a rebuild");
            let checked = crate::invariants::check_copies(self);
            self.checks.note(checked);
        } else {
            disk.notes = Default::default();
        }
        Part::Done
    }

    fn may_rebuild(&self, n: usize) -> bool {
        let (record, session) = (self.record_of(n), self.session(n).unwrap_or_default());
        let released = record.clusters.get(&CLUSTER).filter(|it| it.may_delete_volume(member_id(n), session));
        released.is_some_and(|cluster| {
            let Some((leader, member)) = cluster.leader().zip(cluster.members.get(&member_id(n))) else { return false };
            let at = machine_of(leader.node);
            let answers = self.reaches(n, at) && self.reaches(at, n) && !self.machines[at].frozen;
            let run = self.machines[at].run.as_ref().filter(|run| answers && run.postmaster && !run.hung);
            run.is_some_and(|run| run.serving == Some(cluster.epoch) && run.admitted.contains(&member.current()))
        })
    }
}
