//! Generates the content of `postgresql.conf`.
//!
//! The configuration files are in the run directory, outside the volume. So a full volume cannot block a promise, and a copy of another
//! member's data directory never brings that member's configuration along.

use super::{archive_script, optional_features, reserved_connections, sync_standby_names};
use crate::instance::InstanceConfig;
use crate::instance::handle::applied_config::{Applied, Follow};
use pgstead_types::lease::SILENCE_MS_DEFAULT;
use pgstead_types::majors;
use pgstead_types::spec::archive;
use std::path::PathBuf;

/// `max_wal_senders` of a new cluster. Seven streaming members and their base backups need fewer than twenty. The rest is for consumers,
/// which must never lock a member out. A standby cannot run with a lower value, so a cluster keeps its initial one.
const MAX_WAL_SENDERS: u64 = 64;
/// The default for `max_replication_slots`. Unlike `max_wal_senders`, it applies to every member from its next start.
const MAX_SLOTS: u64 = 64;

/// Every member has these. The last three make an acknowledged commit durable.
pub const SAFE_SETTINGS: [(&str, &str); 4] = [
    ("password_encryption", "scram-sha-256"),
    ("fsync", "on"),
    ("full_page_writes", "on"),
    ("synchronous_commit", "on"),
];

/// The `max_replication_slots` that a Postgres started with this configuration has.
pub fn slots_max(config: &InstanceConfig) -> usize {
    let asked = config.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("max_replication_slots"));
    let asked = asked.map_or(Some(MAX_SLOTS), |(_, value)| value.trim().parse().ok());
    usize::try_from(asked.unwrap_or_default()).unwrap_or_default()
}

/// Renders `postgresql.conf`. The spec's settings follow pgstead's own, and were validated not to override those that pgstead depends on.
pub(crate) fn render_conf(config: &InstanceConfig, applied: &Applied) -> String {
    let dynamic = &applied.wanted;
    let mut text =
        "# Written whole by pgstead; changes are overwritten. Settings of the cluster's spec come last.\n".to_string();
    let mut set = |name: &str, value: &str| text.push_str(&format!("{name} = {}\n", quoted(value)));
    // Lets pgstead ask a backend which version of the configuration it has loaded.
    set("pgstead.generation", &applied.generation.to_string());
    // Tells standbys whether they may trust this leader's logical slots. See `slots::logical`.
    set("pgstead.slots_settled", if applied.slots_settled { "on" } else { "off" });
    set("cluster_name", &config.incarnation.to_string());
    set("listen_addresses", &config.listen_host);
    set("port", &config.port.to_string());
    set("unix_socket_directories", &config.run_dir.to_string_lossy());
    set("unix_socket_permissions", "0700");
    set("hba_file", &config.run_file("pg_hba.conf").to_string_lossy());
    set("ident_file", &config.run_file("pg_ident.conf").to_string_lossy());

    set("ssl", "on");
    set("ssl_ca_file", &config.run_file(config.tls.client_roots_file()).to_string_lossy());
    set("ssl_cert_file", &config.run_file("tls/server.crt").to_string_lossy());
    set("ssl_key_file", &config.run_file("tls/server.key").to_string_lossy());
    for (name, value) in SAFE_SETTINGS {
        set(name, value);
    }
    set("synchronous_standby_names", &sync_standby_names::render(&dynamic.sync_names));
    // A backend crash must stop the postmaster. After an automatic restart, clients could read commits that no standby has acknowledged.
    set("restart_after_crash", "off");

    // Keep the `wal_level` of the last start. A Postgres started without `logical` must not reload settings that depend on that level.
    set("wal_level", if applied.logical { "logical" } else { "replica" });
    let keeps_slots = applied.keeps_logical_slots(config.major);
    // `pg_rewind` and incremental backups need this for adopted data without checksums. It also protects the standbys that have them.
    set("wal_log_hints", "on");
    set("max_wal_senders", &applied.floors.get("max_wal_senders").unwrap_or(&MAX_WAL_SENDERS).to_string());
    set("max_replication_slots", &MAX_SLOTS.to_string());
    if majors::OWN_LIMIT_OF_ORIGINS.is_in(config.major) {
        set("max_active_replication_origins", &MAX_SLOTS.to_string());
    }
    set("hot_standby", "on");
    let follow = dynamic.upstream.as_ref();
    let source = follow.and_then(|follow| follow.source.as_ref());
    let cascaded =
        follow.is_some_and(|follow| follow.of.relay.is_some() || follow.source.is_some() || follow.from_head);
    // Copies of logical slots on a standby need catalog rows that the leader would otherwise vacuum. A cascaded standby's copies are never
    // advanced, so its feedback would retain rows for nothing.
    set("hot_standby_feedback", if applied.logical && !cascaded { "on" } else { "off" });
    let copies_slots = keeps_slots && follow.is_some() && !cascaded;
    if keeps_slots {
        // Postgres' slot synchronization is off without an upstream, because a promotion would wait for the slotsync worker. It is also off
        // on a cascaded standby, which cannot synchronize slots from a relay.
        set("sync_replication_slots", if copies_slots { "on" } else { "off" });
        set("synchronized_standby_slots", &sync_standby_names::slots(&dynamic.sync_names));
    }
    set("recovery_target_timeline", "latest");
    set("restore_command", "");
    set("archive_mode", "off");
    set("archive_command", &archive_script::setting(config));
    // Only standbys get short timeouts for WAL receivers. On a leader they would also apply to subscription workers, so Postgres' defaults
    // stay there.
    if !applied.leads {
        // With the default of 5 s, a standby that has lost its upstream would delay every failover by that long before reconnecting. A
        // promotion is confirmed only when standbys stream, and their first attempts come before the new leader admits them.
        // A head redials less often, because each refused attempt goes into the server log of its source.
        // Segments are sparse while clients wait for this standby's stream.
        let usual = match (source, applied.sparse_segments) {
            (Some(_), _) => "500ms",
            (None, true) => "20ms",
            (None, false) => "50ms",
        };
        set("wal_retrieve_retry_interval", if applied.retries_slowly { "5s" } else { usual });
        // A WAL receiver requests a keepalive after half of this timeout, and disconnects after all of it. A shorter timeout would break
        // streams at every disk stall. A longer one would make a dead network look like a live stream.
        let timeout_ms = follow.map_or(SILENCE_MS_DEFAULT, |it| it.raised_timeout_ms.unwrap_or(it.usual_timeout_ms()));
        set("wal_receiver_timeout", &format!("{timeout_ms}ms"));
        set("wal_receiver_status_interval", "1s");
    }
    if applied.sparse_segments {
        set("wal_init_zero", "off");
    }
    // Only the slot synchronization worker uses `dbname`. The WAL receiver ignores it.
    let database = if copies_slots { " dbname='postgres'" } else { "" };
    let conninfo = |follow: &Follow| format!("{}{database}", follow.conninfo(config));
    let (conninfo, slot) = match (source, follow) {
        (Some(source), _) => (source.conninfo.clone(), source.slot.clone()),
        (None, Some(follow)) => (conninfo(follow), config.incarnation.to_string()),
        (None, None) => Default::default(),
    };
    set("primary_conninfo", &conninfo);
    set("primary_slot_name", &slot);

    // The guard writes Postgres' stderr to the server log and rotates it.
    set("log_destination", "stderr");
    set("logging_collector", "off");
    // With `[log]`, the collector appends to the same file, and writes the other form beside it. It runs until the next restart.
    set("log_directory", &config.run_dir.to_string_lossy());
    for (name, value) in pgstead_types::spec::log::COLLECTOR_SETTINGS {
        set(name, value);
    }
    for (name, value) in DEFAULTS {
        set(name, value);
    }
    set("include_if_exists", &config.data_dir.join(DEFAULTS_FILE).to_string_lossy());
    if majors::ALLOW_ALTER_SYSTEM.is_in(config.major) {
        set("allow_alter_system", "off");
    }
    if config.forked {
        set("max_logical_replication_workers", "0");
    }
    let lacks_lz4 = applied.lz4_test.as_ref().is_some_and(|test| test.is_missing);
    for (name, value) in
        optional_features::loadable_settings(config).iter().filter(|(name, _)| !archive::is_command(name))
    {
        set(name, if lacks_lz4 && optional_features::is_lz4(name, value) { "off" } else { value });
    }
    if applied.workers_held && applied.leads {
        // The launcher waits this long between two starts of a worker. It is about the highest possible value.
        set("wal_retrieve_retry_interval", "24d");
    }
    if dynamic.read_only {
        set("default_transaction_read_only", "on");
    }
    // Turn off the settings that would delay or reject every login, because a session cannot override them in its startup packet.
    set("pre_auth_delay", "0");
    set(crate::tablespaces::ALLOW_IN_PLACE, "on");
    // pgstead needs process titles to distinguish logins in progress from background workers.
    set("update_process_title", "on");
    if majors::IDLE_SLOT_TIMEOUT.is_in(config.major) {
        // The slots of repositories, and those that standbys keep for a failover, are always idle and must not be invalidated.
        set("idle_replication_slot_timeout", "0");
    }
    if !majors::NO_USER_NAMESPACE.is_in(config.major) {
        set("db_user_namespace", "off");
    }
    if !majors::NO_TRIGGER_FILE.is_in(config.major) {
        // A trigger file would let its creator promote a standby outside of any epoch.
        set("promote_trigger_file", "");
    }
    // Every member starts as a standby, and a standby does not start with these settings below the last primary's. So the values from the
    // control file win over lower values from the spec.
    for (name, floor) in applied.floors.iter().filter(|(name, _)| *name != "max_wal_senders") {
        let asked = config.settings.iter().find(|(asked, _)| asked.eq_ignore_ascii_case(name));
        let asked =
            asked.and_then(|(_, value)| pgstead_types::settings::count(value)).unwrap_or_else(|| standard(name));
        if *floor > asked {
            set(name, &floor.to_string());
        }
    }
    for (name, value) in reserved_connections::settings(config, &applied.floors) {
        set(name, &value.to_string());
    }
    text
}

/// Postgres' defaults for the settings that must not be lower on a standby than on its primary.
fn standard(name: &str) -> u64 {
    match name {
        "max_connections" => 100,
        "max_worker_processes" => 8,
        "max_locks_per_transaction" => 64,
        _ => 0,
    }
}

/// The settings that must not be lower on a standby than on its primary. The single-user run after `initdb` stores them in the control
/// file.
pub fn shared_with_standbys(config: &InstanceConfig) -> Vec<(String, String)> {
    let shared = ["max_connections", "max_worker_processes", "max_prepared_transactions", "max_locks_per_transaction"];
    let asked = config.settings.iter().filter(|(name, _)| shared.contains(&name.to_ascii_lowercase().as_str()));
    let mut found: Vec<(String, String)> = asked.map(|(name, value)| (name.clone(), value.clone())).collect();
    found.push(("max_wal_senders".to_string(), MAX_WAL_SENDERS.to_string()));
    found
}

/// pgstead's default settings. The spec can override them.
const DEFAULTS: &[(&str, &str)] = &[
    // `wal_keep_size` lets a standby catch up after a short absence, even before a new leader has a slot for it.
    ("wal_keep_size", "256MB"),
    // A member that never returns must not fill the leader's volume. This limit applies until the node has measured the available space.
    ("max_slot_wal_keep_size", "4GB"),
    ("log_line_prefix", "%m [%p] %q%u@%d %a "),
    ("log_timezone", "UTC"),
    ("timezone", "UTC"),
    ("log_checkpoints", "on"),
    ("log_lock_waits", "on"),
    // A client whose host has died must not hold its locks for the hours that the kernel's default keepalives take.
    ("tcp_keepalives_idle", "30"),
    ("tcp_keepalives_interval", "10"),
    ("tcp_keepalives_count", "3"),
];

pub fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// Holds defaults that `initdb` chose. The file is in the data directory, so every standby and backup has it too.
pub const DEFAULTS_FILE: &str = "pgstead.defaults.conf";

pub(crate) fn conf_path(config: &InstanceConfig) -> PathBuf {
    config.run_file("postgresql.conf")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_leave_its_quotes() {
        assert_eq!(quoted("it's a \\ path"), "'it''s a \\\\ path'");
    }
}
