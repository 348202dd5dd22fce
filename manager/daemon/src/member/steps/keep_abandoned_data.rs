//! Protects and reports a member's abandoned data: a data directory that returned after it was declared lost.

use pgstead_replication::InstanceConfig;
use pgstead_types::{Finding, FindingCode};
use std::collections::BTreeSet;
use std::path::Path;

/// Whether the member's data directory is on this volume and the volume is present. Otherwise, finding no abandoned data beside that
/// directory does not prove that the volume has none.
pub fn is_on_volume(volume: &Path, data_dir: &Path) -> bool {
    data_dir.starts_with(volume) && volume.is_dir()
}

/// Returns a finding that tells the operator where a member's abandoned data directories are kept. If `own` is set, the member is being
/// removed, and its current data directory is listed too.
pub fn finding(config: &InstanceConfig, kept: &BTreeSet<u32>, name: &str, own: bool) -> Option<Finding> {
    let paths = kept.iter().map(|number| config.abandoned_data(*number)).chain(own.then(|| config.data_dir.clone()));
    describe(&Vec::from_iter(paths.map(|path| path.display().to_string())), name, config.vm.is_some())
}

fn describe(paths: &[String], name: &str, is_in_vm: bool) -> Option<Finding> {
    let place = if is_in_vm { ", on the disk of its microVM" } else { "" };
    let text = format!(
        "abandoned data of {name} is kept in {}{place}: remove it when it is no longer needed",
        paths.join(" and ")
    );
    (!paths.is_empty()).then(|| Finding::info(FindingCode::DataKept, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mounted_volume_counts_as_inspected() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("pgdata");
        assert!(is_on_volume(directory.path(), &data) && !is_on_volume(&directory.path().join("another"), &data));
        let unmounted = directory.path().join("unmounted");
        assert!(!is_on_volume(&unmounted, &unmounted.join("pgdata")));
    }

    #[test]
    fn the_finding_names_every_place() {
        assert_eq!(describe(&[], "app-1", false), None);
        let told = describe(&["/v/pgdata.given-up-11".into(), "/v/pgdata".into()], "app-1", false).unwrap();
        assert!(told.message.contains("in /v/pgdata.given-up-11 and /v/pgdata:"), "{told}");
        assert!(describe(&["/v/pgdata".into()], "app-1", true).unwrap().message.contains("disk of its microVM"));
    }
}
