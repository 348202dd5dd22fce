//! Refuses what a cluster in microVMs cannot do. Only its guests read its data, and these operations need that data on the host.

use crate::record::refusal::{Refusal, conflict};
use crate::record::{ClusterRecord, Record};
use crate::spec::ClusterSpec;

impl ClusterSpec {
    /// `what` names the operation, as the subject of a sentence.
    pub fn check_not_in_vm(&self, what: &str) -> Result<(), Refusal> {
        match self.is_in_vm() {
            false => Ok(()),
            true => Err(conflict(format!(
                "{what} is not available with the runtime vm, which cluster {} has; use a cluster with the runtime container. \
                 A restore moves data between the two",
                self.name
            ))),
        }
    }
}

impl ClusterRecord {
    /// Checks a changed cluster against what it was before.
    pub(super) fn check_vm_change(&self, before: &ClusterSpec) -> Result<(), Refusal> {
        if self.spec.is_in_vm() != before.is_in_vm() {
            return Err(conflict(format!(
                "a microVM stores its data in another form, so cluster {} cannot change to or from the runtime vm; restore its \
                 backup into a new cluster with `pgstead cluster restore --runtime`",
                before.name
            )));
        }
        self.source().map_or(Ok(()), |_| self.spec.check_not_in_vm("following a source"))
    }
}

impl Record {
    pub(super) fn check_vm_fork(&self, cluster: &ClusterRecord) -> Result<(), Refusal> {
        let Some(forked) = &cluster.forked else { return Ok(()) };
        if forked.catch_up.is_some() {
            cluster.spec.check_not_in_vm("a fork at a later time than its snapshot")?;
        }
        let source = self.clusters.get(&forked.cluster).filter(|_| !cluster.spec.is_in_vm());
        source.map_or(Ok(()), |source| source.spec.check_not_in_vm("a fork into another runtime"))
    }
}
