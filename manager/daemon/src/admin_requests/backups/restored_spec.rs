//! The spec of a restored cluster: the source's newest spec, less the parts that a copy must not have, plus the operator's changes.

use crate::admin_requests::forking::{fork_spec, taker_spec};
use crate::admin_requests::rollback::free_name;
use pgstead_api::SpecChange;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_backups::Catalog;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::archive::{COMMAND, command_in, is_command};
use pgstead_types::spec::gateway::GatewaySpec;
use serde_json::Value;

const WORKERS: &str = "max_logical_replication_workers";

/// Returns the source's spec from the record, or else from the repository, or else, with a warning, from the newest backup.
pub fn newest_spec(live: Option<&ClusterRecord>, stored: Option<Value>, catalog: &Catalog) -> (Value, Option<String>) {
    match (live.and_then(|live| serde_json::to_value(&live.spec).ok()).or(stored), catalog.backups.last()) {
        (None, Some(last)) => {
            let warning = format!(
                "the repository has the source's spec only as it was at {}; repeat any later change",
                last.manifest.begun
            );
            (last.manifest.spec.clone(), Some(warning))
        }
        (spec, _) => (spec.unwrap_or_default(), None),
    }
}

pub fn parse(spec: Value) -> Result<ClusterSpec, Rejected> {
    pgstead_types::json::from_value(&spec).map_err(|why| Rejected::Conflict {
        why: format!("this backup was taken by a newer pgstead ({why}); upgrade pgstead"),
    })
}

/// A stored spec names its image as `name@digest`. This puts in the name that the digest has now, which may differ after a disaster.
pub fn find_image(record: &Record, stored: &mut ClusterSpec, asked: &RestoreBody) -> Result<(), Rejected> {
    let Some((name, digest)) = stored.image.as_ref().and_then(|image| image.split_once('@')) else { return Ok(()) };
    let found = record.images.values().filter(|image| image.digest == digest).max_by_key(|image| image.name == name);
    // A request that names an image, or none, replaces this name afterwards.
    let replaced = asked.spec.as_ref().is_some_and(|change| change.image.is_some()).then(|| name.to_string());
    let name = found.map(|image| image.name.clone()).or(replaced).ok_or_else(|| Rejected::Conflict {
        why: format!("the backup ran from image {name} ({digest}); add that image, or choose another with --image"),
    })?;
    stored.image = Some(name);
    Ok(())
}

/// Warns if the restored cluster gets other programs than those that wrote the backup, whose spec is `of_backup`.
pub fn warn_of_other_image(record: &Record, of_backup: &Value, spec: &ClusterSpec) -> Option<String> {
    let (had, has) = (of_backup["image"].as_str(), record.image_of(spec));
    let digest = had.and_then(|image| Some(image.split_once('@')?.1));
    (digest != has.map(|image| image.digest.as_str())).then(|| {
        let (had, has) = (had.unwrap_or("the host's packages"), spec.image.as_deref().unwrap_or("the host's packages"));
        format!("the backup was taken with {had}, and is restored with {has}; if their C library or ICU differs, REINDEX the indexes on text")
    })
}

/// Returns the spec of a restored cluster, and a list of the source cluster's settings that the restore drops without being asked to.
pub fn for_restore(
    record: &Record,
    live: Option<&ClusterRecord>,
    source: &ClusterSpec,
    asked: &RestoreBody,
) -> Result<(ClusterSpec, Vec<String>), Rejected> {
    let base = match live {
        Some(live) => live.spec.clone(),
        // A restored copy does not inherit the source cluster's regions, zones or storage class, because the hosts that these were chosen
        // for may be lost. It does stay within the regions of `members_in`, until the operator names others.
        None => ClusterSpec {
            regions: source.members_in.keys().cloned().collect(),
            members_in: Default::default(),
            leader_regions: Vec::new(),
            zones_min: None,
            survive: Default::default(),
            storage_class: None,
            // The source's project may be gone, or belong to another deployment.
            project: source.project.clone().filter(|name| record.quotas_of(name).is_some()),
            // The first restore after a disaster must not wait for the shared port and the domain.
            gateway: GatewaySpec {
                own_ports: source.gateway.own_ports
                    || record.network.shared_port.is_none()
                    || record.network.domain.is_none(),
                ..source.gateway.clone()
            },
            ..source.clone()
        },
    };
    let name = |what| asked.name.clone().map_or_else(|| free_name(record, &source.name, what), Ok);
    let mut change = asked.spec.clone().unwrap_or_default();
    // Keep logical replication workers off. The restored subscriptions would consume their publishers' changes before they are disabled.
    change.settings.retain(|name, _| !name.eq_ignore_ascii_case(WORKERS));
    // A spec file of the source names its command too.
    let own = command_in(&base.settings);
    if own.is_some() && change.settings.iter().any(|(name, value)| is_command(name) && value.as_deref() == own) {
        let why = format!(
            "the copy would write into the archive of {}; leave {COMMAND} out, and set it after the restore if that is meant",
            source.name
        );
        return Err(Rejected::Invalid { why });
    }
    Ok(match asked.purpose {
        RestorePurpose::NewCluster | RestorePurpose::Standby => {
            change.check_size(&base).map_err(|why| Rejected::Invalid { why })?;
            change.check_schedule(&base).map_err(|why| Rejected::Invalid { why })?;
            change.members = asked.members.or(change.members_asked());
            let spec = change.apply_to(fork_spec(&base, &name("restored")?, change.members.unwrap_or(1)));
            crate::admin_requests::settings_change::refuse_apply_delay(&base.settings, &spec.settings)?;
            let left_out = left_out(source, &spec, &change);
            (spec, left_out)
        }
        RestorePurpose::InPlace => (taker_spec(&base, &name("rollback")?), Vec::new()),
        RestorePurpose::Drill => {
            // A drill may share a host with its source, so it must not use the source's memory settings.
            let mut spec =
                ClusterSpec { cpu: None, memory: None, memory_default: None, ..fork_spec(&base, &name("drill")?, 1) };
            spec.log = Default::default();
            spec.hosts.clear();
            spec.settings.retain(|name, _| !["shared_buffers", "huge_pages"].contains(&name.to_lowercase().as_str()));
            (SpecChange { settings: change.settings, ..SpecChange::default() }.apply_to(spec), Vec::new())
        }
    })
}

/// Warns of each setting that the restore is asked to unset and the source does not have, because its name may be misspelled.
pub fn warn_of_absent_settings(source: &ClusterSpec, asked: &RestoreBody) -> Vec<String> {
    let changed = asked.spec.iter().flat_map(|change| &change.settings);
    changed
        .filter(|(name, value)| value.is_none() && source.setting(name).is_none())
        .map(|(name, _)| format!("--unset {name:?} has no effect: the spec of {} has no such setting", source.name))
        .collect()
}

/// Advice for a restore that found too few nodes, while the spec's regions exclude others. After a disaster, those may be the only ones.
pub fn how_to_leave_regions(spec: &ClusterSpec) -> String {
    let regions = Vec::from_iter(spec.regions_for_copies()).join(", ");
    let counts = if spec.members_in.is_empty() { "" } else { " and `members_in = {}`" };
    format!(
        "The restored cluster must stay in {regions}. To restore elsewhere, pass a --file with `regions = []`{counts}"
    )
}

/// Lists the source's settings that the restore drops unasked. It compares JSON, so keys that specs get later are covered too.
fn left_out(source: &ClusterSpec, new: &ClusterSpec, change: &SpecChange) -> Vec<String> {
    let [had, has, changed] = [serde_json::to_value(source), serde_json::to_value(new), serde_json::to_value(change)]
        .map(Result::unwrap_or_default);
    let is_left_out = |(key, value): &(&String, &Value)| {
        !["name", "settings"].contains(&key.as_str()) && has[*key] != **value && changed.get(*key).is_none()
    };
    // These tables are stored with their defaults, so only the keys that differ are named.
    let in_words = |(key, value): (&String, &Value)| -> Vec<String> {
        let (before, after) = match key.as_str() {
            "gateway" => (source.gateway.in_words(), new.gateway.in_words()),
            "autoscale" => (source.autoscale.in_words(), new.autoscale.in_words()),
            _ => return vec![format!("{key} = {value}")],
        };
        let dropped = before.into_iter().filter(|(name, text)| after.get(name) != Some(text));
        dropped.map(|(name, text)| format!("{key}.{name} = {text}")).collect()
    };
    let keys = had.as_object().into_iter().flatten().filter(is_left_out).flat_map(in_words);
    let is_dropped = source.archive_command().is_some() && new.archive_command().is_none();
    let command = is_dropped.then(|| format!("settings.{COMMAND}"));
    keys.chain(source.setting(WORKERS).map(|count| format!("settings.{WORKERS} = {count}"))).chain(command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_keeps_backups_for_minutes_is_refused_unless_the_source_has_it() {
        let mut source = ClusterSpec::named("app");
        let change = SpecChange { backups: Some("monthly keep 12m".parse().unwrap()), ..SpecChange::default() };
        let asked = RestoreBody { spec: Some(change.clone()), ..RestoreBody::default() };
        assert!(matches!(for_restore(&Record::default(), None, &source, &asked), Err(Rejected::Invalid { .. })));
        source = change.apply_to(source);
        for_restore(&Record::default(), None, &source, &asked).unwrap();
    }

    #[test]
    fn copies_stay_within_the_regions_of_members_in() {
        let members_in = [("eu".to_string(), 2), ("ch".to_string(), 1)].into();
        let source = ClusterSpec { members_in, leader_regions: vec!["eu".into()], ..ClusterSpec::named("app") };
        let (restored, _) = for_restore(&Record::default(), None, &source, &RestoreBody::default()).unwrap();
        for copy in
            [restored, fork_spec(&source, "one", 1), fork_spec(&source, "three", 3), taker_spec(&source, "next")]
        {
            copy.check().unwrap();
            assert_eq!(Vec::from_iter(copy.regions_for_copies()), ["ch", "eu"], "{}", copy.name);
        }
        let anywhere = SpecChange { regions: Some(Default::default()), ..SpecChange::default() };
        let asked = RestoreBody { spec: Some(anywhere), ..RestoreBody::default() };
        assert!(for_restore(&Record::default(), None, &source, &asked).unwrap().0.regions_for_copies().is_empty());
    }

    #[test]
    fn only_a_replacement_keeps_the_consent_to_the_shared_port_and_to_edges() {
        let mut source = ClusterSpec::named("app");
        (source.gateway.shared_port, source.gateway.edges) = (true, true);
        for (purpose, keeps) in
            [(RestorePurpose::NewCluster, false), (RestorePurpose::Drill, false), (RestorePurpose::InPlace, true)]
        {
            let asked = RestoreBody { purpose, ..RestoreBody::default() };
            let gateway = for_restore(&Record::default(), None, &source, &asked).unwrap().0.gateway;
            assert_eq!((gateway.shared_port, gateway.edges), (keeps, keeps));
        }
    }

    #[test]
    fn a_deployment_without_the_shared_port_restores_a_cluster_with_ports_of_its_own() {
        let mut source = ClusterSpec::named("app");
        (source.gateway.shared_port, source.gateway.own_ports) = (true, false);
        let gateway = for_restore(&Record::default(), None, &source, &RestoreBody::default()).unwrap().0.gateway;
        assert_eq!((gateway.shared_port, gateway.own_ports), (false, true));
    }

    #[test]
    fn no_copy_gets_the_archive_command_of_its_source() {
        let source = ClusterSpec { settings: [(COMMAND.into(), "push %p".into())].into(), ..ClusterSpec::named("app") };
        let restore = |asked: &RestoreBody| for_restore(&Record::default(), None, &source, asked);
        for purpose in
            [RestorePurpose::NewCluster, RestorePurpose::Standby, RestorePurpose::Drill, RestorePurpose::InPlace]
        {
            assert_eq!(restore(&RestoreBody { purpose, ..RestoreBody::default() }).unwrap().0.archive_command(), None);
        }
        let with = |command: &str| {
            let settings = [("Archive_Command".into(), Some(command.into()))].into();
            RestoreBody { spec: Some(SpecChange { settings, ..SpecChange::default() }), ..RestoreBody::default() }
        };
        assert!(matches!(restore(&with("push %p")), Err(Rejected::Invalid { .. })));
        assert_eq!(restore(&with("other %p")).unwrap().0.archive_command(), Some("other %p"));
    }

    #[test]
    fn unsetting_an_absent_setting_gives_a_warning() {
        let source = ClusterSpec { settings: [("jit".into(), "off".into())].into(), ..ClusterSpec::named("app") };
        let change =
            SpecChange { settings: [("jit".into(), None), ("wrok_mem".into(), None)].into(), ..SpecChange::default() };
        let warnings = warn_of_absent_settings(&source, &RestoreBody { spec: Some(change), ..RestoreBody::default() });
        assert_eq!(warnings, ["--unset \"wrok_mem\" has no effect: the spec of app has no such setting"]);
    }

    #[test]
    fn only_the_parts_that_nobody_asked_to_change_are_named_as_left_out() {
        let source = ClusterSpec {
            snapshots: "every 6h keep 7d".parse().unwrap(),
            repositories: ["far".to_string()].into(),
            settings: [("jit", "off"), (WORKERS, "4")].map(|(name, value)| (name.into(), value.into())).into(),
            ..ClusterSpec::named("app")
        };
        let change = SpecChange {
            repositories: Some(["near".to_string()].into()),
            settings: [("jit".into(), None), (WORKERS.into(), Some("8".into()))].into(),
            ..SpecChange::default()
        };
        let asked = RestoreBody { spec: Some(change), ..RestoreBody::default() };
        let (spec, mut left_out) = for_restore(&Record::default(), None, &source, &asked).unwrap();
        left_out.sort();
        assert!(spec.settings.is_empty() && spec.repositories.contains("near"), "{spec:?}");
        let workers = format!("settings.{WORKERS} = 4");
        assert_eq!(left_out, ["members = 3", &workers, "snapshots = \"every 6h keep 7d\""]);
    }

    #[test]
    fn only_the_dropped_keys_of_the_gateways_table_are_named() {
        let mut source = ClusterSpec { members: 1, ..ClusterSpec::named("app") };
        (source.gateway.edges, source.gateway.pool_size) = (true, 7);
        let (_, left_out) = for_restore(&Record::default(), None, &source, &RestoreBody::default()).unwrap();
        assert_eq!(left_out, ["gateway.edges = true"]);
    }

    #[test]
    fn the_advice_names_the_regions_and_each_key_that_keeps_a_copy_there() {
        let members_in = [("eu".to_string(), 2), ("ch".to_string(), 1)].into();
        let source = ClusterSpec { members_in, ..ClusterSpec::named("app") };
        let (restored, _) = for_restore(&Record::default(), None, &source, &RestoreBody::default()).unwrap();
        let advice = how_to_leave_regions(&restored);
        assert!(advice.contains("stay in ch, eu.") && advice.ends_with("`regions = []`"), "{advice}");
        assert!(how_to_leave_regions(&source).ends_with("and `members_in = {}`"));
    }
}
