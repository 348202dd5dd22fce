//! Plans the WAL that the fork of a delayed replica fetches, to reach a time that the replica has not reached.

use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::detached_threads::{blocking, in_time};
use pgstead_api::backend::{ForkAsked, ForkOf, Rejected};
use pgstead_backups::{Ahead, Catalog, Repository, plan};
use pgstead_types::backups::Target;
use pgstead_types::record::{CatchUp, ClusterRecord, Source};
use std::time::Duration;

const FLUSH_TIME_MAX: Duration = Duration::from_secs(10);

impl NodeBackend {
    pub(super) async fn plan_catch_up(
        &self,
        held: &ClusterRecord,
        asked: &ForkAsked,
    ) -> Result<Option<Box<CatchUp>>, Rejected> {
        let (name, conflict) = (&held.spec.name, |why: String| Rejected::Conflict { why });
        let Some(Source::Repository(source)) = held.source() else {
            let why = format!(
                "{name} follows no repository; `pgstead cluster restore {name} NAME --at` restores its backups"
            );
            return if asked.at.is_some() { Err(conflict(why)) } else { Ok(None) };
        };
        let member = match &asked.of {
            ForkOf::Member(member) => Some(*member),
            ForkOf::Snapshot(..) => None,
        };
        if asked.at.is_some() && (member.is_none() || asked.renumbered) {
            let why = "a fork at a time can have neither a snapshot nor a new system identifier".into();
            return Err(Rejected::Invalid { why });
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let from = member
            .or(held.leadership.head())
            .and_then(|member| pgstead_core::replayed_by(held, &view.observed, &self.policy, member));
        let from =
            from.ok_or_else(|| conflict(format!("that member of {name} is not running; try again when it is")))?;
        let (repository, cluster) = (self.consensus.record().repository(&source.repository)?.clone(), source.cluster);
        let catch_up = |stop, last_timeline| {
            Some(Box::new(CatchUp { repository: source.repository.clone(), cluster, from, stop, last_timeline }))
        };
        let Some(at) = asked.at else {
            // The head may reach a later timeline during the snapshot, unless the repository is unreachable.
            let location = repository.location.clone();
            let ahead =
                in_time(&location, move || Ahead::read(&Repository::open(&repository)?.archive(cluster), from, None))
                    .await;
            return Ok(catch_up(None, ahead.map_or(from.timeline, |ahead| ahead.last_timeline)));
        };
        // A source in this deployment can send its newest WAL now.
        if self.cluster(cluster).is_ok_and(|live| live.is_confirmed()) {
            self.backups.nodes.flush(cluster, &source.repository, FLUSH_TIME_MAX).await;
        }
        let planned = blocking(move || {
            let archive = Repository::open(&repository)?.archive(cluster);
            let catalog = Catalog::read(&archive)?;
            let plan = plan(&archive, &catalog, &Target::Time(at))?;
            Ok(catalog.has_wal_between(from, plan.stop).then_some(plan))
        });
        let plan = planned.await.map_err(|why| conflict(format!("{why:#}")))?.ok_or_else(|| {
            conflict(format!(
                "{name} is past {at}, or the WAL up to there has a gap; `pgstead cluster restore {} NAME --at` restores a backup instead",
                source.name
            ))
        })?;
        Ok(catch_up(Some(plan.stop), plan.last_timeline))
    }
}
