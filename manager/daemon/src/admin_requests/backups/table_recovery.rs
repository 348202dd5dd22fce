//! The controller's part of a table recovery: it finds the target, orders the temporary copy, and records the steps of the copy's node.

use super::api_errors::refused;
use super::losses::{find_accident, last_drop};
use crate::admin_requests::node_backend::{NodeBackend, PROPOSE_TIMEOUT};
use crate::admin_requests::rollback::free_name;
use crate::backups::carrier::{Login, Recovery};
use crate::backups::table_recovery::Standing;
use crate::network::calls::{Declined, Incoming};
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{RecoveryAsked, RecoveryTarget, RestoreBody, RestorePurpose};
use pgstead_api::caller::Caller;
use pgstead_api::view::RestoreView;
use pgstead_types::backups::{LossFilter, Objects, Target, Undone};
use pgstead_types::record::{Command, OPERATOR, Recovers, RecoveryStep, SITES};
use pgstead_types::spec::Runtime;
use pgstead_types::{Bytes, ClusterId, OperationId, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// The record refuses a recovery until a chore has cleaned up after the last one. That usually takes a moment.
const CLEAN_UP_TIME_MAX: Duration = Duration::from_secs(15);

impl NodeBackend {
    pub(super) async fn begin_table_recovery(
        &self,
        into: ClusterId,
        asked: RecoveryAsked,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected> {
        let RecoveryAsked { mut wanted, names_database, target, mut repository, dry_run } = asked;
        self.ensure_format(OPERATOR, "a table recovery").await?;
        let (record, cluster) = (self.consensus.record(), self.cluster(into)?);
        record.check_can_recover(&cluster)?;
        let (source, mut warnings) = (&cluster.spec.name, Vec::new());
        let is_declared = cluster.spec.databases.contains_key(&wanted.database);
        let (is_undo, mut from_backup) = (matches!(target, RecoveryTarget::Undo { .. }), None);
        if is_declared && !is_undo && wanted.objects == Objects::Database && wanted.rename.is_none() {
            return Err(refused(format!(
                "the cluster's spec names database {}, so pgstead creates an empty one after a drop. Recover it with \
                 --as, and then swap the two names with ALTER DATABASE ... RENAME in one transaction",
                wanted.database
            )));
        }
        let target = match target {
            RecoveryTarget::Undo { undone, again } => {
                self.ensure_format(SITES, "the undo of an accident").await?;
                if cluster.spec.environment().runtime == Runtime::Vm {
                    return Err(refused(
                        "a cluster in microVMs cannot undo an accident in place; recover its tables with --as",
                    ));
                }
                let located = find_accident(&self.backups, source, repository.as_deref(), undone).await?;
                let (first, found) = (located.found.accident.first, located.found);
                if let Some(why) = found.obstacle {
                    return Err(refused(format!(
                        "{undone} cannot be undone in place, because {why}; name the tables or the database, and give --before {first}"
                    )));
                }
                warnings = located.warnings;
                warnings.extend(found.earlier.map(|earlier| {
                    format!(
                        "this loss is part of a run, whose earlier transactions stay; --undo {earlier} undoes all of it"
                    )
                }));
                (wanted.database, wanted.objects) = (found.database, Objects::Accident(found.accident));
                if let Some(at) = self.consensus.record().undone_at(into, &wanted).filter(|_| !again) {
                    let why = format!(
                        "{undone} was already undone at {at}. A second undo also takes back later work that has made the same \
                         changes, such as a row that was deleted on purpose; if you want that, give --again"
                    );
                    if !dry_run {
                        return Err(refused(why));
                    }
                    warnings.push(why);
                }
                (repository, from_backup) = (Some(located.repository), Some(located.backup));
                Target::Position(found.end)
            }
            RecoveryTarget::At(Target::BeforeLoss(id)) if !names_database => {
                // The plan of the restore explains an id that is wrong.
                match find_accident(&self.backups, source, repository.as_deref(), Undone::From(id)).await {
                    Ok(located) => wanted.database = located.found.database,
                    Err(_) => {
                        warnings.push(format!("the database of loss {id} is unknown, so {} is taken", wanted.database))
                    }
                }
                Target::BeforeLoss(id)
            }
            RecoveryTarget::At(target) => target,
            RecoveryTarget::BeforeDrop => {
                let filter = |schema: Option<&String>, table: Option<&String>| LossFilter {
                    database: names_database.then(|| wanted.database.clone()),
                    schema: schema.cloned(),
                    table: table.cloned(),
                    ..LossFilter::default()
                };
                let filters = match &wanted.objects {
                    Objects::Tables(all) => {
                        all.iter().map(|one| filter(one.schema.as_ref(), Some(&one.name))).collect()
                    }
                    Objects::Schema(schema) => vec![filter(Some(schema), None)],
                    Objects::Database | Objects::Accident(_) => vec![filter(None, None)],
                };
                let dropped = last_drop(&self.backups, source, repository.as_deref(), &filters).await?;
                if let Some(object) = dropped.objects.first() {
                    wanted.database.clone_from(&object.database);
                }
                if let Objects::Tables(tables) = &mut wanted.objects {
                    for (table, object) in tables.iter_mut().zip(dropped.objects) {
                        table.schema = table.schema.take().or(object.schema);
                    }
                }
                warnings = dropped.warnings;
                Target::BeforeLoss(dropped.id)
            }
        };
        self.await_cluster(into, CLEAN_UP_TIME_MAX, |held| held.recovery_to_clean_up().is_none()).await;
        let name = Some(free_name(&record, source, "recovery")?);
        let body =
            RestoreBody { purpose: RestorePurpose::Drill, name, repository, from_backup, ..RestoreBody::default() };
        let recovers = Recovers { operation: OperationId::from_uuid(Uuid::now_v7()), into, wanted, dry_run };
        let mut view = self.begin_copy(&into.to_string(), Some(target), body, Some(caller), Some(recovers)).await?;
        view.warnings.append(&mut warnings);
        Ok(view)
    }

    pub(crate) async fn take_recovery_step(
        &self,
        call: &Incoming,
        recovery: Recovery,
        step: Option<RecoveryStep>,
    ) -> Result<Standing, Declined> {
        // The copy's node loads again unless it hears of an allowed commit, so the answer must not come from an old record.
        self.consensus.confirm_leadership(PROPOSE_TIMEOUT).await.map_err(Declined::unavailable)?;
        let (Recovery { cluster, operation }, record) = (recovery, self.consensus.record());
        let ended = || "the recovery has ended".to_string();
        let copy = recovery.copy(&record).ok_or_else(ended)?;
        call.only_from(copy.members.values().next().map(|member| member.node))?;
        if let Some(step) = step {
            match self.propose(Command::TableRecovery { at: WallTime::now(), cluster, operation, step }).await {
                Ok(_) => {}
                Err(Rejected::Refused(why)) => return Err(why.to_string().into()),
                Err(why) => return Err(Declined::unavailable(why)),
            }
        }
        let view = self.controller.view().ok_or_else(|| Declined::unavailable("the controller is changing"))?;
        let into = self.cluster(cluster).map_err(|_| ended())?;
        let rooms = into.members.values().filter_map(|member| {
            let storage = view.observed.nodes.get(&member.node)?.report.storage.as_ref()?;
            let pool = storage.pool_for(into.spec.storage_class.as_deref())?;
            // As in a restore, a reserve stays for the other clusters in the pool.
            Some(Bytes(pool.free.0 - (pool.free.0 / 2).min(pool.total.0 / 10)))
        });
        let room = rooms.min();
        let recovery = into.planned.recovery.ok_or_else(ended)?;
        Ok(Standing { stage: recovery.stage, room, report: recovery.report })
    }

    /// Cleans up after the cluster's last recovery, unless that is done.
    pub(crate) async fn drop_recovery_login(&self, cluster: ClusterId) -> Result<(), Rejected> {
        let last = self.cluster(cluster)?.recovery_to_clean_up().map(|last| last.asked.operation);
        let Some(operation) = last else { return Ok(()) };
        let dropped = Recovery { cluster, operation }.ensure(&self.backups.nodes, Login::Dropped).await;
        dropped.map_err(refused)?;
        let step = RecoveryStep::CleanUp;
        self.propose(Command::TableRecovery { at: WallTime::now(), cluster, operation, step }).await.map(drop)
    }
}
