//! Whether the cluster's status shows that it has reacted to a fault. Pure.

use crate::drill::aim::Hit;
use crate::drill::parts::{Action, Aim, Fault};
use pgstead_api::view::{ClusterView, MemberView, Phase, Role};
use pgstead_types::FindingCode;

/// WAL is sent every few seconds. Beyond this, a sending has failed.
const WAL_LATE_MS: u64 = 5000;

pub fn has_reacted(fault: &Fault, before: &ClusterView, now: &ClusterView, hit: &Hit) -> bool {
    let is_hit = |member: &&MemberView| hit.contains(&member.node.name);
    let leader_is_hit =
        |view: &ClusterView| view.members.iter().filter(is_hit).any(|member| member.role == Role::Leader);
    let has_new_leader = now.epoch > before.epoch && now.phase == Phase::Confirmed;
    match fault.action {
        Action::LoseRepository => now.backups.iter().all(|one| one.wal_age_ms > Some(WAL_LATE_MS)),
        // Nothing needs the line between two standbys' regions, unless the controller is in one of them.
        Action::LineCut => fault.other_end == Some(Aim::StandbyRegion) || !now.members.iter().all(MemberView::is_well),
        // The same member may lead again.
        Action::KillPostmaster if leader_is_hit(before) => has_new_leader,
        action if action.ends_leader() && leader_is_hit(before) => has_new_leader && !leader_is_hit(now),
        _ if fault.on.contains(&Aim::Quorum) => {
            now.findings.iter().any(|finding| finding.code == FindingCode::NoQuorum)
        }
        action if action.takes_host() => !now.members.iter().filter(is_hit).any(MemberView::is_well),
        Action::FillDisk => now.findings.iter().any(|finding| finding.code == FindingCode::PoolFull),
        _ => true,
    }
}
