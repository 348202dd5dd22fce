//! Reports what came with another server's data: pages without checksums, and a new tablespace that a standby cluster does not replay.

use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{MemberReport, PostgresSeen};
use pgstead_types::{Finding, FindingCode};

/// Checksums change only while Postgres is down, so a running member's control file is read once.
#[derive(Default)]
pub struct TakenData {
    lacks_checksums: bool,
    is_current: bool,
}

impl TakenData {
    pub async fn add_to(&mut self, seen: &mut MemberReport, instance: &AnyInstance, cluster: &ClusterRecord) {
        if seen.identity().is_none() {
            *self = Self::default();
            return;
        }
        let is_down = matches!(seen.postgres, PostgresSeen::Down { .. });
        let answers = seen.as_primary().is_some() || seen.as_standby().is_some();
        if is_down || (answers && !self.is_current) {
            let read = instance.has_checksums().await.ok();
            *self = Self { lacks_checksums: read.map_or(self.lacks_checksums, |has| !has), is_current: read.is_some() };
        }
        seen.lacks_checksums = self.lacks_checksums;
        let Some(member) = cluster.members.get(&seen.member) else { return };
        let (name, about) = (&member.name, |finding: Finding| finding.on_cluster(cluster.id).on_member(member.id));
        if self.lacks_checksums {
            let text = format!(
                "{name} has no data checksums, so damaged pages go unnoticed; `pgstead member checksums {name}` turns them on"
            );
            seen.findings.push(about(Finding::info(FindingCode::NoChecksums, text)));
        }
        if is_down && cluster.following.is_some() && instance.on_host().is_ok_and(|it| it.has_failed_at_tablespace()) {
            let text = format!(
                "the source has created a tablespace, and {name} cannot replay that without writing outside its volume; delete the \
                 cluster, and import it again"
            );
            seen.findings.push(about(Finding::error(FindingCode::TablespaceNotReplayed, text)));
        }
    }
}
