//! Plans a restore and records the cluster that it makes. Whatever speaks against it is found before anything is recorded.

use super::sources::{self, Source};
use crate::backups::thread::blocking;
use crate::operator::context::NodeBackend;
use crate::operator::forking::{fork_spec, taker_spec};
use crate::operator::rollback::free_name;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_api::view::{AcceptedView, RestoreView};
use pgstead_backups::{Catalog, Plan, plan};
use pgstead_core::{Who, place};
use pgstead_types::backups::{Moment, Target};
use pgstead_types::record::{ClusterRecord, Command, NewCluster, Record, Restored, TakesPlace};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Bytes, ClusterId, OperationId, WallTime};
use uuid::Uuid;

impl NodeBackend {
    pub(super) async fn begin_restore(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
    ) -> Result<RestoreView, Rejected> {
        let (repository, cluster, plan) = self.best_plan(source, target, &asked).await?;
        let record = self.consensus.record();
        let live = record.clusters.get(&cluster);
        let replaced = (asked.purpose == RestorePurpose::InPlace).then(|| self.cluster(cluster)).transpose()?;
        if let Some(live) = live {
            check_history(live, &plan)?;
        }
        if replaced.as_ref().is_some_and(|replaced| !replaced.is_confirmed()) {
            return Err(super::refused(
                "the cluster has no leader that could hand over its clients; use `pgstead cluster restore` with a new name",
            ));
        }
        let (name, spec) = new_spec(&record, live, &plan, &asked)?;
        let who = Who::Restore { of: cluster, major: plan.backup.postgres_major };
        spec.check()?;
        self.await_nodes(|record, facts| place(record, facts, &spec, who).refused.is_none()).await;
        let mut new = self.new_cluster(spec, who)?;
        let mut restored = Restored {
            repository,
            cluster,
            name,
            backup: plan.backup.id,
            stop: plan.stop,
            moment: plan.moment,
            last_timeline: plan.last_timeline.max(live.map(|live| live.last_timeline).unwrap_or_default()),
            size: plan.backup.contents.size,
            wal: plan.wal,
            keeps_passwords: asked.keep_passwords || replaced.is_some(),
            verifiers: None,
            drill: asked.purpose == RestorePurpose::Drill,
            sql: asked.sql,
        };
        self.check_room(&record, &new, &restored)?;
        let mut takes_place = None;
        if let Some(replaced) = replaced {
            // Clients are to find it as they left the other one.
            restored.verifiers = self.present_passwords(&replaced).await;
            new.secrets = replaced.secrets;
            let kept_as = asked.keep_as.map_or_else(|| free_name(&record, &restored.name, "kept"), Ok)?;
            takes_place = Some(TakesPlace { operation: OperationId::from_uuid(Uuid::now_v7()), of: cluster, kept_as });
        } else if asked.keep_passwords {
            new.secrets.roles.known = live.map(|live| live.secrets.roles.known.clone()).unwrap_or_default();
        }
        let operation = takes_place.as_ref().map_or(new.operation, |place| place.operation);
        let view = RestoreView {
            plan: (&restored).into(),
            nodes: new
                .members
                .iter()
                .filter_map(|member| record.nodes.get(&member.node))
                .map(|node| node.name.clone())
                .collect(),
            accepted: (!asked.dry_run).then_some(AcceptedView { operation, cluster: new.id }),
        };
        let command = Command::RestoreCluster { at: WallTime::now(), cluster: Box::new(new), restored, takes_place };
        if asked.dry_run {
            Record::clone(&record).apply(&command)?;
        } else {
            self.propose(command).await?;
        }
        Ok(view)
    }

    /// From the repository that knows the newest timeline and reaches farthest; of equal ones, the one with the least WAL to replay.
    async fn best_plan(
        &self,
        source: &str,
        target: Option<Target>,
        asked: &RestoreBody,
    ) -> Result<(String, ClusterId, Plan), Rejected> {
        let (mut plans, mut refusals, purpose) = (Vec::new(), Vec::new(), asked.purpose);
        // These targets mean the newest of their kind, which only a repository with all WAL knows.
        let needs_all = matches!(target, None | Some(Target::Named(_)))
            && asked.repository.is_none()
            && purpose != RestorePurpose::Drill;
        let mut has_all = false;
        for (repository, found) in sources::find(&self.backups.nodes, source, asked.repository.as_deref()).await? {
            let (target, is_behind) = (target.clone(), found.as_ref().is_ok_and(|source| source.is_behind));
            let planned = async {
                let Source { archive, catalog, .. } = found?;
                blocking(move || {
                    Ok((
                        archive.cluster,
                        plan(&archive, &catalog, &target.unwrap_or_else(|| default_target(purpose, &catalog)))?,
                    ))
                })
                .await
            };
            match planned.await {
                Ok((cluster, plan)) => {
                    has_all |= !is_behind;
                    plans.push((repository, cluster, plan));
                }
                Err(why) => refusals.push(format!("repository {repository}: {why:#}")),
            }
        }

        let best =
            plans.into_iter().max_by_key(|(_, _, plan)| (plan.last_timeline, plan.stop, std::cmp::Reverse(plan.wal)));
        match best {
            Some((name, _, plan)) if needs_all && !(has_all && refusals.is_empty()) => refusals.push(format!(
                "repository {name} restores the state as of {}, but the leader or another repository may have newer \
                 commits; to restore without them, pass --repository {name}",
                plan.moment
            )),
            Some(best) => return Ok(best),
            None => {}
        }
        Err(super::refused(refusals.join("; ")))
    }

    /// Other clusters live in the same pools, so a reserve must stay free.
    fn check_room(&self, record: &Record, new: &NewCluster, restored: &Restored) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let room = restored.room().0;
        for node in new.members.iter().filter_map(|member| record.nodes.get(&member.node)) {
            let storage = view.observed.nodes.get(&node.id).and_then(|seen| seen.report.storage.as_ref());
            let Some(pool) = storage.and_then(|storage| storage.pool_for(new.spec.storage_class.as_deref())) else {
                continue;
            };
            let needed = Bytes(room + room.min(pool.total.0 / 10));
            if pool.free < needed {
                let why = format!(
                    "the restore needs {needed} on {}, and its pool has {} free; make room there, or cordon that node",
                    node.name, pool.free
                );
                return Err(Rejected::Conflict { why });
            }
        }
        Ok(())
    }
}

/// A repository that has not heard of a failover may hold commits that the cluster has abandoned.
fn check_history(live: &ClusterRecord, plan: &Plan) -> Result<(), Rejected> {
    let newest = live.history.last().map(|entry| entry.timeline).filter(|newest| *newest > plan.last_timeline);
    let forks = newest.map(|newest| live.ancestry(newest)).unwrap_or_default();
    match forks.iter().find(|(timeline, fork)| *timeline == plan.stop.timeline && *fork < plan.stop.lsn) {
        Some((_, fork)) => Err(super::refused(format!(
            "a failover has abandoned the WAL after {fork}, and the repository has nothing from the new leader; choose --position {fork}"
        ))),
        None => Ok(()),
    }
}

fn default_target(purpose: RestorePurpose, catalog: &Catalog) -> Target {
    match catalog.restorable().last().filter(|_| purpose == RestorePurpose::Drill) {
        Some(range) => {
            let random = Uuid::now_v7().as_u64_pair().1;
            Target::Time(Moment(
                range.from.0.saturating_add_unsigned(random % (range.until.0.abs_diff(range.from.0) + 1)),
            ))
        }
        None => Target::Latest,
    }
}

/// The name of the source, and the spec of the new cluster.
fn new_spec(
    record: &Record,
    live: Option<&ClusterRecord>,
    plan: &Plan,
    asked: &RestoreBody,
) -> Result<(String, ClusterSpec), Rejected> {
    let source = match live {
        Some(live) => live.spec.clone(),
        None => {
            let stored = serde_json::from_value(plan.backup.spec.clone());
            let stored = stored.map_err(|why| Rejected::Conflict {
                why: format!("this backup was taken by a newer pgstead ({why}); upgrade pgstead"),
            })?;
            // The hosts that these were chosen for may be lost.
            ClusterSpec {
                regions: Default::default(),
                zones_min: None,
                survive: Default::default(),
                storage_class: None,
                ..stored
            }
        }
    };
    let name = |what| asked.name.clone().map_or_else(|| free_name(record, &source.name, what), Ok);
    let spec = match asked.purpose {
        RestorePurpose::NewCluster => fork_spec(&source, &name("restored")?, asked.members.unwrap_or(1)),
        RestorePurpose::InPlace => taker_spec(&source, &name("rollback")?),
        RestorePurpose::Drill => {
            // It may share a host with its source, whose memory it must not take.
            let mut spec = ClusterSpec { memory: None, memory_default: None, ..fork_spec(&source, &name("drill")?, 1) };
            spec.settings.retain(|name, _| !["shared_buffers", "huge_pages"].contains(&name.to_lowercase().as_str()));
            spec
        }
    };
    Ok((source.name, spec))
}
