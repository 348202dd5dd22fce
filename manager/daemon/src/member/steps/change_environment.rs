//! Gives a stopped member the runtime and image of the record, and goes back if its Postgres does not start with them.

use super::execute::{ExecuteError, Executor};
use crate::error_chain::chain;
use crate::member::surroundings;
use crate::member_state::durable_notes::{FilesOwner, RefusedEnvironment};
use pgstead_replication::InstanceError;
use pgstead_replication::instance::{StartAs, extract_error_text};

impl Executor<'_> {
    /// Runs before each step that starts Postgres or fills its data directory. A member with data never waits for a new image: it keeps
    /// the one that it has.
    pub(super) async fn ensure_environment(&mut self) -> Result<(), ExecuteError> {
        let (context, cluster, config) = (self.context, self.cluster, self.instance.config());
        if cluster.user.is_none() {
            return Ok(());
        }
        let mut current = surroundings::calc_current(context, cluster, self.notes.get(), config.major)?;
        let wanted =
            surroundings::noted_of(context, &surroundings::calc_wanted(cluster, self.notes.get(), config.major))?;
        if wanted != current && surroundings::check_present(context, wanted.image.as_ref()).is_ok() {
            match self.instance.leave_surroundings().await {
                Err(InstanceError::StillRunning) => return Ok(()),
                left => left?,
            }
            let config = surroundings::surround(context, cluster, &wanted, (*config).clone())?;
            let is_other_user = config.run_as != self.instance.config().run_as;
            self.note(|noted| {
                noted.environment = Some(wanted.clone());
                noted.owner = if is_other_user { Some(FilesOwner::Mixed) } else { noted.owner };
            })?;
            self.instance.set_config(config);
            tracing::info!(cluster = %cluster.spec.name, member = %self.member, to = %wanted.named(), "changes its runtime or image");
            current = wanted;
        }
        surroundings::check_present(context, current.image.as_ref())?;
        surroundings::ensure_owner(context, self.instance, cluster, self.notes).await?;
        if self.instance.config().container.is_some() {
            context.egress.ensure().await?;
        }
        Ok(())
    }

    /// Starts Postgres. If it fails in an environment that is not proven yet, it starts in the previous one, and the controller is told.
    pub(super) async fn start_or_go_back(&mut self, start: StartAs, restarts: u32) -> Result<(), ExecuteError> {
        let Err(error) = self.start_in_environment(start, restarts).await else { return Ok(()) };
        let (noted, previous) = (self.notes.get(), self.cluster.previous_environment());
        let is_new = noted.environment.as_ref().zip(previous).is_some_and(|(held, previous)| held.named() != *previous);
        let Some(unproven) = self.cluster.unproven.as_ref().filter(|_| is_new) else { return Err(error) };
        let why = match &error {
            ExecuteError::Instance(InstanceError::EndedAtStart { log }) => {
                // The tail of the server log may include LOG lines from the previous postmaster's reloads. Only the errors are kept.
                extract_error_text(&Vec::from_iter(log.lines().filter(|line| !line.contains("LOG:"))).join("\n"))
            }
            other => pgstead_types::text::shortened(&chain(other)),
        };
        tracing::warn!(cluster = %self.cluster.spec.name, member = %self.member, %why, "does not start with the new runtime or image; goes back");
        self.note(|noted| noted.refused_environment = Some(RefusedEnvironment { revision: unproven.revision, why }))?;
        self.instance.fence().await?;
        self.start_in_environment(start, restarts).await
    }

    async fn start_in_environment(&mut self, start: StartAs, restarts: u32) -> Result<(), ExecuteError> {
        self.ensure_environment().await?;
        self.start(start, restarts).await
    }
}
