//! The checks for projects that come before the record's own: the format version, and the real sizes of volumes.

use super::node_backend::NodeBackend;
use pgstead_api::backend::Rejected;
use pgstead_types::Bytes;
use pgstead_types::record::{CONSOLE, ClusterRecord, Refusal};
use pgstead_types::spec::ClusterSpec;

impl NodeBackend {
    /// Refuses a project or a project's token until every host knows projects.
    pub(super) async fn await_projects_format(&self) -> Result<(), Rejected> {
        if !self.consensus.record().has_format(CONSOLE) {
            self.await_first_reports().await;
            self.try_begin_format().await;
        }
        self.check_format(CONSOLE, "a project")
    }

    /// Refuses a new spec for `held` that its project has no room for. The record checks the quotas again.
    pub(crate) fn check_quotas(&self, held: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        let record = self.consensus.record();
        record.check_project(Some(held), spec)?;
        if record.quotas_of(spec.project_name()).is_none_or(|quotas| quotas.storage.is_none()) {
            return Ok(());
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let reports = view.observed.nodes.values().flat_map(|seen| &seen.report.members);
        let mut own = reports.filter(|report| held.members.contains_key(&report.member));
        match own.find_map(|report| why_uncounted(&held.spec, spec, [report.volume_size, report.wal_volume_size])) {
            Some(why) => Err(Refusal::OverQuota { why }.into()),
            None => Ok(()),
        }
    }
}

/// Volumes never shrink. A spec that lowers a size below a member's data or WAL volume would free quota that is still in use.
fn why_uncounted(before: &ClusterSpec, after: &ClusterSpec, volumes: [Option<Bytes>; 2]) -> Option<String> {
    let keys = [
        ("volume_limit", before.volume_limit, after.volume_limit),
        ("wal_volume_size", before.wal_volume_size, after.wal_volume_size),
    ];
    keys.into_iter().zip(volumes).find_map(|((key, had, asked), volume)| {
        let volume = volume?;
        (asked < had && asked.is_none_or(|asked| asked.0 < volume)).then(|| {
            format!(
                "a member of {} has a volume of {volume}, and volumes never shrink; the storage quota of project {} \
                 counts {key}, so keep it at that size or above",
                after.name,
                after.project_name()
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_may_fall_to_the_size_of_the_volumes_and_no_further() {
        let spec = |limit: &str, wal: &str| ClusterSpec {
            volume_limit: limit.parse().ok(),
            wal_volume_size: wal.parse().ok(),
            ..ClusterSpec::named("app")
        };
        let (before, volumes) = (spec("100GB", "8GB"), [Some(Bytes(40 << 30)), Some(Bytes(8 << 30))]);
        assert_eq!(why_uncounted(&before, &spec("40GB", "8GB"), volumes), None);
        assert!(why_uncounted(&before, &spec("39GB", "8GB"), volumes).unwrap().contains("volume_limit"));
        assert!(why_uncounted(&before, &spec("100GB", "none"), volumes).unwrap().contains("wal_volume_size"));
        assert_eq!(why_uncounted(&before, &spec("1GB", "4GB"), [None, None]), None, "a directory has no size");
        assert_eq!(why_uncounted(&spec("10GB", "8GB"), &spec("10GB", "8GB"), volumes), None, "nothing is lowered");
    }
}
