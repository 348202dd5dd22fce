//! Plans a restore, and records the new cluster. All checks run before anything is recorded.

use super::api_errors::refused;
use super::find_archives::{self, Source};
use super::list_clusters::{self, Others};
use super::{restored_spec, standby_plan};
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::rollback::free_name;
use crate::admin_requests::settings_change::refuse_apply_delay;
use crate::backups::detached_threads::blocking;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_api::caller::Caller;
use pgstead_api::view::{AcceptedView, RestoreView};
use pgstead_backups::{Catalog, Error, Plan, plan_across};
use pgstead_core::{PlacementRequest, place};
use pgstead_types::backups::{Moment, Target};
use pgstead_types::placement::Against;
use pgstead_types::record::{ClusterRecord, Command, MOVING, NewCluster, Record, Recovers, Restored, TakesPlace};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{BackupId, Bytes, ClusterId, NodeId, OperationId, WallTime};
use std::collections::BTreeSet;
use uuid::Uuid;

const CHANGE_SETTINGS: &str = "A restore can change the source's settings with --set, --unset and --memory";
const BEFORE_UPGRADE: &str = "the target is from before a major upgrade; use `pgstead cluster restore` with a new name";

/// A plan to restore from one repository.
struct Planned {
    repository: String,
    cluster: ClusterId,
    plan: Plan,
    /// The version that must replay the backup, if that is from before an upgrade.
    old_major: Option<u16>,
    /// The newest spec of the cluster whose backup is restored, and a warning for the operator if that spec may be outdated.
    spec: (serde_json::Value, Option<String>),
    /// The cluster that the request names, and the one that it was upgraded from. The name means both.
    lineage: Vec<ClusterId>,
    /// The manifests that could not be read. The restore starts from another backup.
    unreadable: Vec<String>,
}

impl NodeBackend {
    /// A scheduled drill has no `caller`.
    pub(crate) async fn begin_restore(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
        caller: Option<&Caller>,
    ) -> Result<RestoreView, Rejected> {
        self.begin_copy(source, target, asked, caller, None).await
    }

    /// With `recovers`, the drill that is `asked` becomes the temporary copy of a table recovery.
    pub(super) async fn begin_copy(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
        caller: Option<&Caller>,
        recovers: Option<Recovers>,
    ) -> Result<RestoreView, Rejected> {
        let (is_standby, delay) = (asked.purpose == RestorePurpose::Standby, standby_plan::delay_of(&asked));
        if is_standby {
            self.ensure_format(MOVING, "a standby cluster").await?;
        }
        // A table recovery wants the data, and no verdict on the repository.
        let purpose = if recovers.is_some() { RestorePurpose::NewCluster } else { asked.purpose };
        let planned = match self.best_plan(source, target, &RestoreBody { purpose, ..asked.clone() }).await {
            Err(Rejected::Conflict { why }) => {
                return Err(self.with_namesakes(why, source, asked.repository.as_deref(), caller).await);
            }
            planned => planned?,
        };
        let Planned { repository, cluster, plan, old_major, spec: (source_spec, outdated), lineage, unreadable } =
            planned;
        let record = self.consensus.record();
        let mut warnings = Vec::from_iter(outdated);
        warnings.extend(unreadable.first().map(|first| {
            format!("{first} is damaged, so the restore cannot use that backup; `pgstead backup verify {source}` lists all damage")
        }));
        if source.parse::<ClusterId>().is_err() {
            let others = Others { record: &record, own: Some(cluster), caller };
            warnings.extend(
                list_clusters::warn_of_namesakes(record.repository(&repository)?, source, cluster, &lineage, &others)
                    .await,
            );
        }
        let live = record.clusters.get(&cluster);
        let replaced = (asked.purpose == RestorePurpose::InPlace).then(|| self.cluster(cluster)).transpose()?;
        if let Some(live) = live {
            check_history(live, &plan)?;
        }
        // A dry run wakes no cluster.
        if replaced.as_ref().is_some_and(|held| !(held.is_confirmed() || (asked.dry_run && held.is_asleep()))) {
            return Err(refused(
                "the cluster has no leader that could hand over its clients; use `pgstead cluster restore` with a new name",
            ));
        }
        let mut source_spec = restored_spec::parse(source_spec)?;
        restored_spec::find_image(&record, &mut source_spec, &asked)?;
        warnings.extend(standby_plan::check_delay(delay, &source_spec, plan.moment)?);
        let (spec, left_out) = restored_spec::for_restore(&record, live, &source_spec, &asked)?;
        warnings.extend(restored_spec::warn_of_absent_settings(&source_spec, &asked));
        let of_backup = old_major.is_none().then_some(&plan.backup.spec);
        warnings.extend(of_backup.and_then(|of_backup| restored_spec::warn_of_other_image(&record, of_backup, &spec)));
        let (major, processor) = (plan.backup.postgres_major, &plan.backup.processor.clone());
        let placement = PlacementRequest::Restore { of: cluster, major, processor };
        spec.check()?;
        refuse_apply_delay(&source_spec.settings, &spec.settings)?;
        self.await_nodes(|record, facts| place(record, facts, &spec, placement).refused.is_none()).await;
        let takes_changes = matches!(asked.purpose, RestorePurpose::NewCluster | RestorePurpose::Standby);
        let mut new = self.new_cluster(spec.clone(), placement).map_err(|why| {
            match self.with_lacking_software(why, &spec, placement) {
                Rejected::Conflict { why } if recovers.is_some() => {
                    refused(format!("a table recovery needs a node whose pool can take a temporary copy: {why}"))
                }
                Rejected::Conflict { why } if takes_changes && self.is_held_by_regions(&spec, placement) => {
                    refused(format!("{why}. {}", restored_spec::how_to_leave_regions(&spec)))
                }
                other => other,
            }
        })?;
        if let Some(major) = old_major {
            self.ensure_format(MOVING, "a restore across an upgrade").await?;
            put_old_version_first(&record, &mut new, major)?;
        }
        if live.is_none() {
            // Lower the restored cluster's default memory to what its new hosts allow. pgstead chose that default for the source cluster's
            // hosts, which may have been larger.
            let here = self.default_memory(&new);
            new.spec.memory_default = new.spec.memory_default.map(|had| here.map_or(had, |here| here.min(had)));
        }
        // A restore drill skips the check of Postgres settings. It starts Postgres with them, so bad settings fail the drill instead of
        // preventing it.
        if asked.purpose != RestorePurpose::Drill && (spec.memory.is_some() || !spec.settings.is_empty()) {
            let checked = self.check_settings(new.members[0].node, None, new.postgres_major, &new.spec).await;
            checked.map_err(|refusal| match refusal {
                Rejected::Invalid { why } if asked.purpose == RestorePurpose::NewCluster => {
                    Rejected::Invalid { why: format!("{why}. {CHANGE_SETTINGS}") }
                }
                other => other,
            })?;
        }
        let mut restored = Restored {
            repository,
            cluster,
            name: source_spec.name,
            backup: plan.backup.id,
            stop: plan.stop,
            moment: plan.moment,
            last_timeline: plan.last_timeline.max(live.map(|live| live.last_timeline).unwrap_or_default()),
            size: plan.backup.contents.size,
            wal: plan.wal,
            keeps_passwords: asked.keep_passwords || replaced.is_some() || is_standby,
            verifiers: None,
            drill: asked.purpose == RestorePurpose::Drill,
            sql: asked.sql,
            recovers: recovers.map(Box::new),
            snapshot: None,
        };
        // A drill is there to test the backup.
        if !(is_standby || restored.tests_backup() || asked.from_backup.is_some()) {
            self.start_at_snapshot(&mut new, &mut restored).await;
        }
        self.check_room(&record, &new.spec, new.members.iter().map(|member| member.node), &restored)?;
        let mut takes_place = None;
        if let Some(replaced) = replaced {
            // An in-place restore keeps the replaced cluster's passwords and certificates, so that clients can still connect.
            restored.verifiers = self.present_passwords(&replaced).await;
            new.secrets = replaced.secrets;
            let kept_as = asked.keep_as.map_or_else(|| free_name(&record, &restored.name, "kept"), Ok)?;
            takes_place = Some(TakesPlace { operation: OperationId::from_uuid(Uuid::now_v7()), of: cluster, kept_as });
        } else if is_standby {
            // The passwords come with the source's WAL, so the record knows none of them.
            (new.secrets.owner_password, new.secrets.roles) = Default::default();
        } else if restored.keeps_passwords {
            new.secrets.roles.known = live.map(|live| live.secrets.roles.known.clone()).unwrap_or_default();
        }
        let operation = takes_place.as_ref().map_or(new.operation, |place| place.operation);
        let (operation, of) = restored.recovers.as_ref().map_or((operation, new.id), |it| (it.operation, it.into));
        let view = RestoreView {
            plan: (&restored).into(),
            nodes: new
                .members
                .iter()
                .filter_map(|member| record.nodes.get(&member.node))
                .map(|node| node.name.clone())
                .collect(),
            accepted: (!asked.dry_run).then_some(AcceptedView { operation, cluster: of, warnings: Vec::new() }),
            settings: pgstead_api::hidden_settings(new.spec.effective_settings()),
            left_out,
            warnings,
        };
        let (at, cluster) = (WallTime::now(), Box::new(new));
        let command = match is_standby {
            true => Command::CreateStandby {
                at,
                cluster,
                source: standby_plan::source_of(&restored, delay),
                restored: Some(restored),
            },
            false => Command::RestoreCluster { at, cluster, restored, takes_place },
        };
        if asked.dry_run {
            Record::clone(&record).apply(&command)?;
        } else {
            pgstead_api::audit::context::will_answer(200, &view);
            self.propose(command).await?;
        }
        Ok(view)
    }

    /// Adds other clusters of the same name to an error, because the wanted backups may belong to one of them.
    pub(super) async fn with_namesakes(
        &self,
        why: String,
        source: &str,
        only: Option<&str>,
        caller: Option<&Caller>,
    ) -> Rejected {
        let record = self.consensus.record();
        let live = find_archives::live(&record, source);
        let name = live.map_or(source, |live| &live.spec.name);
        let others = Others { record: &record, own: live.map(|live| live.id), caller };
        match list_clusters::namesakes(name, only, &others).await {
            Some(others) => refused(format!("{why}. {others}")),
            None => refused(why),
        }
    }

    /// Whether too few nodes can take the cluster, and its regions exclude some.
    fn is_held_by_regions(&self, spec: &ClusterSpec, placement: PlacementRequest<'_>) -> bool {
        let placed = place(&self.consensus.record(), &self.facts().unwrap_or_default(), spec, placement);
        placed.refused.is_some()
            && placed.judgement.nodes.iter().any(|node| matches!(node.against, Some(Against::OtherRegion { .. })))
    }

    /// Rewrites a restore's refusal if nodes lack software that the restore needs. `placement explain` cannot show that cause, because it
    /// does not know the spec in a backup.
    fn with_lacking_software(
        &self,
        refusal: Rejected,
        spec: &ClusterSpec,
        placement: PlacementRequest<'_>,
    ) -> Rejected {
        let placed = place(&self.consensus.record(), &self.facts().unwrap_or_default(), spec, placement);
        let lacking = placed.judgement.nodes.iter().filter_map(|node| match &node.against {
            Some(Against::LacksSoftware { what }) => Some(what.as_str()),
            _ => None,
        });
        let lacking = Vec::from_iter(lacking.collect::<BTreeSet<_>>()).join("; ");
        match refusal {
            Rejected::Conflict { .. } if placed.refused.is_some() && !lacking.is_empty() => refused(format!(
                "too few nodes can take the restored cluster, because some lack software that it uses; install the \
                 package for {lacking}. {CHANGE_SETTINGS}"
            )),
            other => other,
        }
    }

    /// Plans the restore from each repository. Prefers the newest version and timeline, then the latest LSN, then the least WAL to replay.
    async fn best_plan(&self, source: &str, target: Option<Target>, asked: &RestoreBody) -> Result<Planned, Rejected> {
        let (mut plans, mut refusals, purpose) = (Vec::new(), Vec::new(), asked.purpose);
        // The latest state, or the newest restore point of a name, can be found only in a repository that has all WAL.
        let needs_all = matches!(target, None | Some(Target::Named(_)))
            && asked.repository.is_none()
            && purpose != RestorePurpose::Drill;
        let (mut has_all, delay) = (false, standby_plan::delay_of(asked));
        for (repository, found) in find_archives::find(&self.backups.nodes, source, asked.repository.as_deref()).await?
        {
            let (target, is_behind) = (target.clone(), found.as_ref().is_ok_and(|source| source.is_behind));
            let (record, name, from_backup) = (self.consensus.record(), repository.clone(), asked.from_backup);
            let planned = async {
                let Source { archive, catalog, asleep, .. } = found?;
                // Fail the restore drill if the repository's `FORMAT` object is damaged. The drill would pass by using the repository's key
                // from the record, but a real restore after the loss of all hosts has no record.
                if let Some(object) = catalog.damaged_format.first().filter(|_| purpose == RestorePurpose::Drill) {
                    anyhow::bail!(
                        "{object} is missing or damaged; run `pgstead repository repair {name}` before a drill"
                    );
                }
                blocking(move || {
                    let target = match purpose {
                        RestorePurpose::Standby => standby_plan::first_backup(&catalog, delay)?,
                        _ => target.unwrap_or_else(|| default_target(purpose, &catalog, from_backup)),
                    };
                    // A sleeping cluster sends no signs of life, so its restorable times end where its sleep begins.
                    let target = match target {
                        Target::Time(at) if asleep.is_some_and(|asleep| asleep.contains(&at)) => Target::Latest,
                        other => other,
                    };
                    let named = archive.cluster;
                    let lineage = Vec::from_iter(catalog.origin.iter().map(|origin| origin.cluster).chain([named]));
                    let (archive, catalog, mut plan) = plan_across(archive, catalog, &target)?;
                    if purpose == RestorePurpose::InPlace && archive.cluster != named {
                        return Err(Error::Refused(BEFORE_UPGRADE.into()));
                    }
                    if let Some(backup) = from_backup {
                        plan = plan.starting_from(&catalog, backup)?;
                    }
                    let live = record.clusters.get(&archive.cluster);
                    let stored = if live.is_some() { None } else { archive.newest_spec()? };
                    let spec = restored_spec::newest_spec(live, stored, &catalog);
                    let old_major = catalog.upgrade_after(plan.backup.id).map(|origin| origin.from_major);
                    Ok(Planned {
                        repository: name,
                        cluster: archive.cluster,
                        plan,
                        old_major,
                        spec,
                        lineage,
                        unreadable: catalog.unreadable,
                    })
                })
                .await
            };
            match planned.await {
                Ok(planned) => {
                    has_all |= !is_behind;
                    plans.push(planned);
                }
                Err(why) => refusals.push(format!("repository {repository}: {why:#}")),
            }
        }

        let best = plans.into_iter().max_by_key(|Planned { plan, .. }| {
            (plan.backup.postgres_major, plan.last_timeline, plan.stop, std::cmp::Reverse(plan.wal))
        });
        match best {
            Some(Planned { repository: name, plan, .. }) if needs_all && !(has_all && refusals.is_empty()) => refusals.push(format!(
                "repository {name} restores the state as of {}, but the leader or another repository may have newer \
                 commits; to restore without them, pass --repository {name}",
                plan.moment
            )),
            Some(best) => return Ok(best),
            None => {}
        }
        Err(refused(refusals.join("; ")))
    }

    /// Checks that each node's pool has space for the restore, plus a reserve for the other clusters in that pool.
    pub(crate) fn check_room(
        &self,
        record: &Record,
        spec: &ClusterSpec,
        nodes: impl Iterator<Item = NodeId>,
        restored: &Restored,
    ) -> Result<(), Rejected> {
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        // Only its node learns which files the copy of a table recovery needs, and checks the space for them.
        let room = if restored.recovers.is_some() && !spec.is_in_vm() { 2 * restored.wal.0 } else { restored.room().0 };
        for node in nodes.filter_map(|node| record.nodes.get(&node)) {
            let storage = view.observed.nodes.get(&node.id).and_then(|seen| seen.report.storage.as_ref());
            let Some(pool) = storage.and_then(|storage| storage.pool_for(spec.storage_class.as_deref())) else {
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

/// The first member restores the backup, so its host needs the version from before the upgrade too.
fn put_old_version_first(record: &Record, new: &mut NewCluster, major: u16) -> Result<(), Rejected> {
    if new.spec.image.is_some() {
        let why = format!("the backup is from before an upgrade; add an image of Postgres {major} too");
        return if record.images.values().any(|image| image.major == major) { Ok(()) } else { Err(refused(why)) };
    }
    let nodes = || new.members.iter().filter_map(|member| record.nodes.get(&member.node));
    let first = nodes().position(|node| node.postgres_majors.contains(&major)).ok_or_else(|| {
        let names = nodes().map(|node| node.name.as_str()).collect::<Vec<_>>().join(" or ");
        refused(format!("the backup is from before an upgrade; install Postgres {major} on {names} too"))
    })?;
    new.members.swap(0, first);
    Ok(())
}

/// Refuses a plan that replays WAL which a failover has abandoned. A repository may have such WAL if it has none from the new leader.
fn check_history(live: &ClusterRecord, plan: &Plan) -> Result<(), Rejected> {
    let newest = live.history.last().map(|entry| entry.timeline).filter(|newest| *newest > plan.last_timeline);
    let forks = newest.map(|newest| live.ancestry(newest)).unwrap_or_default();
    match forks.iter().find(|(timeline, fork)| *timeline == plan.stop.timeline && *fork < plan.stop.lsn) {
        Some((_, fork)) => Err(refused(format!(
            "a failover has abandoned the WAL after {fork}, and the repository has nothing from the new leader; choose --position {fork}"
        ))),
        None => Ok(()),
    }
}

fn default_target(purpose: RestorePurpose, catalog: &Catalog, from_backup: Option<BackupId>) -> Target {
    let mut ranges = catalog.restorable();
    if let Some(backup) = from_backup.and_then(|id| catalog.backup(id).ok()) {
        ranges.retain(|range| (range.from..=range.until).contains(&backup.finished));
        ranges.iter_mut().for_each(|range| range.from = backup.finished);
    }
    match ranges.last().filter(|_| purpose == RestorePurpose::Drill) {
        Some(range) => {
            let random = Uuid::now_v7().as_u64_pair().1;
            Target::Time(Moment(
                range.from.0.saturating_add_unsigned(random % (range.until.0.abs_diff(range.from.0) + 1)),
            ))
        }
        None => Target::Latest,
    }
}
