//! Copies and follows in a cluster that has a head: the head takes its source's data, and the other members take the head's.

use super::execute::{ExecuteError, Executor};
use crate::member::instance_config::source_login;
use pgstead_replication::InstanceError;
use pgstead_types::record::Source;
use pgstead_types::report::Upstream;
use pgstead_types::report::following::SourceProblem;

impl Executor<'_> {
    pub(super) async fn follow_without_leader(&self, of: Upstream) -> Result<(), ExecuteError> {
        if of.leader != self.member {
            return Ok(self.instance.on_host()?.follow_head(&self.source(of)?).await?);
        }
        let login = source_login(self.context, self.cluster, self.record()?)?;
        Ok(self.instance.on_host()?.follow_source(of, login.as_ref()).await?)
    }

    pub(super) async fn copy_source(&self) -> Result<(), ExecuteError> {
        if self.take_announced_directory().await? {
            return Ok(());
        }
        if let Some(Source::Repository(source)) = self.cluster.source() {
            return self.copy_from_repository(source).await.map_err(ExecuteError::Repository);
        }
        let refusal = |why: String| ExecuteError::Instance(InstanceError::Source { why });
        let login = source_login(self.context, self.cluster, self.record()?)?;
        let login = login.ok_or_else(|| refusal("the source has no server to copy from now".to_string()))?;
        // The old data stays in place until the right source has answered.
        let expected = &self.cluster.system_identifier;
        let system_identifier = self.instance.on_host()?.ask_source(&login, expected.clone()).await?.system_identifier;
        if expected.as_ref().is_some_and(|expected| *expected != system_identifier) {
            return Err(refusal(SourceProblem::OtherSystem { system_identifier }.to_string()));
        }
        self.set_old_data_aside().await?;
        let is_import =
            self.context.consensus.record().imports.get(&self.cluster.id).is_some_and(|import| !import.promoted);
        self.instance
            .on_host()?
            .copy_from_source(&login, is_import, &|percent| self.reports.progress(self.member, percent))
            .await?;
        Ok(())
    }
}
