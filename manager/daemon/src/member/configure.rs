//! Brings a member's volume, configuration and limits up to date. Steps write the same files, so this runs between them.

use super::steps::{address_change, retry_backoff::RETRY_LONGEST};
use super::task::MemberTask;
use super::upkeep::refused_sessions::RefusedSessions;
use super::{context, instance_config, surroundings};
use crate::error_chain::chain;
use crate::io_limits::{Share, Wanted};
use crate::tasks;
use pgstead_replication::InstanceConfig;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{Step, Tick};
use pgstead_volumes::{Volume, VolumeError};

impl MemberTask {
    /// Reloads Postgres if it has not loaded the current settings and certificates. A failure does not block the member's other steps.
    pub(super) async fn ensure_loaded(&mut self, cluster: &ClusterRecord) {
        self.refused_sessions.take_if(|work| !work.is_current(&self.instance));
        if self.refused_sessions.is_some() || self.backs_off() {
            return;
        }
        match instance_config::ensure_loaded(&self.context, &self.instance).await {
            Ok(false) => self.reload_after = None,
            Ok(true) => {
                self.reload_after = None;
                self.refused_sessions = RefusedSessions::after_reload(&self.instance).await;
                tracing::info!(cluster = %cluster.spec.name, member = %self.member, action = %Step::Reload, "done");
            }
            Err(error) => self.note_failure(cluster, Step::Reload, &error, "failed"),
        }
    }

    /// Goes on with the sessions that the last reload has left to end. After a failure, the next reload begins again.
    pub(super) async fn end_refused_sessions(&mut self, cluster: &ClusterRecord) {
        let Some(work) = &mut self.refused_sessions else { return };
        match work.try_end(&self.instance).await {
            Ok(false) => return,
            Ok(true) => {}
            Err(error) => self.note_failure(
                cluster,
                Step::Reload,
                &error,
                "cannot end the sessions that the rules for clients refuse",
            ),
        }
        self.refused_sessions = None;
    }

    /// Points a standby at its upstream's new address, if the upstream's node has moved.
    pub(super) async fn ensure_upstream_address(&mut self, cluster: &ClusterRecord) {
        if !self.backs_off()
            && let Err(error) =
                address_change::follow_to_new_address(&self.context, &self.instance, cluster, self.member).await
        {
            self.note_failure(cluster, Step::Follow, &error, "cannot switch to its upstream's new address");
        }
    }

    /// Admits the consumers of logical slots that a new leader could not admit together with its clients.
    pub(super) async fn ensure_consumers_admitted(&mut self, cluster: &ClusterRecord) {
        if !self.backs_off()
            && let Err(error) = self.instance.settle_waiting_consumers().await
        {
            self.note_failure(cluster, Step::Reload, &error, "cannot admit the consumers of logical slots");
        }
    }

    fn backs_off(&self) -> bool {
        self.reload_after.is_some_and(|after| Tick::now() < after)
    }

    fn note_failure(&mut self, cluster: &ClusterRecord, step: Step, error: &dyn std::error::Error, what: &str) {
        self.reload_after = Some(Tick::now() + RETRY_LONGEST);
        tracing::warn!(cluster = %cluster.spec.name, member = %self.member, action = %step, error = %chain(error), "{what}");
    }

    /// Applies the spec's limits and the member's share. This runs before each step, so that the limits are in force when Postgres starts.
    pub(super) async fn ensure_limited(&mut self, cluster: &ClusterRecord) {
        let guard = self.instance.guard_if_any().await.map(|guard| guard.process());
        let limits = cluster.spec.io_limits;
        let volume = self.volume.as_ref();
        let folders = volume.map(|volume| volume.path.clone()).into_iter();
        let wal = volume.and_then(|volume| volume.wal.as_ref()).map(|wal| wal.path.clone());
        let grant = self.context.shares.borrow().grants.get(&self.cluster).copied();
        let share = Share::new(cluster, self.member, grant, &self.instance.config().settings);
        self.limiter.look(Wanted { limits, share, folders: folders.chain(wal).collect(), guard }).await;
    }

    /// Opens the member's volume if necessary, and updates the instance's configuration from the record.
    pub(super) async fn refresh(
        &mut self,
        record: &Record,
        cluster: &ClusterRecord,
    ) -> Result<(), instance_config::SetupError> {
        let is_there =
            |volume: &Volume| volume.path.is_dir() && volume.wal.as_ref().is_none_or(|wal| wal.path.is_dir());
        if !self.volume.as_ref().is_some_and(is_there)
            && let Some(member) = cluster.held(self.member)
        {
            let (storage, id) = (self.context.storage.clone(), member.volume);
            let begin = || tasks::spawn(async move { storage.open(id).await });
            let mut opening = self.opening.take().unwrap_or_else(begin);
            let opened = match tokio::time::timeout(context::VOLUME_OPEN_TIMEOUT, &mut opening).await {
                Ok(opened) => match opened.map_err(VolumeError::Stopped).and_then(|opened| opened) {
                    // The volume may have been opened long ago, so check its mount again. An unmounted volume would look like lost data.
                    Ok(Some(volume)) if !is_there(&volume) => {
                        Err(VolumeError::Unusable { id, why: "it was opened, and is not mounted any more".to_string() })
                    }
                    opened => opened,
                },
                Err(_) => {
                    self.opening = Some(opening);
                    Err(VolumeError::Unusable { id, why: "its pool does not answer, or is busy with it".to_string() })
                }
            };
            match opened {
                Ok(volume) => {
                    self.growth.opened(volume.as_ref(), self.context.storage.limits_size(member.volume));
                    (self.volume, self.volume_error) = (volume, None);
                }
                Err(error) => {
                    self.volume_error = Some(chain(&error));
                    return Err(error.into());
                }
            }
        } else {
            self.volume_error = None;
        }
        let settings = self.background.slots.settings(cluster, self.member);
        let settings = self.background.archive.adjust(record, cluster, settings);
        let tls = self.certificates.calc_wanted(&self.context, record, cluster)?;
        let unknown = || instance_config::SetupError::Unknown(format!("member {}", self.member));
        let (member, volume) = (cluster.held(self.member).ok_or_else(unknown)?, self.volume.as_ref());
        let config = instance_config::instance_config(&self.context, cluster, member, volume, &mut self.notes, tls)?;
        instance_config::refresh(&self.instance, InstanceConfig { settings, ..config });
        if volume.is_some() {
            surroundings::ensure_owner(&self.context, &self.instance, cluster, &mut self.notes).await?;
        }
        Ok(())
    }
}
