//! `pgstead cluster update`: shows the changes to the spec, and then requests them.

use super::dialog::finish_update;
use super::snapshot_loss::Leaving;
use crate::args::{RestartAsked, UpdateArgs};
use crate::exit::Failure;
use crate::screen::Screen;
use crate::spec_file;
use pgstead_api::client::{Client, ClientError, Updated};
use pgstead_api::view::ClusterView;
use pgstead_api::{Code, DifferenceView, SpecChange, UpdateCheckView, check_spec_size};
use pgstead_types::size::VolumeSize;
use pgstead_types::spec::tls::TlsSpec;
use pgstead_types::spec::{ClusterSpec, members_of};

/// More than the controller takes steps in a row.
const TRIES_MAX: usize = 10;

pub(super) async fn run(args: &UpdateArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let cluster = match client.cluster(&args.name).await {
        Err(error) if args.create && error.code() == Some(Code::NotFound) => return create(args, client, screen).await,
        found => found?,
    };
    let change = asked(args, &cluster.spec, screen)?;
    check_asked(args, &change, &cluster.spec, screen)?;
    let wanted = change.apply_to(cluster.spec.clone());
    wanted.check().map_err(|error| Failure::usage(error.to_string()))?;
    let changes_backups = change.repositories.is_some()
        || change.backups.is_some()
        || change.recovery_window.is_some()
        || change.drills.is_some()
        || change.build_from.is_some();
    let says = |spec: &ClusterSpec| {
        let budget = match args.slot_wal_budget {
            Some(_) => format!(", slot_wal_budget {}", spec.slot_wal_budget),
            None => String::new(),
        };
        let cascade = match args.cascade {
            Some(_) => format!(", cascade {}", spec.cascade),
            None => String::new(),
        };
        let logical = match args.logical_replication {
            Some(_) => format!(", logical_replication {}", spec.logical_replication),
            None => String::new(),
        };
        let size =
            |name: &str, size: Option<VolumeSize>| size.map_or_else(String::new, |size| format!(", {name} {size}"));
        let sizes = [
            size("volume_size", spec.volume_size.filter(|_| args.volume_size.is_some())),
            size("volume_limit", spec.volume_limit.filter(|_| args.volume_limit.is_some())),
            args.volume_growth.map_or_else(String::new, |_| format!(", volume_growth {}", spec.volume_growth)),
            size("wal_volume_size", spec.wal_volume_size.filter(|_| args.wal_volume_size.is_some())),
            args.snapshots.map_or_else(String::new, |_| format!(", snapshots {}", spec.snapshots)),
            args.replace_after.map_or_else(String::new, |_| format!(", replace_after {}", spec.replace_after)),
            change.early_copies.map_or_else(String::new, |_| format!(", early_copies {}", spec.early_copies)),
            change.rebalance.map_or_else(String::new, |_| format!(", rebalance {}", spec.rebalance)),
            args.sleep_after.map_or_else(String::new, |_| format!(", sleep_after {}", spec.sleep_after)),
            change.regions.as_ref().map_or_else(String::new, |_| format!(", regions {}", regions(spec))),
            list("project", change.project.is_some().then(|| spec.project_name().to_string())),
            list("leader_regions", change.leader_regions.is_some().then(|| spec.leader_regions.join(","))),
            list("members_in", change.members_in.is_some().then(|| spec.members_in_as_text())),
            change.warm.map_or_else(String::new, |_| format!(", warm {}", spec.warm)),
            change.survive.map_or_else(String::new, |_| format!(", survive {}", spec.survive)),
            args.zones_min.map_or_else(String::new, |_| format!(", zones_min {}", spec.zones_min.unwrap_or(1))),
            match (&args.storage_class, &spec.storage_class) {
                (None, _) => String::new(),
                (Some(_), class) => {
                    format!(", storage_class {}", class.as_deref().unwrap_or("of the first pool"))
                }
            },
            args.placement_weights
                .map_or_else(String::new, |_| format!(", placement_weights {}", spec.placement_weights)),
            spec.resources_in_words().iter().fold(String::new(), |all, key| all + ", " + &key.replace(" =", "")),
            if changes_backups { format!(", {}", spec.backups_in_words()) } else { String::new() },
            change.io_limits.map_or_else(String::new, |_| format!(", io_limits: {}", spec.io_limits)),
        ]
        .concat();
        let (members, needed, durability) = (spec.members, spec.needed(), spec.durability);
        format!("members {members}, sync_replicas {needed}, durability {durability}{budget}{cascade}{logical}{sizes}")
    };
    let id = cluster.id.to_string();
    change.check_schedule(&cluster.spec).map_err(Failure::usage)?;
    super::removal::warn_of_expiry(&cluster, &wanted, client, screen).await?;
    if change.backups.is_some() || change.recovery_window.is_some() {
        super::removal::note_policy(&wanted, screen)?;
    }
    if args.dry_run {
        let check = client.check_update(&id, &change).await?;
        check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
        return screen.show(&check, effects);
    }
    let names_objects = change.roles.is_some()
        || change.databases.is_some()
        || change.clients.is_some()
        || change.tls.is_some()
        || change.autoscale.is_some()
        || change.gateway.is_some();
    let names_runtime = change.runtime.is_some() || change.image.is_some() || change.egress.is_some();
    let changes_settings = !change.settings.is_empty()
        || change.memory.is_some()
        || change.maintenance_window.is_some()
        || names_objects
        || names_runtime;
    let mut waits = Vec::new();
    if changes_settings {
        let check = client.check_update(&id, &change).await?;
        writeln!(screen.err, "{}:\n{}", cluster.name, effects(&check, screen.width))?;
        check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
        let at_start = check.differences.into_iter().filter(|one| one.needs_restart && args.restart.is_none());
        waits.extend(at_start.map(|one| one.name.strip_prefix("settings.").unwrap_or(&one.name).to_string()));
    } else {
        writeln!(screen.err, "{}: {} -> {}", cluster.name, says(&cluster.spec), says(&wanted))?;
    }
    if !wanted.members_in.is_empty() && wanted.members_in != cluster.spec.members_in {
        Leaving::misplaced_by(&wanted, &cluster, args.yes, client).await?.confirm(client, screen).await?;
    } else if wanted.members < cluster.spec.members {
        Leaving::standbys_of(&cluster, args.yes).confirm(client, screen).await?;
    }
    // These changes resend values as they were read, so they apply only if the spec is still unchanged.
    let resends_table = change.io_limits.is_some() || change.gateway.is_some() || change.autoscale.is_some();
    let updated = match resends_table || args.file.is_some() {
        true => update_unchanged(client, &cluster, &change).await?,
        false => client.ensure_spec(&id, &change, None).await?,
    };
    if wanted.project != cluster.spec.project {
        screen.warn(&format!(
            "project {} may still know passwords of {1}; change each with `pgstead cluster password {1} --role ROLE --rotate`",
            cluster.spec.project_name(),
            cluster.name
        ))?;
    }
    let done = match changes_settings {
        true if names_runtime => format!("{} is updated{}", cluster.name, until_restart(&cluster.name, &waits)),
        true => format!("{} runs with these settings{}", cluster.name, until_restart(&cluster.name, &waits)),
        false => format!("{} is updated: {}", cluster.name, says(&wanted)),
    };
    finish_update(client, &updated, args.wait, screen, &done).await
}

/// `--create`, for a cluster that does not exist.
async fn create(args: &UpdateArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let base = match &args.file {
        Some(path) => spec_file::read(path, screen.input, &args.name)?,
        None => ClusterSpec::named(&args.name),
    };
    let spec = asked(&UpdateArgs { file: None, ..args.clone() }, &base, screen)?.apply_to(base);
    check_spec_size(&spec).map_err(Failure::usage)?;
    spec.check().map_err(|error| Failure::usage(error.to_string()))?;
    if args.dry_run {
        let plan = serde_json::json!({ "create": spec });
        return screen.show(&plan, |_, _| format!("cluster {} does not exist and would be created", spec.name));
    }
    let accepted = client.create_cluster(&spec).await?;
    accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let created = Updated::Changed(accepted);
    finish_update(client, &created, args.wait, screen, &format!("cluster {} was created and serves", spec.name)).await
}

/// Refuses an empty or an oversized change. Warns of an `--unset` without effect: it is either a repetition or a misspelling.
fn check_asked(
    args: &UpdateArgs,
    change: &SpecChange,
    held: &ClusterSpec,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let SpecChange { restart, allow_collation_change, allow_cut_connections, .. } = *change;
    let empty = SpecChange { restart, allow_collation_change, allow_cut_connections, ..SpecChange::default() };
    if args.file.is_none() && !args.create && *change == empty {
        return Err(Failure::usage(
            "no change was given; expected an option such as --set work_mem=64MB, --members 5 or --file app.toml. \
             `pgstead cluster update --help` lists them all",
        ));
    }
    change.check_size(held).map_err(Failure::usage)?;
    for name in args.unset.iter().filter(|name| held.setting(name).is_none()) {
        writeln!(screen.err, "warning: --unset {name:?} has no effect: the spec of {} has no such setting", held.name)?;
    }
    Ok(())
}

/// Sends the change only while the spec is the one that was `seen`. The controller's own steps change the revision too.
async fn update_unchanged(client: &Client, seen: &ClusterView, change: &SpecChange) -> Result<Updated, ClientError> {
    let (id, mut revision) = (seen.id.to_string(), seen.revision);
    for _ in 1..TRIES_MAX {
        let stale = match client.ensure_spec(&id, change, Some(revision)).await {
            Err(error) if error.code() == Some(Code::RevisionChanged) => error,
            answer => return answer,
        };
        let now = client.cluster(&id).await?;
        if now.spec != seen.spec {
            return Err(stale);
        }
        revision = now.revision;
    }
    client.ensure_spec(&id, change, Some(revision)).await
}

/// Builds the change from the command's options, with the spec file's values for options that are absent.
fn asked(args: &UpdateArgs, held: &ClusterSpec, screen: &mut Screen<'_>) -> Result<SpecChange, Failure> {
    let file = match &args.file {
        Some(path) => spec_file::read_change(path, screen.input, held)?,
        None => SpecChange::default(),
    };
    let regions = (args.any_region || !args.regions.is_empty()).then(|| args.regions.iter().cloned().collect());
    let io_limits = args.io_limits.is_said().then(|| args.io_limits.over(file.io_limits.unwrap_or(held.io_limits)));
    let tls =
        (args.no_server_names || !args.server_names.is_empty()).then(|| TlsSpec { names: args.server_names.clone() });
    let gateway = match args.gateway.is_empty() {
        true => file.gateway,
        false => Some(args.gateway.over(file.gateway.as_ref().unwrap_or(&held.gateway)).map_err(Failure::usage)?),
    };
    let autoscale = args.autoscale.over(file.autoscale.unwrap_or(held.autoscale)).map_err(Failure::usage)?;
    let mut settings = file.settings;
    settings.extend(args.set.iter().map(|(name, value)| (name.clone(), Some(value.clone()))));
    settings.extend(args.unset.iter().map(|name| (name.clone(), None)));
    Ok(SpecChange {
        project: args.project.clone().or(file.project),
        members: args.members.or(args.home.members_in.as_ref().and_then(members_of)).or(file.members),
        leader_regions: args.home.leader_regions().or(file.leader_regions),
        members_in: args.home.members_in.clone().or(file.members_in),
        warm: args.warm.or(file.warm),
        sync_replicas: args.sync_replicas.or(file.sync_replicas),
        durability: args.durability.or(file.durability),
        slot_wal_budget: args.slot_wal_budget.or(file.slot_wal_budget),
        cascade: args.cascade.or(file.cascade),
        logical_replication: args.logical_replication.or(file.logical_replication),
        volume_size: args.volume_size.or(file.volume_size),
        volume_limit: args.volume_limit.or(file.volume_limit),
        volume_growth: args.volume_growth.or(file.volume_growth),
        wal_volume_size: args.wal_volume_size.or(file.wal_volume_size),
        snapshots: args.snapshots.or(file.snapshots),
        replace_after: args.replace_after.or(file.replace_after),
        early_copies: args.early_copies.or(file.early_copies),
        rebalance: args.rebalance.or(file.rebalance),
        sleep_after: args.sleep_after.or(file.sleep_after),
        regions: regions.or(file.regions),
        survive: args.survive.or(file.survive),
        zones_min: args.zones_min.or(file.zones_min),
        storage_class: args.storage_class.clone().or(file.storage_class),
        placement_weights: args.placement_weights.or(file.placement_weights),
        io_limits: io_limits.or(file.io_limits),
        repositories: args.backup.repositories().or(file.repositories),
        backups: args.backup.backups.clone().or(file.backups),
        recovery_window: args.backup.recovery_window.or(file.recovery_window),
        drills: args.backup.drills.or(file.drills),
        build_from: args.backup.build_from.clone().or(file.build_from),
        tls: tls.or(file.tls),
        autoscale: autoscale.or(file.autoscale),
        roles: file.roles,
        databases: file.databases,
        clients: file.clients,
        gateway,
        settings,
        cpu: args.resources.cpu.or(file.cpu),
        cpu_limit: args.resources.cpu_limit.or(file.cpu_limit),
        weight: args.resources.weight.or(file.weight),
        memory: args.memory.or(file.memory),
        maintenance_window: args.maintenance_window.clone().or(file.maintenance_window),
        runtime: args.runtime.runtime.or(file.runtime),
        image: args.runtime.image.clone().or(file.image),
        egress: args.runtime.egress.clone().or(file.egress),
        restart: args.restart.map(RestartAsked::when),
        allow_collation_change: args.consent.allow_collation_change,
        allow_cut_connections: args.consent.allow_cut_connections,
    })
}

/// The differences, and the sessions that the change ends.
fn effects(check: &UpdateCheckView, width: u16) -> String {
    let changes = differences(&check.differences);
    match check.ended_sessions.as_slice() {
        [] => changes,
        ended => format!("{changes}\nThe change ends these sessions:\n{}", crate::render::sessions(ended, width)),
    }
}

/// A line for each thing that would change.
fn differences(all: &[DifferenceView]) -> String {
    if all.is_empty() {
        return "nothing would change".to_string();
    }
    let said = |name: &str, value: &Option<String>| match value {
        Some(text) => {
            text.chars().flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] }).collect()
        }
        None if ["image", "egress"].contains(&name) => "none".to_string(),
        None => "default".to_string(),
    };
    let line = |one: &DifferenceView| {
        let name = one.name.strip_prefix("settings.").unwrap_or(&one.name);
        let restart = if one.needs_restart { " (takes effect when members are restarted)" } else { "" };
        let [from, to] = [one.before_is_derived, one.after_is_derived].map(|is| if is { " (derived)" } else { "" });
        format!("  {name}: {}{from} -> {}{to}{restart}", said(name, &one.before), said(name, &one.after))
    };
    all.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn until_restart(cluster: &str, waits: &[String]) -> String {
    match waits {
        [] => String::new(),
        names => format!(
            "; changes to {} take effect when its members are restarted: `pgstead cluster restart {cluster}` \
             restarts them one by one",
            names.join(", ")
        ),
    }
}

/// A list for the summary of a change, if the change names it.
fn list(key: &str, text: Option<String>) -> String {
    text.map_or_else(String::new, |text| format!(", {key} {}", if text.is_empty() { "none" } else { &text }))
}

fn regions(spec: &ClusterSpec) -> String {
    let named: Vec<&str> = spec.regions.iter().map(String::as_str).collect();
    if named.is_empty() { "any".to_string() } else { named.join(" ") }
}
