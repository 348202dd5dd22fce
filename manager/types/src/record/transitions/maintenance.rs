//! Records that a host is in maintenance or shuts down, and marks its members in their clusters.

use crate::codes::EventKind;
use crate::ids::NodeId;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::by_hand::ByHandStep;
use crate::record::state::maintenance::{MaintenanceLock, MaintenanceStep};
use crate::record::{ClusterChange, NodeService, Record};
use crate::time::WallTime;

impl Record {
    /// A step that has been taken already changes nothing.
    pub(super) fn change_maintenance(
        &mut self,
        at: WallTime,
        node: NodeId,
        step: MaintenanceStep,
    ) -> Result<(), Refusal> {
        self.all_or_nothing(|record| {
            if let Some((kind, message)) = record.take_maintenance_step(at, node, step)? {
                record.note(at, kind, message, None, Some(node));
            }
            let away = record.maintenance.is_away(node);
            let outdated = record.clusters_on(node).filter(|(cluster, member)| cluster.is_away(member.id) != away);
            for (id, revision, member) in Vec::from_iter(outdated.map(|(of, member)| (of.id, of.revision, member.id))) {
                record.change_cluster(
                    at,
                    id,
                    revision,
                    &ClusterChange::ByHand { member, step: ByHandStep::SetAway { away } },
                )?;
            }
            Ok(())
        })
    }

    fn take_maintenance_step(
        &mut self,
        at: WallTime,
        node: NodeId,
        step: MaintenanceStep,
    ) -> Result<Option<(EventKind, String)>, Refusal> {
        let held = self.nodes.get(&node).ok_or_else(|| not_found("node", node))?;
        let (name, service, own) = (held.name.clone(), held.service, self.maintenance.lock_of(node));
        Ok(match (step, own) {
            (MaintenanceStep::Begin, Some(lock)) => {
                self.maintenance.lock = Some(MaintenanceLock { returning: false, ..lock });
                lock.returning.then(|| (EventKind::MaintenanceBegan, format!("the maintenance of node {name} goes on")))
            }
            (MaintenanceStep::Begin, None) => {
                self.check_not_locked_out(node)?;
                if let Some(other) = self.maintenance.lock.and_then(|lock| self.nodes.get(&lock.node)) {
                    return Err(conflict(format!(
                        "{0} is in maintenance, and only one host may be; end that with `pgstead node maintain {0} --done`, or give \
                         it up with `pgstead node maintain {0} --cancel`",
                        other.name
                    )));
                }
                self.maintenance.lock =
                    Some(MaintenanceLock { node, since: at, returning: false, cordoned: service.is_open() });
                self.set_service_if(node, NodeService::Open, NodeService::Cordoned);
                Some((EventKind::MaintenanceBegan, format!("node {name} is in maintenance; its leaders hand over")))
            }
            (MaintenanceStep::Return, Some(lock)) => {
                self.maintenance.lock = Some(MaintenanceLock { returning: true, ..lock });
                (!lock.returning).then(|| {
                    (EventKind::MaintenanceDone, format!("the work on node {name} is done; its members return"))
                })
            }
            (MaintenanceStep::End, Some(lock)) if !lock.returning => {
                return Err(conflict("its maintenance has begun again"));
            }
            (MaintenanceStep::End | MaintenanceStep::Cancel, Some(lock)) => {
                self.maintenance.lock = None;
                if lock.cordoned {
                    self.set_service_if(node, NodeService::Cordoned, NodeService::Open);
                }
                let end =
                    if step == MaintenanceStep::End { "is over, and its members are healthy" } else { "was cancelled" };
                Some((EventKind::MaintenanceEnded, format!("the maintenance of node {name} {end}")))
            }
            (MaintenanceStep::Return | MaintenanceStep::End | MaintenanceStep::Cancel, None) => None,
            (MaintenanceStep::ShutDown { session }, _) => {
                let is_new = self.maintenance.shutdowns.insert(node, session) != Some(session);
                is_new.then(|| (EventKind::NodeShutsDown, format!("node {name} shuts down; its leaders hand over")))
            }
            (MaintenanceStep::Started, _) => {
                self.maintenance.shutdowns.remove(&node);
                None
            }
        })
    }

    fn set_service_if(&mut self, node: NodeId, from: NodeService, to: NodeService) {
        if let Some(held) = self.nodes.get_mut(&node).filter(|held| held.service == from) {
            held.service = to;
        }
    }

    /// The members of an open node would be replaced while their host is being worked on.
    pub(super) fn check_may_uncordon(&self, node: NodeId) -> Result<(), Refusal> {
        match self.maintenance.lock_of(node).and(self.nodes.get(&node)) {
            Some(held) => Err(conflict(format!(
                "{0} is in maintenance; `pgstead node maintain {0} --done` ends that, and `--cancel` gives it up",
                held.name
            ))),
            None => Ok(()),
        }
    }

    /// A node that has left the record holds no lock.
    pub(super) fn forget_maintenance_of_removed(&mut self) {
        let (nodes, maintenance) = (&self.nodes, &mut self.maintenance);
        maintenance.lock.take_if(|lock| !nodes.contains_key(&lock.node));
        maintenance.shutdowns.retain(|node, _| nodes.contains_key(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::{APP, confirmed, member, node};
    use crate::record::{Command, OPERATOR};
    use MaintenanceStep::*;

    fn step(record: &mut Record, number: u128, step: MaintenanceStep) -> Result<(), String> {
        let command = Command::Maintenance { at: WallTime(9), node: node(number).id, step };
        record.apply(&command).map(drop).map_err(|refusal| refusal.to_string())
    }

    fn state(record: &Record) -> (NodeService, bool) {
        (record.nodes[&node(2).id].service, record.clusters[&APP].is_away(member(2)))
    }

    #[test]
    fn one_host_holds_the_lock_until_it_is_healthy_again() {
        assert!(step(&mut confirmed(), 2, Begin).is_err(), "older voters do not know it");
        let mut record = Record { form: OPERATOR, ..confirmed() };
        [Begin, Begin].into_iter().for_each(|one| step(&mut record, 2, one).unwrap());
        assert_eq!(state(&record), (NodeService::Cordoned, true));
        let uncordon = Command::SetNodeService { at: WallTime(9), node: node(2).id, service: NodeService::Open };
        assert!(record.apply(&uncordon).is_err() && step(&mut record, 2, End).is_err());
        step(&mut record, 2, Return).unwrap();
        assert_eq!(state(&record), (NodeService::Cordoned, false));
        assert!(step(&mut record, 3, Begin).unwrap_err().contains("--done"));
        step(&mut record, 2, End).unwrap();
        assert_eq!(state(&record), (NodeService::Open, false));
        step(&mut record, 3, Begin).unwrap();
    }

    #[test]
    fn a_shutdown_needs_no_lock_and_a_removed_node_holds_none() {
        let mut record = Record { form: OPERATOR, ..confirmed() };
        record.nodes.insert(node(4).id, node(4));
        step(&mut record, 4, Begin).unwrap();
        step(&mut record, 2, ShutDown { session: 1 }).unwrap();
        assert_eq!(state(&record), (NodeService::Open, true));
        step(&mut record, 2, Started).unwrap();
        record.apply(&Command::RemoveNode { at: WallTime(9), node: node(4).id }).unwrap();
        assert!(record.maintenance.is_unused() && !state(&record).1);
    }

    #[test]
    fn an_earlier_cordon_outlasts_the_maintenance() {
        let mut record = Record { form: OPERATOR, ..confirmed() };
        record
            .apply(&Command::SetNodeService { at: WallTime(9), node: node(2).id, service: NodeService::Cordoned })
            .unwrap();
        [Begin, Cancel].into_iter().for_each(|one| step(&mut record, 2, one).unwrap());
        assert_eq!(state(&record), (NodeService::Cordoned, false));
    }
}
