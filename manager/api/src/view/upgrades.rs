//! Major upgrades as the API shows them. They come from the record alone.

use super::ClusterRef;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Record, Source};
use pgstead_types::upgrades::{Upgrade, UpgradeKind, UpgradeStage, calc_elapsed_ms};
use pgstead_types::{OperationId, WallTime};
use serde::{Deserialize, Serialize};

/// A major upgrade, a rehearsal or an undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeView {
    #[schema(value_type = String, format = "uuid")]
    pub operation: OperationId,
    /// `rehearsal`, `upgrade` or `undo`.
    #[schema(value_type = String, example = "upgrade")]
    pub kind: UpgradeKind,
    /// The cluster that has the clients. Its id changes in the pause.
    pub cluster: ClusterRef,
    /// The major version before.
    pub from: u16,
    /// The major version afterwards.
    pub to: u16,
    /// `forking`, `following`, `preparing`, `sealing`, `sealed`, `converted`, `catching_up`, `cutting_over`,
    /// `stopping`, `opening`, `analyzing` or `ended`.
    #[schema(value_type = String, example = "following")]
    pub stage: UpgradeStage,
    /// The stage belongs to the rehearsal.
    pub rehearsing: bool,
    /// The current step in words. Absent after the end.
    pub progress: Option<String>,
    /// The rest of the pause or of `ANALYZE`, going by the rehearsal.
    pub time_left_ms: Option<u64>,
    /// Why it was abandoned.
    pub failure: Option<String>,
    pub obstacles: Vec<UpgradeObstacleView>,
    /// The number of tables in all databases.
    pub tables: Option<u64>,
    /// The pause that the rehearsal measured, once it has passed.
    pub expected_pause_ms: Option<u64>,
    /// When the old cluster stopped taking writes.
    pub paused_at: Option<String>,
    /// The time from then until the new leader admitted clients.
    pub pause_ms: Option<u64>,
    /// The data sent to each standby, after the end.
    pub standbys: Vec<UpgradedStandbyView>,
    /// The cluster on which the work is done, until the end.
    pub copy: Option<ClusterRef>,
    /// The upgraded fork that a rehearsal has kept.
    pub fork: Option<ClusterRef>,
    /// The stopped cluster to which an undo goes back.
    pub kept: Option<ClusterRef>,
    pub kept_until: Option<String>,
    /// The link by which the old cluster gets the new writes.
    pub way_back: Option<String>,
    /// These tables are empty after the upgrade.
    pub unlogged_tables: Vec<String>,
    /// The databases whose text indexes are rebuilt within the pause.
    pub reindexed: Vec<String>,
    /// Work that is left to the operator.
    pub to_do: Vec<String>,
}

/// A reason why the cluster cannot be upgraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeObstacleView {
    pub problem: String,
    pub remedy: String,
}

/// How a standby got the upgraded data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradedStandbyView {
    pub member: String,
    /// It began with a snapshot on its own host. Otherwise it was copied before the pause.
    pub from_snapshot: bool,
    /// The size of the delta that it received. Absent if it was unreachable or is rebuilt.
    pub delta_bytes: Option<u64>,
}

impl UpgradeView {
    pub fn new(record: &Record, upgrade: &Upgrade) -> Self {
        let named = |cluster: &ClusterRecord| ClusterRef { id: cluster.id, name: cluster.spec.name.clone() };
        let (old, copy) = (record.clusters.get(&upgrade.of), upgrade.copy.and_then(|id| record.clusters.get(&id)));
        let is_real = upgrade.asked.kind != UpgradeKind::Rehearsal && !upgrade.is_rehearsing();
        let has_swapped = is_real && upgrade.failure.is_none() && !upgrade.can_be_abandoned();
        let has_succeeded = !upgrade.is_running() && upgrade.failure.is_none();
        let serving = if has_swapped { copy.or(old) } else { old.or(copy) };
        let kept = old.filter(|old| has_swapped && old.deleted().is_some());
        let survey = upgrade.survey.clone().unwrap_or_default();
        let obstacles = upgrade.obstacles.iter().cloned();
        let upgraded = copy.filter(|_| has_succeeded && upgrade.asked.kind == UpgradeKind::Upgrade);
        Self {
            operation: upgrade.operation,
            kind: upgrade.asked.kind,
            cluster: serving.map_or_else(|| ClusterRef { id: upgrade.of, name: upgrade.of.to_string() }, named),
            from: upgrade.from_major,
            to: upgrade.asked.to_major,
            stage: upgrade.stage,
            rehearsing: upgrade.is_running() && upgrade.is_rehearsing(),
            progress: describe_upgrade(record, upgrade),
            time_left_ms: calc_time_left_ms(upgrade),
            failure: upgrade.failure.clone(),
            obstacles: obstacles.map(|one| UpgradeObstacleView { problem: one.problem, remedy: one.remedy }).collect(),
            tables: upgrade.survey.as_ref().map(|survey| survey.tables),
            expected_pause_ms: upgrade.rehearsed.filter(|_| !upgrade.asked.online).map(|rehearsed| rehearsed.pause_ms),
            paused_at: upgrade.paused_at.filter(|_| is_real).map(|at| at.to_string()),
            pause_ms: upgrade.pause_ms.filter(|_| is_real),
            standbys: upgraded
                .filter(|_| !upgrade.asked.online)
                .map(|copy| standbys(upgrade, copy))
                .unwrap_or_default(),
            fork: copy.filter(|fork| has_succeeded && !is_real && fork.check_active().is_ok()).map(named),
            copy: copy.filter(|_| upgrade.is_running()).map(named),
            kept: kept.map(named),
            way_back: copy
                .filter(|_| has_swapped && kept.is_none())
                .and_then(|copy| record.way_back_of(copy.id))
                .map(|link| link.name.clone()),
            kept_until: kept.and_then(ClusterRecord::deleted).map(|deleted| deleted.until.to_string()),
            unlogged_tables: survey.unlogged,
            reindexed: survey.reindexed,
            to_do: old.into_iter().flat_map(|old| dependents(record, upgrade, old)).chain(survey.to_do).collect(),
        }
    }
}

/// A rehearsal also names what the upgrade itself would refuse.
fn dependents(record: &Record, upgrade: &Upgrade, old: &ClusterRecord) -> Vec<String> {
    let refusal = record.check_nothing_is_cut(old).err().filter(|_| upgrade.asked.kind == UpgradeKind::Rehearsal);
    refusal
        .map(|refusal| format!("before the upgrade: {refusal}"))
        .into_iter()
        .chain(cut_replicas(record, old))
        .collect()
}

/// Describes the standby clusters that follow the backups of `old`. They keep their data, so they are no obstacle.
pub(crate) fn cut_replicas(record: &Record, old: &ClusterRecord) -> Vec<String> {
    let follows = |other: &&ClusterRecord| {
        other.check_active().is_ok()
            && matches!(other.source(), Some(Source::Repository(from)) if from.cluster == old.id)
    };
    let names = record.clusters.values().filter(follows).map(|replica| &replica.spec.name);
    names.map(|name| format!("the replica {name} gets no commits from after the pause; create it again")).collect()
}

fn standbys(upgrade: &Upgrade, copy: &ClusterRecord) -> Vec<UpgradedStandbyView> {
    let head = copy.conversion.as_ref().map(|conversion| conversion.head);
    let standbys = copy.members.values().filter(|member| Some(member.id) != head);
    let views = standbys.map(|member| UpgradedStandbyView {
        member: member.name.clone(),
        from_snapshot: upgrade.seeded.contains(&member.id),
        delta_bytes: upgrade.sent.get(&member.id).map(|bytes| bytes.0),
    });
    views.collect()
}

/// `None` without a rehearsal to go by, and once the rehearsal's time is over.
fn calc_time_left_ms(upgrade: &Upgrade) -> Option<u64> {
    let rehearsed = upgrade.rehearsed.filter(|_| upgrade.is_running())?;
    let (expected_ms, since) = match upgrade.stage {
        UpgradeStage::Analyzing => (rehearsed.analyze_ms, upgrade.stage_began_at),
        UpgradeStage::Sealed if upgrade.is_online() => (rehearsed.pause_ms, upgrade.stage_began_at),
        _ if upgrade.is_online() => return None,
        _ => (rehearsed.pause_ms, upgrade.paused_at?),
    };
    expected_ms.checked_sub(calc_elapsed_ms(since, WallTime::now()))
}

pub(super) fn describe_upgrade(record: &Record, upgrade: &Upgrade) -> Option<String> {
    let to = upgrade.asked.to_major;
    let copy = upgrade.copy.and_then(|id| record.clusters.get(&id)).map_or("the copy", |copy| &copy.spec.name);
    let step = match upgrade.stage {
        UpgradeStage::Ended => return None,
        _ if upgrade.awaits_operator => {
            "it cannot go on after the recovery of the quorum; end it with --cancel".to_string()
        }
        UpgradeStage::Forking => "taking snapshots".to_string(),
        UpgradeStage::Following => {
            match record.upgrade_window_opens(upgrade, WallTime::now()).filter(|_| !upgrade.is_online()) {
                Some(opens) => format!("{copy} follows until the maintenance window opens at {opens}"),
                None => format!("waiting for the members of {copy} to catch up"),
            }
        }
        UpgradeStage::Preparing => format!("checking {copy} with Postgres {to}"),
        UpgradeStage::Sealing if upgrade.is_online() => {
            "publishing the tables; open transactions must end first".to_string()
        }
        UpgradeStage::CatchingUp => match record.upgrade_window_opens(upgrade, WallTime::now()) {
            Some(opens) => format!("{copy} subscribes until the maintenance window opens at {opens}"),
            None => format!("{copy} subscribes, and gets its standbys and backups"),
        },
        UpgradeStage::CuttingOver => format!("moving the writes to {copy}"),
        UpgradeStage::Analyzing if let Some(link) = record.link_of_upgrade(upgrade) => {
            format!("{copy} admits clients on Postgres {to}; removing the link {}", link.name)
        }
        UpgradeStage::Sealing => "writing checkpoints, then stopping the old leader".to_string(),
        UpgradeStage::Sealed => "running pg_upgrade".to_string(),
        UpgradeStage::Converted => format!("starting the members on Postgres {to}"),
        UpgradeStage::Stopping if upgrade.asked.way_back => format!("moving the writes back to {copy}"),
        UpgradeStage::Stopping => format!("stopping Postgres {}", upgrade.from_major),
        UpgradeStage::Opening => "promoting the leader".to_string(),
        UpgradeStage::Analyzing => format!("{copy} admits clients on Postgres {to}; running ANALYZE"),
    };
    let prefix = match upgrade.paused_at {
        _ if upgrade.is_rehearsing() => "rehearsal: ",
        Some(_) if upgrade.pause_ms.is_none() => "writes are paused: ",
        _ => "",
    };
    let left = calc_time_left_ms(upgrade).map(|ms| format!(", about {} s left", ms.div_ceil(1000)));
    Some(format!("{prefix}{step}{}", left.unwrap_or_default()))
}
