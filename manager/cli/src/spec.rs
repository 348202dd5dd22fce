//! A cluster's spec from a file and the options that win over it.

use crate::args::CreateArgs;
use crate::exit::Failure;
use crate::spec_file;
use pgstead_types::spec::{ClusterSpec, members_of};
use std::io::BufRead;

/// Builds a spec from the arguments and the spec file. The file name `-` reads from `input`.
pub fn read(args: &CreateArgs, input: &mut dyn BufRead) -> Result<ClusterSpec, Failure> {
    let mut spec = match &args.file {
        Some(path) => spec_file::read(path, input, &args.name)?,
        None => ClusterSpec::named(&args.name),
    };
    if let Some(project) = &args.project {
        spec.set_project(project);
    }
    if let Some(members) = args.members {
        spec.members = members;
    }
    spec.database = args.database.clone().unwrap_or(spec.database);
    spec.owner = args.owner.clone().unwrap_or(spec.owner);
    spec.postgres = args.postgres.or(spec.postgres);
    spec.locale = args.locale.clone().or(spec.locale);
    spec.encoding = args.encoding.clone().or(spec.encoding);
    spec.warm = args.warm.unwrap_or(spec.warm);
    if args.sync_replicas.is_some() {
        spec.sync_replicas = args.sync_replicas;
    }
    if let Some(durability) = args.durability {
        spec.durability = durability;
    }
    if let Some(cascade) = args.cascade {
        spec.cascade = cascade;
    }
    if args.maintenance_window.is_some() {
        spec.maintenance_window.clone_from(&args.maintenance_window);
    }
    spec.memory = args.memory.or(spec.memory);
    args.resources.as_change().apply_cpu_to(&mut spec);
    args.runtime.over(Default::default()).apply_runtime_to(&mut spec);
    if let Some(budget) = args.slot_wal_budget {
        spec.slot_wal_budget = budget;
    }
    spec.volume_size = args.volume_size.or(spec.volume_size);
    spec.volume_limit = args.volume_limit.or(spec.volume_limit);
    spec.volume_growth = args.volume_growth.unwrap_or(spec.volume_growth);
    spec.wal_volume_size = args.wal_volume_size.or(spec.wal_volume_size);
    spec.snapshots = args.snapshots.unwrap_or(spec.snapshots);
    spec.replace_after = args.replace_after.unwrap_or(spec.replace_after);
    spec.early_copies = args.early_copies.unwrap_or(spec.early_copies);
    spec.rebalance = args.rebalance.unwrap_or(spec.rebalance);
    spec.sleep_after = args.sleep_after.unwrap_or(spec.sleep_after);
    spec.repositories = args.backup.repositories().unwrap_or(spec.repositories);
    spec.backups = args.backup.backups.clone().unwrap_or(spec.backups);
    spec.recovery_window = args.backup.recovery_window.unwrap_or(spec.recovery_window);
    spec.drills = args.backup.drills.unwrap_or(spec.drills);
    spec.build_from = args.backup.build_from.clone().or(spec.build_from).filter(|name| name != "none");
    if !args.server_names.is_empty() {
        spec.tls.names.clone_from(&args.server_names);
    }
    let placement = &args.placement;
    if !placement.regions.is_empty() {
        spec.regions = placement.regions.iter().cloned().collect();
    }
    spec.leader_regions = placement.home.leader_regions().unwrap_or(spec.leader_regions);
    if let Some(members_in) = &placement.home.members_in {
        spec.members = args.members.or(members_of(members_in)).unwrap_or(spec.members);
        spec.members_in.clone_from(members_in);
    }
    spec.survive = placement.survive.unwrap_or(spec.survive);
    spec.zones_min = placement.zones_min.or(spec.zones_min);
    spec.storage_class = placement.storage_class.clone().or(spec.storage_class);
    spec.placement_weights = placement.placement_weights.unwrap_or(spec.placement_weights);
    spec.io_limits = args.io_limits.over(spec.io_limits);
    spec.gateway = args.gateway.over(&spec.gateway).map_err(Failure::usage)?;
    spec.autoscale = args.autoscale.over(spec.autoscale).map_err(Failure::usage)?.unwrap_or(spec.autoscale);
    spec.logical_replication |= args.logical_replication;
    spec.settings.extend(args.set.iter().cloned());
    // The API checks again; here it needs no server.
    pgstead_api::check_spec_size(&spec).map_err(Failure::usage)?;
    spec.check().map_err(|error| Failure::usage(error.to_string()))?;
    Ok(spec)
}
