//! Notices a standby that starts no WAL receiver while a new leader waits for it. If a receiver dies early in its start, for example
//! because shared memory was removed, Postgres may never start another. Only a restart helps then.

use crate::member::periodic::Periodic;
use pgstead_agent::wal_watch::needs_replay;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::UpstreamSource;
use pgstead_types::record::{ClusterRecord, Leadership};
use pgstead_types::report::{MemberReport, Upstream};
use pgstead_types::{Epoch, Position, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A sound standby tries every 20 ms. The restart must come before the controller takes the leader for cut off, and replaces it.
const PATIENCE: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub struct ReceiverWatch {
    missing_since: Option<(Epoch, Tick)>,
    /// Whether Postgres has no receiver, although the daemon can reach the upstream and finds the needed WAL there.
    question: Periodic<bool>,
    /// A second restart in one epoch would not do better than the first.
    restarted_in: Option<Epoch>,
}

impl ReceiverWatch {
    pub fn needs_restart(
        &mut self,
        instance: &Arc<AnyInstance>,
        (cluster, seen): (&ClusterRecord, &MemberReport),
        source: impl Fn(Upstream) -> Option<UpstreamSource>,
        wake: &Arc<Notify>,
    ) -> bool {
        let (now, answer) = (Tick::now(), self.question.take());
        let awaited = awaited_stream(cluster, seen).filter(|_| self.restarted_in != Some(cluster.epoch));
        let earlier = self.missing_since.filter(|(epoch, _)| *epoch == cluster.epoch);
        self.missing_since = awaited.map(|_| earlier.unwrap_or((cluster.epoch, now)));
        let Some((upstream, position)) = awaited.filter(|_| earlier.is_some_and(|(_, at)| now.since(at) >= PATIENCE))
        else {
            return false;
        };
        if answer == Some(true) {
            tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, "restarting Postgres, which starts no WAL receiver");
            self.restarted_in = Some(cluster.epoch);
            return true;
        }
        if self.question.is_due(PATIENCE)
            && let Some(source) = source(upstream)
        {
            let instance = instance.clone();
            self.question.start(Some(wake), async move {
                let lacks_receiver = async || instance.recovery_progress().await.is_some_and(|it| !it.has_receiver);
                lacks_receiver().await
                    && matches!(instance.stream_refusal(&source, position).await, Ok(None))
                    && lacks_receiver().await
            });
        }
        false
    }
}

/// The upstream and the position of a standby that should stream by now, and whose leader admits no clients yet.
fn awaited_stream(cluster: &ClusterRecord, seen: &MemberReport) -> Option<(Upstream, Position)> {
    let is_promoted = matches!(cluster.leadership, Leadership::Promoted { .. });
    let standby =
        seen.as_standby().filter(|it| is_promoted && it.receiver.is_none() && !needs_replay(cluster, seen))?;
    standby.upstream.filter(|upstream| upstream.epoch == cluster.epoch).zip(standby.position)
}
