//! Executes a member's steps of a major upgrade. Their results go into the member's notes, and from there into its reports.

use super::execute::{ExecuteError, Executor};
use crate::error_chain::chain;
use crate::member::instance_config::SetupError;
use crate::member::surroundings;
use anyhow::Context;
use pgstead_replication::instance::{self as postgres, ChangedCollations, NewVersion, UpgradeError};
use pgstead_types::ClusterId;
use pgstead_types::report::CleanStop;
use pgstead_types::upgrades::{Conversion, ConversionSeen, Converted, ConvertedData, Survey, UpgradeStage};
use pgstead_types::{Bytes, Lsn, Position};
use std::time::Duration;

/// How long the old leader waits for the consumers of its logical slots. The controller allows 10 s for this and the stop.
const CONSUMERS_WAIT: Duration = Duration::from_secs(7);

impl<'a> Executor<'a> {
    fn conversion(&self) -> Result<(&'a Conversion, NewVersion), SetupError> {
        let conversion =
            self.cluster.conversion.as_deref().ok_or_else(|| SetupError::Unknown("upgrade".to_string()))?;
        let image = conversion.images.as_ref().map(|(_, to)| to);
        Ok((conversion, surroundings::version_of(self.context, image, conversion.to_major)?))
    }

    /// The programs of the cluster `of`, which an upgrade separates from this member.
    pub(super) fn version_across_upgrade(&self, of: ClusterId, major: u16) -> anyhow::Result<NewVersion> {
        if self.cluster.spec.image.is_none() {
            let missing = || format!("the backup is from before an upgrade; install Postgres {major} on this host too");
            return self.context.runtimes.version(None, major).with_context(missing);
        }
        let record = self.context.consensus.record();
        let own = record.clusters.get(&of).and_then(|kept| record.image_of(&kept.spec));
        let newest = || record.images.values().filter(|image| image.major == major).max_by_key(|image| image.added_at);
        let image = own.or_else(newest);
        let image =
            image.with_context(|| format!("the backup is from before an upgrade; add an image of Postgres {major}"))?;
        Ok(surroundings::version_of(self.context, Some(&image.name), major)?)
    }

    fn note_conversion(&mut self, change: impl FnOnce(&mut ConversionSeen)) -> Result<(), ExecuteError> {
        self.note(|noted| change(noted.conversion.get_or_insert_default()))
    }

    pub(super) async fn prepare_upgrade(&mut self) -> Result<(), ExecuteError> {
        let (conversion, new) = self.conversion()?;
        let collations = if conversion.reindex { ChangedCollations::Reindex } else { ChangedCollations::Refuse };
        match self.instance.on_host()?.prepare_upgrade(&new, collations).await {
            Ok(postgres::UpgradeSurvey { tables, unlogged, to_do, reindex }) => {
                self.note_conversion(|seen| seen.survey = Some(Survey { tables, unlogged, reindexed: reindex, to_do }))
            }
            Err(UpgradeError::Obstacles(obstacles)) => self.note_conversion(|seen| seen.obstacles = obstacles),
            Err(error) => Err(error.into()),
        }
    }

    /// A failed conversion is not repeated, because `pg_upgrade` has changed this copy of the data.
    pub(super) async fn convert(&mut self) -> Result<(), ExecuteError> {
        let (conversion, new) = self.conversion()?;
        let seal = conversion.seal.map(|seal| CleanStop { timeline: seal.timeline, checkpoint: seal.lsn });
        let converting = async {
            let old_wal_end = match conversion.is_online {
                // The position of an earlier conversion was lost with its daemon.
                true if self.instance.config().major == new.major => return Err(UpgradeError::Interrupted),
                true => Some(self.instance.on_host()?.stop_following().await?),
                false => None,
            };
            Ok(done(self.instance.on_host()?.convert(&new, seal, &conversion.slots).await?, old_wal_end))
        };
        let result = converting.await;
        self.note_conversion(|seen| match result {
            Ok(converted) => seen.data = converted,
            Err(UpgradeError::Obstacles(obstacles)) => seen.obstacles = obstacles,
            Err(error) => {
                tracing::warn!(cluster = %self.cluster.spec.name, error = chain(&error), "the conversion has failed");
                seen.data = ConvertedData::Unusable { why: chain(&error) };
            }
        })
    }

    pub(super) async fn take_delta(&mut self) -> Result<(), ExecuteError> {
        let (conversion, new) = self.conversion()?;
        let Some(converted) = &conversion.converted else { return Ok(()) };
        let applied = async {
            if conversion.is_online {
                let why = "the standbys of an online upgrade have not stopped with the head".to_string();
                return Err(UpgradeError::BadDelta { why }.into());
            }
            self.fetch_delta(conversion.head, converted.delta_bytes).await.map_err(ExecuteError::Delta)?;
            Ok(self
                .instance
                .on_host()?
                .apply_delta(&new, &self.instance.config().delta_path(), &converted.delta_sha256)
                .await?)
        };
        let why = match applied.await {
            Ok(converted) => return self.note_conversion(|seen| seen.data = done(converted, None)),
            // The delta is worth another attempt until there is a leader to copy from.
            Err(error @ ExecuteError::Delta(_)) if conversion.stage < UpgradeStage::Opening => return Err(error),
            Err(error) => chain(&error),
        };
        tracing::warn!(cluster = %self.cluster.spec.name, member = %self.member, %why, "cannot take the delta, and will be rebuilt");
        self.note_conversion(|seen| seen.data = ConvertedData::Unusable { why })?;
        self.instance.fence().await?;
        self.instance.on_host()?.remove_upgrade_files().await?;
        Ok(self.instance.on_host()?.discard_older_than(new.major).await?)
    }

    /// Lets the consumers of logical slots confirm the last commit. If they do not, the stopped leader reports that as an obstacle.
    pub(super) async fn drain_slots_for_upgrade(&self) {
        if self.cluster.is_sealed_for_upgrade()
            && self.cluster.switchover.as_ref().is_some_and(|stop| stop.draining && stop.from == self.member)
            && let Ok(instance) = self.instance.on_host()
            && let Err(error) = instance.drain_slots(CONSUMERS_WAIT).await
        {
            tracing::warn!(cluster = %self.cluster.spec.name, error = %chain(&error), "logical slots cannot be handed over");
        }
    }

    /// Creates the slots, rebuilds indexes and enables subscriptions. It does nothing once any leader of the cluster has done that.
    pub(super) async fn finish_upgrade(&mut self) -> Result<(), ExecuteError> {
        let Some(conversion) = self.cluster.conversion.as_deref() else { return Ok(()) };
        let finished = self.instance.on_host()?.finish_upgrade(&conversion.slots).await;
        if let (Err(UpgradeError::Obstacles(obstacles)), true) =
            (&finished, conversion.is_rehearsal || conversion.is_online)
        {
            self.note_conversion(|seen| seen.obstacles.clone_from(obstacles))?;
        }
        finished?;
        Ok(self.instance.on_host()?.enable_subscriptions().await?)
    }
}

fn done(converted: postgres::Converted, old_wal_end: Option<Lsn>) -> ConvertedData {
    ConvertedData::Done(Converted {
        system_identifier: converted.system_identifier,
        delta_sha256: converted.delta_sha256,
        delta_bytes: Bytes(converted.delta_bytes),
        start: Position { timeline: converted.start.timeline, lsn: converted.start.checkpoint },
        old_wal_end,
    })
}
