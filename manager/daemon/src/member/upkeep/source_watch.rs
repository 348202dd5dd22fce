//! Reports the WAL of a member whose cluster has a head. While a head gets no WAL, it also renews the login and asks the source why.

use crate::backups::feed_head::HeadFeed;
use crate::error_chain::chain;
use crate::member::context::NodeContext;
use crate::member::instance_config::{SetupError, source_login};
use crate::member::periodic::Periodic;
use pgstead_replication::instance::SourceAnswer;
use pgstead_replication::{AnyInstance, Instance, InstanceError};
use pgstead_types::record::{ClusterRecord, RepositorySource, Source};
use pgstead_types::report::following::{FollowingSeen, SourceProblem, WalHistory};
use pgstead_types::report::{MemberReport, StandbySeen, Upstream};
use pgstead_types::{Lsn, Tick};
use std::time::Duration;

/// The pause between two questions to a source. The first one waits half as long, so that it does not compete with a cutover.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// A head counts as lacking WAL only after it has made no progress for this long, because the remedy is a full copy.
const STUCK: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct SourceWatch {
    /// The description of the WAL, until its end moves.
    described: Option<FollowingSeen>,
    source_end: Option<Lsn>,
    outage: Option<Outage>,
    /// The feeding of a head whose source is a repository.
    pub feed: HeadFeed,
}

/// A time in which a head's WAL does not grow, and its stream has been seen broken.
struct Outage {
    since: Tick,
    question: Periodic<Result<SourceAnswer, InstanceError>>,
    problem: Option<SourceProblem>,
}

impl SourceWatch {
    pub async fn look(
        &mut self,
        context: &NodeContext,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        seen: &MemberReport,
    ) -> Option<FollowingSeen> {
        let (Some(head), Some(standby)) = (cluster.leadership.head(), seen.as_standby()) else {
            *self = Self::default();
            return None;
        };
        let instance = instance.on_host().ok()?;
        let end = standby.position.or(self.described.as_ref().map(|described| described.wal.end))?;
        if self.described.as_ref().is_none_or(|described| described.wal.end != end) {
            let described = instance.describe_wal(end).await;
            let log = |error: &InstanceError| tracing::warn!(member = %seen.member, error = %chain(error), "cannot describe its WAL");
            (self.described, self.outage) = (described.inspect_err(log).ok(), None);
        }
        let described = self.described.clone()?;
        let is_head = head == seen.member && standby.upstream == Some(Upstream::of(head, cluster.epoch));
        if !is_head || seen.promised != cluster.epoch || cluster.following.is_none() {
            (self.outage, self.feed) = Default::default();
            return Some(described);
        }
        if let Some(Source::Repository(source)) = cluster.source() {
            let (record, data_dir) = (context.consensus.record(), instance.config().data_dir.clone());
            // A promotion without loss needs all WAL up to the source's seal, however young.
            let needs_all = record.promotions.get(&cluster.id).is_some_and(|asked| !asked.accepts_data_loss);
            let source = &RepositorySource { delay_ms: if needs_all { 0 } else { source.delay_ms }, ..source.clone() };
            self.feed.advance(record.repository(&source.repository).ok()?, source, data_dir, standby.position);
            return Some(FollowingSeen {
                source_end: self.feed.source_end,
                problem: self.feed.problem.clone(),
                ..described
            });
        }
        let problem = match self.watch_stream(context, instance, cluster, standby, &described.wal).await {
            Ok(()) => self.outage.as_ref().and_then(|outage| outage.problem.clone()),
            Err(error) => Some(SourceProblem::Unavailable { why: chain(&error) }),
        };
        Some(FollowingSeen { source_end: self.source_end, problem, ..described })
    }

    async fn watch_stream(
        &mut self,
        context: &NodeContext,
        instance: &Instance,
        cluster: &ClusterRecord,
        standby: &StandbySeen,
        own: &WalHistory,
    ) -> Result<(), SetupError> {
        let now = Tick::now();
        let streams = standby.receiver.is_some_and(|receiver| receiver.streaming);
        if streams {
            self.source_end = instance.upstream_end().await.ok().flatten().or(self.source_end);
            // A refused WAL receiver also streams for a moment, so only the source's answer or new WAL ends an outage.
            if self.outage.is_none() {
                return Ok(());
            }
        }
        let outage = self.outage.get_or_insert(Outage { since: now, question: Periodic::default(), problem: None });
        if let Some(answer) = outage.question.take() {
            self.source_end = answer.as_ref().ok().map(|answer| answer.wal.end.lsn).or(self.source_end);
            outage.problem = judge(cluster, &own.replayed_to(standby.replayed), answer);
            if outage.problem.is_none() && streams {
                self.outage = None;
                return Ok(());
            }
            if outage.problem.is_none()
                && now.since(outage.since) >= STUCK
                && instance.is_refused_segment_at(own.end.lsn).await?
            {
                outage.problem = Some(SourceProblem::WalRemoved);
            }
        }
        let is_due = now.since(outage.since) >= ASK_EVERY / 2 && outage.question.is_due(ASK_EVERY);
        if let Some(head) = cluster.head().filter(|_| is_due) {
            outage.question.postpone();
            if let Some(login) = source_login(context, cluster, head)? {
                instance.follow_source(Upstream::of(head.id, cluster.epoch), Some(&login)).await?;
                outage.question.start(None, instance.ask_source(&login, cluster.system_identifier.clone()));
            }
        }
        Ok(())
    }
}

fn judge(
    cluster: &ClusterRecord,
    replayed: &WalHistory,
    answer: Result<SourceAnswer, InstanceError>,
) -> Option<SourceProblem> {
    match answer {
        Err(error) => Some(SourceProblem::Unavailable { why: chain(&error) }),
        Ok(SourceAnswer { system_identifier, .. })
            if cluster.system_identifier.as_ref().is_some_and(|own| *own != system_identifier) =>
        {
            Some(SourceProblem::OtherSystem { system_identifier })
        }
        Ok(answer) => SourceProblem::between(replayed, answer.wal),
    }
}
