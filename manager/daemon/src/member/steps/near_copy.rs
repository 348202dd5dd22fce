//! Copies a new member's data from the nearest healthy standby, or else from the leader. Copies between regions are compressed.
//!
//! The leader admits the member and has its slot before any standby is asked. So the member can follow the leader after the copy.

use super::execute::{ExecuteError, Executor};
use crate::backups::resumed_copy::{Attempt, Resumption};
use crate::member::instance_config::SetupError;
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::member_state::served_copies::RENEW_EVERY;
use crate::network::calls::Call;
use crate::network::peers::PeerAddress;
use futures::FutureExt;
use pgstead_agent::copy_source::{Distance, may_serve, rank_sources};
use pgstead_replication::instance::{CloneProgress, UpstreamSource};
use pgstead_replication::{InstanceError, RunError};
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, Upstream};
use pgstead_types::{BackupId, ClusterId, Epoch, Incarnation, Lsn, MemberId, Tick};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const ADMIT: Call<CopyRequest, ()> =
    Call::new("/internal/copy", READY_TIME_MAX.saturating_add(Duration::from_secs(1))).plus_round_trips(3);

/// How long a standby gets to replay the leader's checkpoint and to admit the copier.
const READY_TIME_MAX: Duration = Duration::from_secs(5);

/// Asks a standby to admit `copier`, or to go on admitting it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyRequest {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub source: MemberId,
    pub copier: Incarnation,
    /// The leader's checkpoint that the standby must have replayed. The leader keeps all later WAL for the copier.
    pub checkpoint: Lsn,
}

impl Executor<'_> {
    /// Does nothing if the member's data is complete. After a failure, the next attempt resumes from the next source.
    pub(super) async fn copy_from_nearest(
        &self,
        leader: &UpstreamSource,
        progress: CloneProgress<'_>,
    ) -> Result<(), ExecuteError> {
        let sources = self.nearer_standbys(leader.of.leader).unwrap_or_default();
        if sources.is_empty() || self.instance.data_seen(None).await != DataSeen::Absent {
            return self.copy_from(leader, progress).await;
        }
        let timeline = self.cluster.config().map(|config| config.timeline).unwrap_or_default();
        let checkpoint = self.instance.checkpoint_for_copy(leader, timeline).await?;
        let (cluster, member, copier) = (&self.cluster.spec.name, self.member, self.record()?.current());
        for source in sources {
            let request = CopyRequest { cluster: self.cluster.id, epoch: leader.of.epoch, source, copier, checkpoint };
            let from = self.cluster.members.get(&source).map_or("?", |source| source.name.as_str());
            if let Err(why) = self.ask_for_copy(&request).await {
                tracing::info!(%cluster, %member, %from, %why, "is not copied from a nearer standby");
                continue;
            }
            tracing::info!(%cluster, %member, %from, "is copied from a nearer standby");
            let standby = self.source(Upstream { relay: Some(source), ..leader.of })?;
            let copied = tokio::select! {
                copied = self.copy_from(&standby, progress) => copied,
                never = self.renew_request(&request) => match never {},
            };
            self.context.tried_sources.note(member, source, Tick::now());
            return copied;
        }
        self.copy_from(leader, progress).await
    }

    async fn copy_from(&self, source: &UpstreamSource, progress: CloneProgress<'_>) -> Result<(), ExecuteError> {
        let source = &UpstreamSource { copy_rate_max: self.notes.get().copy_rate_max, ..source.clone() };
        if let Some(rate) = source.copy_rate_max {
            tracing::info!(cluster = %self.cluster.spec.name, member = %self.member, bytes_per_second = rate.0, "is copied at a limited rate");
        }
        if self.instance.has_unfinished_copy() && self.resume_from(source, progress).await? {
            return Ok(());
        }
        let copied = match self.far_node_of(source.of.source()) {
            Some(_) => self.instance.copy_compressed_from(source, progress).await,
            None => self.instance.copy_from(source, progress).await,
        };
        copied.map(drop).map_err(shorten)
    }

    async fn resume_from(&self, source: &UpstreamSource, progress: CloneProgress<'_>) -> Result<bool, ExecuteError> {
        // A source that admits the member also has its slot, which keeps the WAL of the copy.
        self.instance.check_admission(source).await?;
        let record = self.context.consensus.record();
        let member = self.cluster.held(source.of.source());
        let found =
            member.and_then(|member| Some((member.current(), PeerAddress::from(record.nodes.get(&member.node)?))));
        let (incarnation, from) = found.ok_or_else(|| SetupError::Unknown("source of the copy".to_string()))?;
        let attempt = Attempt {
            id: BackupId::from_uuid(uuid::Uuid::now_v7()),
            cluster: self.cluster.id,
            epoch: source.of.epoch,
            source: incarnation,
            copier: self.member,
        };
        let (nodes, failures) = (&self.context.backups.nodes, &self.context.backups.copy_failures);
        let resumption = Resumption {
            nodes,
            failures,
            from,
            attempt: attempt.into(),
            rate_max: source.copy_rate_max,
            is_line_broken: false.into(),
        };
        resumption.run(self.instance, progress).boxed().await.map_err(ExecuteError::Copy)
    }

    fn nearer_standbys(&self, leader: MemberId) -> Option<Vec<MemberId>> {
        let (record, cluster) = (self.context.consensus.record(), self.cluster);
        let distance = |member: MemberId| {
            let node = record.nodes.get(&cluster.members.get(&member)?.node)?;
            Some(Distance { member, place: node.place(), round_trip: self.context.peers.round_trips().to(node.id) })
        };
        let is_untried = |other: &MemberId| {
            ![leader, self.member].contains(other)
                && !self.context.tried_sources.contains(self.member, *other, Tick::now())
        };
        let standbys: Vec<Distance> = cluster.members.keys().copied().filter(is_untried).filter_map(distance).collect();
        let (here, leader) = (distance(self.member)?.place, distance(leader)?);
        cluster.is_confirmed().then(|| rank_sources(&here, &leader, &standbys))
    }

    async fn ask_for_copy(&self, request: &CopyRequest) -> Result<(), String> {
        let record = self.context.consensus.record();
        let node = self.cluster.members.get(&request.source).and_then(|source| record.nodes.get(&source.node));
        let to = PeerAddress::from(node.ok_or("its node is unknown")?);
        self.context.peers.ask(&to, ADMIT, request).await.map_err(|why| why.to_string())
    }

    /// A failed renewal does not end the copy. `pg_basebackup` fails within half a minute if its source is gone.
    async fn renew_request(&self, request: &CopyRequest) -> ! {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if let Err(why) = self.ask_for_copy(request).await {
                tracing::debug!(member = %self.member, %why, "cannot renew the request for a copy");
            }
        }
    }
}

/// The error is shown in the member's progress. There, the arguments and the progress of `pg_basebackup` would hide the cause.
fn shorten(error: InstanceError) -> ExecuteError {
    let InstanceError::Program(RunError::Failed { stderr, .. }) = &error else { return error.into() };
    let causes = Vec::from_iter(stderr.lines().filter(|line| line.contains("error:") || line.contains("WARNING:")));
    if causes.is_empty() { error.into() } else { ExecuteError::Copy(anyhow::Error::msg(causes.join("; "))) }
}

/// Answers a request on the source's node, and returns once the standby admits the copier. `cluster` reads the current record.
pub async fn serve(
    request: &CopyRequest,
    cluster: impl Fn() -> Option<ClusterRecord>,
    instances: &Instances,
    reports: &Reports,
) -> Result<(), &'static str> {
    let CopyRequest { epoch, source, copier, checkpoint, .. } = *request;
    let (begun, copies) = (Tick::now(), instances.served_copies());
    // A running copy goes on while the standby's own stream is interrupted.
    let is_renewal = copies.copiers(source, epoch, begun).contains(&copier);
    loop {
        let cluster = cluster().filter(|cluster| cluster.epoch == epoch).ok_or("it is in another epoch")?;
        let seen = reports.get(source).filter(|seen| seen.cluster == cluster.id).ok_or("it is not on this node")?;
        let standby = seen.as_standby().ok_or("it is no standby")?;
        if !is_renewal {
            may_serve(&cluster, &seen, copier)?;
        }
        let has_checkpoint = standby.replayed > checkpoint;
        if has_checkpoint {
            copies.note(source, epoch, copier, Tick::now());
            if standby.relays_to.contains(&copier) && standby.slots.contains(&copier) && standby.unfinished.is_none() {
                return Ok(());
            }
        }
        if Tick::now().since(begun) > READY_TIME_MAX {
            return Err(if has_checkpoint { "it cannot admit the member" } else { "its replay lags" });
        }
        reports.look_again(source);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_copy_shows_only_its_cause() {
        let shown = |stderr: &str| {
            let (program, args, stderr) = ("pg_basebackup".into(), vec!["--pgdata".to_string()], stderr.to_string());
            let failed =
                RunError::Failed { program, args, status: Default::default(), stderr, elapsed: Duration::ZERO };
            crate::error_chain::chain(&shorten(InstanceError::Program(failed)))
        };
        let said = shown("9/99 kB (9%)\npg_basebackup: error: EOF detected\npg_basebackup: data directory not removed");
        assert_eq!(said, "the copy was interrupted, and is tried again: pg_basebackup: error: EOF detected");
        assert!(shown("Killed").contains("--pgdata"));
    }
}
