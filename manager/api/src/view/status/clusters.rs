//! One cluster as a row of the status: its level, its most notable fact, and each member in one word.

use super::answer::{Condition, Impact, Level, StatusClusterView, StatusMemberView};
use super::forecasts::Forecasts;
use super::leader_changes::LeaderChange;
use super::words::{count, counted};
use crate::view::health::judge;
use crate::view::{FindingView, Health, MemberView, Role, RpoState, RpoView, World};
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Finding, FindingCode, Severity};

/// A standby that lags by more is no target for a switchover.
const BEHIND_BYTES: u64 = 16 << 20;
/// A failover stays the reason for this long, because few people see one live.
const FAILOVER_SHOWN_MS: i64 = 3_600_000;

/// `findings` are the cluster's own, most severe first. The second result is a finding that explains a bad health, if none does.
pub(super) fn row(
    world: &World<'_>,
    cluster: &ClusterRecord,
    findings: &[&Finding],
    last_change: Option<&LeaderChange>,
    forecasts: &mut Forecasts,
) -> (StatusClusterView, Option<Finding>) {
    let members: Vec<MemberView> =
        cluster.members.values().map(|member| MemberView::new(world, cluster, member)).collect();
    let (health, why) = judge(world, cluster, &members);
    let rests = cluster.sleeps()
        && health == Health::Healthy
        && findings.iter().all(|finding| finding.severity == Severity::Info);
    let inactive = why_inactive(cluster, health).or(rests.then_some(ASLEEP));
    let impacts = match inactive {
        None => forecasts.add(world, cluster, &members),
        Some(_) => vec![Impact::Nothing; members.len()],
    };
    let mut members: Vec<StatusMemberView> =
        members.into_iter().zip(impacts).map(|(member, if_lost)| compact(world, member, if_lost)).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let with = |severity| count(findings.iter().filter(|finding| finding.severity == severity));
    let mut row = StatusClusterView {
        id: cluster.id,
        name: cluster.spec.name.clone(),
        project: cluster.spec.project_name().to_string(),
        postgres_major: cluster.postgres_major,
        level: Level::Inactive,
        health,
        reason: inactive.unwrap_or_default().to_string(),
        why,
        takes_writes: Some(false),
        standby: cluster.serves_only_reads(),
        asleep: cluster.is_asleep(),
        rpo: RpoView::new(world, cluster).state,
        members,
        last_change: last_change.and_then(|change| change.view(cluster)),
        // Only the rows of an answer get them.
        backups: Vec::new(),
        errors: with(Severity::Error),
        warnings: with(Severity::Warning),
    };
    if inactive.is_some() {
        return (row, None);
    }
    let Some(observed) = world.observed else {
        (row.level, row.reason, row.takes_writes) = (Level::Unknown, "Not observed".to_string(), None);
        return (row, None);
    };
    row.takes_writes = Some(!row.standby && matches!(health, Health::Healthy | Health::Degraded));
    let failed_over_ms = last_change.filter(|change| change.failover).map(|change| observed.at.0 - change.confirmed.0);
    let title = || findings.first().map(|finding| FindingView::new(world, finding).title).unwrap_or_default();
    let needed = cluster.config().map_or(0, |config| config.sync_set.needed);
    (row.level, row.reason) = (level(&row), reason(&row, u32::from(needed), failed_over_ms, title));
    if row.level == Level::Ok && !cluster.may_act_unasked() {
        row.reason = "Paused".to_string();
    }
    let is_unexplained = health != Health::Healthy && row.errors + row.warnings == 0;
    row.warnings += u32::from(is_unexplained);
    let explanation =
        is_unexplained.then(|| Finding::warning(FindingCode::NotHealthy, &row.why).on_cluster(cluster.id));
    (row, explanation)
}

/// The reason in the row of a healthy cluster that sleeps.
pub(super) const ASLEEP: &str = "Asleep";

fn why_inactive(cluster: &ClusterRecord, health: Health) -> Option<&'static str> {
    match health {
        Health::Creating => Some("Being created"),
        Health::Deleted => Some("Deleted"),
        Health::Deleting => Some("Being deleted"),
        _ => cluster.aside.map(|_| "Kept aside"),
    }
}

fn compact(world: &World<'_>, member: MemberView, if_lost: Impact) -> StatusMemberView {
    let seen = member.observed.as_ref().filter(|seen| !seen.stale);
    let lag_bytes = seen.and_then(|seen| seen.lag_bytes);
    let condition = match (world.is_reachable(member.node.id), seen) {
        (Some(false), _) => Condition::Lost,
        (_, None) => Condition::Unknown,
        (_, Some(_)) if !member.is_well() => Condition::Down,
        (_, Some(seen)) if lag_bytes.max(seen.replay_lag_bytes) > Some(BEHIND_BYTES) => Condition::Behind,
        (_, Some(_)) => Condition::Healthy,
    };
    let MemberView { id, name, node, role, in_sync_set, upstream, differs, .. } = member;
    StatusMemberView { id, name, node, role, in_sync_set, condition, lag_bytes, upstream, differs, if_lost }
}

fn level(row: &StatusClusterView) -> Level {
    let is_unhealthy = |member: &StatusMemberView| member.condition != Condition::Healthy;
    if (row.takes_writes != Some(true) && !row.standby) || row.errors > 0 {
        Level::Error
    } else if row.health != Health::Healthy || row.warnings > 0 || row.members.iter().any(is_unhealthy) {
        Level::Warning
    } else {
        Level::Ok
    }
}

/// `title` gives the title of the cluster's worst finding.
fn reason(row: &StatusClusterView, needed: u32, failed_over_ms: Option<i64>, title: impl Fn() -> String) -> String {
    let with = |condition| count(row.members.iter().filter(|member| member.condition == condition));
    let standbys = row.members.iter().filter(|member| member.role == Role::Standby);
    let streaming = count(standbys.filter(|member| matches!(member.condition, Condition::Healthy | Condition::Behind)));
    let (lost, down, behind) = (with(Condition::Lost), with(Condition::Down), with(Condition::Behind));
    let same_leader = row.last_change.as_ref().is_some_and(|change| change.same_leader);
    let verb = if same_leader { "Recovered" } else { "Failed over" };
    match (row.health, failed_over_ms) {
        (Health::NoLeader, _) => "No leader".to_string(),
        (Health::WritesWait, _) => "Writes wait".to_string(),
        _ if row.rpo == RpoState::Unbounded => "Commits have one copy".to_string(),
        _ if row.errors > 0 => title(),
        _ if lost + down > 0 && streaming <= needed => "No standby to spare".to_string(),
        (_, Some(..60_000)) => format!("{verb} just now"),
        (_, Some(ms @ ..FAILOVER_SHOWN_MS)) => format!("{verb} {} min ago", ms / 60_000),
        _ if lost > 0 => counted(lost, "member is lost", "members are lost"),
        _ if down > 0 => counted(down, "standby is down", "standbys are down"),
        _ if behind > 0 => counted(behind, "standby is behind", "standbys are behind"),
        _ if row.warnings > 0 => title(),
        (Health::Healthy, _) if row.standby => "Serves only reads".to_string(),
        (Health::Healthy, _) => "Healthy".to_string(),
        _ => "Degraded".to_string(),
    }
}
