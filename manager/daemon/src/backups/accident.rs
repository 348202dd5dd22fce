//! Reads an accident from the temporary copy of its undo. It runs on the copy's node.

use super::detached_threads::stoppable;
use pgstead_backups::{Repository, Shortcut, read_steps};
use pgstead_replication::AnyInstance;
use pgstead_types::backups::{Accident, AccidentStep, NeededTables};
use pgstead_types::record::{RepositoryRecord, Restored};
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Steps {
    accident: Accident,
    database: String,
    steps: Vec<AccidentStep>,
    written_beside: Vec<String>,
}

impl Steps {
    /// `None` unless the copy is for the undo of an accident.
    pub async fn find(from: &Restored, repository: &RepositoryRecord) -> anyhow::Result<Option<Self>> {
        let Some((accident, recovers)) = from.accident().zip(from.recovers.as_ref()) else { return Ok(None) };
        let (&Restored { cluster, backup, stop, .. }, repository) = (from, repository.clone());
        let progress = Arc::default();
        let steps = stoppable(&progress, move |progress| {
            read_steps(&Repository::open(&repository)?.archive(cluster), backup, accident, stop.lsn, progress)
        });
        let (steps, written_beside) = steps.await?;
        Ok(Some(Self { accident, database: recovers.wanted.database.clone(), steps, written_beside }))
    }

    /// The files that the accident has created are whole in the WAL.
    pub fn needed_tables(&self) -> NeededTables {
        let numbers =
            self.steps.iter().flat_map(|step| step.replaced.iter().chain(step.tuples.keys())).copied().collect();
        let (database, at) = (Some(self.database.clone()), Some(self.accident.first.0.lsn));
        NeededTables { database, numbers, at, ..NeededTables::default() }
    }

    /// Returns false if the copy lacks a file that the accident has changed.
    pub async fn read(
        &self,
        instance: &AnyInstance,
        from: &Restored,
        say: &(dyn Fn(String) + Send + Sync),
    ) -> anyhow::Result<bool> {
        let absent = match Shortcut::find(&instance.config().data_dir)? {
            Some(Shortcut::Partial { left_out }) => left_out,
            _ => BTreeSet::new(),
        };
        say(format!("replaying {} of WAL", from.wal));
        let progress = |percent: u8| say(format!("reading what the accident has changed: {percent} %"));
        let (named, steps) = ((self.database.as_str(), self.accident.xid), (self.steps.as_slice(), from.stop.timeline));
        Ok(instance.on_host()?.read_accident(named, steps, self.written_beside.clone(), &absent, &progress).await?)
    }
}
