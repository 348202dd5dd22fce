//! Makes a standby stream from the leader of an epoch, or from a relay.

use crate::instance::connection::local_sql::NoConnection;
use crate::instance::handle::applied_config::{DynamicConfig, Follow};
use crate::instance::handle::upstream_source::{
    UpstreamSource, remove_upstream_certificates, write_upstream_certificates,
};
use crate::instance::slots::member_slots::drop_slots;
use crate::instance::wal::timeline_start::TimelineStart;
use crate::instance::{Instance, InstanceError};
use std::collections::BTreeSet;

impl Instance {
    /// Makes the standby stream from `source`. A stream from another upstream is cut first, as for a promise. The caller must have saved
    /// the epoch to disk. This also works before Postgres accepts connections, because it may need the stream to become consistent.
    pub async fn follow(&self, source: &UpstreamSource) -> Result<(), InstanceError> {
        self.follow_with(source, None).await
    }

    /// Like [`Instance::follow`], but first installs the start of the leader's timeline. If that fails, the standby streams it.
    pub async fn follow_with(
        &self,
        source: &UpstreamSource,
        start: Option<&TimelineStart>,
    ) -> Result<(), InstanceError> {
        self.follow_as(source, source.follow(), start).await
    }

    /// Like [`Instance::follow`], for an upstream that is the head of a cluster without a leader.
    pub async fn follow_head(&self, head: &UpstreamSource) -> Result<(), InstanceError> {
        self.follow_as(head, Follow { from_head: true, ..head.follow() }, None).await
    }

    async fn follow_as(
        &self,
        source: &UpstreamSource,
        follow: Follow,
        start: Option<&TimelineStart>,
    ) -> Result<(), InstanceError> {
        let applied = self.applied();
        // Also cut all replication if other standbys may stream from this member, for example after an abandoned promotion. They must be
        // disconnected before the WAL of another leader arrives.
        if applied.upstream().is_some_and(|upstream| upstream != source.of) || applied.may_admit() {
            self.cut_upstream().await?;
        }
        let _changing = self.changing.lock().await;
        write_upstream_certificates(&self.config(), source)?;
        remove_upstream_certificates(&self.config(), Some(source.of.epoch))?;
        // Reset the copies of logical slots before the new upstream's WAL arrives, because that WAL may remove catalog rows that they need.
        self.note_follows(source.of, follow.from_head).await?;
        if let Some(start) = start
            && let Err(error) = self.install_timeline_start(start).await
        {
            tracing::warn!(?error, "cannot use the fetched start of the new timeline; it is streamed instead");
        }
        let dynamic = DynamicConfig { upstream: Some(follow), ..DynamicConfig::at_start(self.wanted().access) };
        if self.is_locked_standby().await {
            // Only the stream can bring the end of the locking transaction. A reload that has failed costs no safety here.
            if self.applied().upstream().is_none() {
                self.give_up_cut_record().await?;
            }
            let generation = self.write_config(dynamic, false).await?.generation;
            self.signal_reload().await?;
            return self.note_seen(generation);
        }
        match self.is_in_recovery().await {
            Ok(false) => Err(InstanceError::NotAStandby),
            Ok(true) => {
                if self.applied().upstream().is_none() {
                    self.give_up_cut_record().await?;
                }
                let (sql, generation) = self.load_config_warm(dynamic).await?;
                // Drop the members' slots from an earlier time as leader or from an abandoned promotion. They would retain WAL forever.
                drop_slots(&sql, &BTreeSet::new()).await?;
                self.keep(sql);
                self.note_seen(generation)
            }
            Err(NoConnection::NotYet | NoConnection::Refused) => {
                self.write_config(dynamic, false).await?;
                self.signal_reload().await
            }
            Err(why @ NoConnection::Other(_)) => Err(why.into()),
        }
    }
}
