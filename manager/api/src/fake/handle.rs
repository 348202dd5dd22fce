//! Makes a fake node, and lets a test change its record and its state.

use super::sample::{APP, node, observations, record};
use super::{Fake, State};
use crate::backend::{Accepted, Backend, Rejected};
use pgstead_types::record::{ClusterChange, Command, Refusal};
use pgstead_types::{ClusterId, OperationId, WallTime};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

impl Fake {
    /// Storage copies the data first.
    pub(super) async fn copies(&self, id: Option<String>) -> Result<(), Rejected> {
        let late = {
            let mut state = self.state();
            state.asked_by.extend(id);
            state.late.pop()
        };
        let Some(late) = late else { return Ok(()) };
        tokio::time::sleep(late).await;
        Err(Rejected::Unknown { why: "no answer came in time".into() })
    }

    /// A node that has just joined and has an empty record.
    pub fn blank(me: u128) -> Arc<Self> {
        let fake = Self::new(me);
        *fake.record.lock().expect("no test panics while it holds the record") = Arc::default();
        fake
    }

    /// Node `me` of three, with the record of `record()`; node 1 is the controller.
    pub fn new(me: u128) -> Arc<Self> {
        let fake = Self {
            me: node(me),
            record: Mutex::new(Arc::new(record())),
            revision: watch::Sender::new(0),
            state: Mutex::default(),
        };
        {
            let mut state = fake.state();
            state.controller = Some(node(1));
            state.raft.voters = (1..=3).map(node).collect();
            state.observed = (me == 1).then(|| observations(&fake.record()));
        }
        Arc::new(fake)
    }
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds the state")
    }
    pub fn apply(&self, command: &Command) -> Result<(), Refusal> {
        let mut held = self.record.lock().expect("no test panics while it holds the record");
        let mut record = (**held).clone();
        let applied = record.apply(&crate::audit::context::attributed(command.clone(), &held))?;
        *held = Arc::new(record);
        self.revision.send_replace(applied.revision);
        Ok(())
    }
    pub fn change(&self, change: ClusterChange) -> Result<(), Refusal> {
        let revision = self.record().clusters[&APP].revision;
        self.apply(&Command::ChangeCluster { at: WallTime(0), cluster: APP, revision, change })
    }
    pub(super) fn first_standby(&self, cluster: ClusterId) -> Option<pgstead_types::MemberId> {
        let record = self.record();
        let held = &record.clusters[&cluster];
        held.members.keys().copied().find(|id| Some(*id) != held.leadership.leader())
    }
    pub(super) fn operation(
        &self,
        cluster: ClusterId,
        revision: Option<u64>,
        change: impl FnOnce(OperationId) -> ClusterChange,
    ) -> Result<Accepted, Rejected> {
        let record = self.record();
        let operation = OperationId::from_u128(1000 + record.operations.len() as u128);
        let revision = revision.unwrap_or(record.clusters[&cluster].revision);
        let change = change(operation);
        self.apply(&Command::ChangeCluster { at: WallTime(0), cluster, revision, change })?;
        Ok(Accepted { operation, cluster })
    }
}
