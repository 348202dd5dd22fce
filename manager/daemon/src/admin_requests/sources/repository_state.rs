//! Reads from a repository whether the source of a standby cluster has stopped writing.

use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::detached_threads::in_time;
use anyhow::Context;
use pgstead_backups::{Ahead, Ending, Repository};
use pgstead_core::SourceSeen;
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterRecord, RepositorySource};
use std::time::Duration;

/// A leader stores a sign of life every minute.
const ALIVE_FOR: Duration = Duration::from_secs(70);

impl NodeBackend {
    pub(super) async fn observe_repository(&self, cluster: &ClusterRecord, source: &RepositorySource) -> SourceSeen {
        let record = self.consensus.record();
        if let Some(live) = record.local_source_of(cluster) {
            let Some(position) = live.sealed_at().filter(|_| live.is_sealed_for(cluster.id)) else {
                let why = match live.demoted_to().filter(|_| live.sealed_at().is_some()) {
                    Some(successor) => for_another(&source.name, successor),
                    None => format!(
                        "{} takes writes, or will again. If it is lost, delete it; otherwise {}",
                        live.spec.name,
                        advice(cluster, source)
                    ),
                };
                return SourceSeen::Writable { why };
            };
            if record.promotions.get(&cluster.id).is_none_or(|asked| !asked.accepts_data_loss) {
                return SourceSeen::Sealed { position, last_timeline: live.last_timeline };
            }
        }
        let unknown = |why| SourceSeen::Unknown { why: format!("repository {}: {why:#}", source.repository) };
        self.read_repository(cluster, source).await.unwrap_or_else(unknown)
    }

    async fn read_repository(&self, cluster: &ClusterRecord, source: &RepositorySource) -> anyhow::Result<SourceSeen> {
        let (record, view) = (self.consensus.record(), self.controller.view().context("there is no controller")?);
        let replayed = |head| pgstead_core::replayed_by(cluster, &view.observed, &self.policy, head);
        let end = cluster.leadership.head().and_then(replayed);
        let (repository, id, name) = (record.repository(&source.repository)?, source.cluster, &source.name);
        let owned = repository.clone();
        let (ending, alive, ahead) = in_time(&repository.location, move || {
            let archive = Repository::open(&owned)?.archive(id);
            Ok((archive.ending()?, archive.last_sign_of_life()?, Ahead::read(&archive, end.unwrap_or_default(), None)?))
        })
        .await?;
        // The record says more about a source in this deployment than its last sign of life does.
        let alive =
            alive.filter(|at| !record.clusters.contains_key(&id) && at.distance(WallTime::now().into()) < ALIVE_FOR);
        // A delayed replica is promoted where it stands, because the later WAL may hold the mistake.
        let must_fetch = source.delay_ms == 0 && (end.is_none() || ahead.is_due());
        Ok(match (ending, alive) {
            (Some(Ending::Demoted { seal, successor, last_timeline }), _) if successor == cluster.id.to_string() => {
                match record.promotions.get(&cluster.id).is_some_and(|asked| asked.accepts_data_loss) && must_fetch {
                    true => SourceSeen::Unsealed {
                        why: "the head has not reached the seal".into(),
                        last_timeline,
                        must_fetch,
                    },
                    false => SourceSeen::Sealed { position: seal, last_timeline },
                }
            }
            (Some(Ending::Demoted { successor, .. }), _) => SourceSeen::Writable { why: for_another(name, &successor) },
            (None, Some(at)) => SourceSeen::Writable {
                why: format!(
                    "{name} took writes at {at}. If it was lost or demoted since, try again in a minute; otherwise {}",
                    advice(cluster, source)
                ),
            },
            _ => SourceSeen::Unsealed {
                why: format!("repository {} has no seal of {name}", source.repository),
                last_timeline: ahead.last_timeline,
                must_fetch,
            },
        })
    }
}

fn for_another(name: &str, successor: &str) -> String {
    format!("{name} was demoted for {successor}, and only that successor may take writes; fork this cluster instead")
}

fn advice(cluster: &ClusterRecord, source: &RepositorySource) -> String {
    if source.delay_ms > 0 {
        return format!(
            "run `pgstead cluster fork {} NAME --at TIME` for a copy from before a mistake",
            cluster.spec.name
        );
    }
    format!("run `pgstead cluster demote {} --to {}` first, or fork this cluster", source.name, cluster.id)
}
