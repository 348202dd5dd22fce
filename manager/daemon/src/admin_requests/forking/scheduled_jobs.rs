//! Keeps a pg_cron before version 1.6 from running jobs in the rehearsal of a minor upgrade. It ignores `cron.launch_active_jobs`.

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_types::NodeId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::ClusterSpec;

const DATABASE: &str = "cron.database_name";
/// The launcher finds no jobs without its database. Its error in the server log shows this name.
const MISSING: &str = "pgstead_rehearsal_runs_no_jobs";

impl NodeBackend {
    /// `None` if the version is unknown, as in the kept copy of an installation that an undo starts.
    pub(super) fn pg_cron_in_rehearsal(&self, cluster: &ClusterRecord, node: NodeId) -> Option<String> {
        let upgrade = cluster.planned.minor.upgrade.as_ref().filter(|upgrade| !upgrade.undo)?;
        if let Some(image) = &upgrade.image {
            let record = self.consensus.record();
            return record.images.get(image)?.installation.extensions.get("pg_cron").cloned();
        }
        let view = self.controller.view()?;
        let software = view.observed.nodes.get(&node)?.report.software.as_ref()?;
        software.postgres.get(&cluster.postgres_major)?.extensions.get("pg_cron").cloned()
    }
}

pub(super) fn stop_old_pg_cron(spec: &mut ClusterSpec, version: Option<&str>) {
    let numbers: Vec<u32> = version.unwrap_or_default().split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    let is_loaded = spec.setting("shared_preload_libraries").is_some_and(|libraries| libraries.contains("pg_cron"));
    if is_loaded && numbers < vec![1, 6] {
        spec.settings.retain(|name, _| !name.eq_ignore_ascii_case(DATABASE));
        spec.settings.insert(DATABASE.to_string(), MISSING.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_or_unknown_pg_cron_loses_its_database() {
        let database = |library: &str, version: Option<&str>| {
            let mut spec = ClusterSpec::named("app");
            spec.settings.insert("shared_preload_libraries".to_string(), library.to_string());
            spec.settings.insert("Cron.Database_Name".to_string(), "app".to_string());
            stop_old_pg_cron(&mut spec, version);
            assert_eq!(spec.settings.len(), 2);
            spec.setting(DATABASE).unwrap().to_string()
        };
        for old in [Some("1.4-1"), Some("1.5"), Some("x"), None] {
            assert_eq!((database("pg_cron", old), database("pgaudit", old)), (MISSING.to_string(), "app".to_string()));
        }
        for new in ["1.6", "1.10", "2.0"] {
            assert_eq!(database("pg_cron", Some(new)), "app");
        }
    }
}
