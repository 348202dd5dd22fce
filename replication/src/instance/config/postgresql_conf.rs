//! `postgresql.conf`, written whole into the run folder, and the way in which a change of it is made and seen.
//!
//! The files live outside the volume: a full volume cannot keep a promise from being made, and a copy of another
//! member's data directory never brings that member's configuration along.

use super::{reserved_connections, sync_standby_names};
use crate::instance::InstanceConfig;
use crate::instance::handle::applied_config::{Applied, Follow};
use pgstead_types::lease::SILENCE_MS_DEFAULT;
use std::path::PathBuf;

/// Of a new cluster. Seven members that each stream while further copies are made need fewer than twenty; the others are for
/// consumers, who must never keep a member out. Which no standby may be below, so a cluster keeps what it was made with.
const MAX_WAL_SENDERS: u64 = 64;
/// The same for slots, on every member from its next start on.
const MAX_SLOTS: u64 = 64;

/// How many slots a Postgres that is started by this has room for.
pub fn slots_max(config: &InstanceConfig) -> usize {
    let asked = config.settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("max_replication_slots"));
    let asked = asked.map_or(Some(MAX_SLOTS), |(_, value)| value.trim().parse().ok());
    usize::try_from(asked.unwrap_or_default()).unwrap_or_default()
}

/// How pgstead's own settings are and why. Those of the spec come after them and were checked not to repeat them.
pub(crate) fn render_conf(config: &InstanceConfig, applied: &Applied) -> String {
    let dynamic = &applied.wanted;
    let mut text =
        "# Written whole by pgstead; changes are overwritten. Settings of the cluster's spec come last.\n".to_string();
    let mut set = |name: &str, value: &str| text.push_str(&format!("{name} = {}\n", quoted(value)));
    // A backend's word for the configuration that it was born with.
    set("pgstead.generation", &applied.generation.to_string());
    // A leader's word for its logical slots; see `slots_tended`.
    set("pgstead.slots_settled", if applied.slots_settled { "on" } else { "off" });
    set("cluster_name", &config.incarnation.to_string());
    set("listen_addresses", &config.listen_host);
    set("port", &config.port.to_string());
    set("unix_socket_directories", &config.run_dir.to_string_lossy());
    set("unix_socket_permissions", "0700");
    set("hba_file", &config.run_file("pg_hba.conf").to_string_lossy());
    set("ident_file", &config.run_file("pg_ident.conf").to_string_lossy());

    set("ssl", "on");
    set("ssl_ca_file", &config.run_file("tls/ca.crt").to_string_lossy());
    set("ssl_cert_file", &config.run_file("tls/server.crt").to_string_lossy());
    set("ssl_key_file", &config.run_file("tls/server.key").to_string_lossy());
    set("password_encryption", "scram-sha-256");

    // What acknowledged means.
    set("fsync", "on");
    set("full_page_writes", "on");
    set("synchronous_commit", "on");
    set("synchronous_standby_names", &sync_standby_names::render(&dynamic.sync_names));
    // A crash ends the postmaster: after a restart in place, commits that nobody acknowledged would be readable.
    set("restart_after_crash", "off");

    // By what was noted at the start: none of the rest may be loaded by a Postgres that was started without.
    set("wal_level", if applied.logical { "logical" } else { "replica" });
    let keeps_slots = applied.keeps_logical_slots(config.major);
    // For pg_rewind; checksums, which every cluster made here has, would do as well.
    set("wal_log_hints", "on");
    set("max_wal_senders", &applied.floors.get("max_wal_senders").unwrap_or(&MAX_WAL_SENDERS).to_string());
    set("max_replication_slots", &MAX_SLOTS.to_string());
    set("hot_standby", "on");
    let follow = dynamic.upstream.as_ref();
    let cascaded = follow.is_some_and(|follow| follow.of.relay.is_some());
    // A standby's copies of logical slots, Postgres' or ours, need rows that the leader might remove otherwise. Those of one that
    // another standby feeds go on from nowhere, and would hold rows for nobody.
    set("hot_standby_feedback", if applied.logical && !cascaded { "on" } else { "off" });
    let copies_slots = keeps_slots && follow.is_some() && !cascaded;
    if keeps_slots {
        // Without an upstream nothing may be copied: a promotion waits for the worker that does. From a standby nothing can be.
        set("sync_replication_slots", if copies_slots { "on" } else { "off" });
        set("synchronized_standby_slots", &sync_standby_names::slots(&dynamic.sync_names));
    }
    set("recovery_target_timeline", "latest");
    set("restore_command", "");
    set("archive_mode", "off");
    // These are for standbys. The workers of a leader's subscriptions go by them as well, and have Postgres' own patience.
    if !applied.leads {
        // The default of 5 s is a hidden floor under every failover: a standby that has just lost its upstream would sit it
        // out before it dials again. The set acknowledges a promotion only once it streams, and dials before it is let in.
        set("wal_retrieve_retry_interval", "50ms");
        // A receiver asks its sender for a sign of life after half of this, and gives up after all of it. Shorter would cut
        // streams at every hiccup of a disk; longer hides a dead network behind a stream that looks alive.
        let timeout_ms = follow.and_then(|follow| follow.receiver_timeout_ms).unwrap_or(SILENCE_MS_DEFAULT);
        set("wal_receiver_timeout", &format!("{timeout_ms}ms"));
        set("wal_receiver_status_interval", "1s");
    }
    // A database is for the worker that copies logical slots; a WAL receiver connects to none, whatever this says.
    let database = if copies_slots { " dbname='postgres'" } else { "" };
    let conninfo = |follow: &Follow| format!("{}{database}", follow.conninfo(config));
    set("primary_conninfo", &follow.map_or_else(String::new, conninfo));
    let slot = follow.map_or_else(String::new, |_| config.incarnation.to_string());
    set("primary_slot_name", &slot);

    // The guard keeps the log.
    set("log_destination", "stderr");
    set("logging_collector", "off");
    for (name, value) in DEFAULTS {
        set(name, value);
    }
    set("include_if_exists", &config.data_dir.join(DEFAULTS_FILE).to_string_lossy());
    if config.major >= 17 {
        set("allow_alter_system", "off");
    }
    if config.forked {
        set("max_logical_replication_workers", "0");
    }
    for (name, value) in &config.settings {
        set(name, value);
    }
    if dynamic.read_only {
        set("default_transaction_read_only", "on");
    }
    // They hold up or refuse every login, and no session can bring another value along.
    set("pre_auth_delay", "0");
    // Logins are told from workers by their titles.
    set("update_process_title", "on");
    if config.major >= 18 {
        // Nobody streams from the slots of repositories, or from those that standbys keep.
        set("idle_replication_slot_timeout", "0");
    }
    if config.major < 17 {
        set("db_user_namespace", "off");
    }
    if config.major < 16 {
        // Whoever makes that file would promote a standby outside of any epoch.
        set("promote_trigger_file", "");
    }
    // Every start is a standby start, and a standby that is below the last primary in one of these does not start. So
    // they can be raised and not lowered.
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

/// Postgres' own values for the settings of the spec that a standby must share.
fn standard(name: &str) -> u64 {
    match name {
        "max_connections" => 100,
        "max_worker_processes" => 8,
        "max_locks_per_transaction" => 64,
        _ => 0,
    }
}

/// Settings of the spec that a standby must share with its primary, for a single-user start to put into the control file.
pub fn shared_with_standbys(config: &InstanceConfig) -> Vec<(String, String)> {
    let shared = ["max_connections", "max_worker_processes", "max_prepared_transactions", "max_locks_per_transaction"];
    let asked = config.settings.iter().filter(|(name, _)| shared.contains(&name.to_ascii_lowercase().as_str()));
    let mut found: Vec<(String, String)> = asked.map(|(name, value)| (name.clone(), value.clone())).collect();
    found.push(("max_wal_senders".to_string(), MAX_WAL_SENDERS.to_string()));
    found
}

/// Ours unless the spec says otherwise.
const DEFAULTS: &[(&str, &str)] = &[
    // For a standby that was away a little, before the new leader has a slot for it.
    ("wal_keep_size", "256MB"),
    // A member that never comes back must not fill the leader's volume. Until the node has measured what there is room for.
    ("max_slot_wal_keep_size", "4GB"),
    ("log_line_prefix", "%m [%p] %q%u@%d %a "),
    ("log_timezone", "UTC"),
    ("timezone", "UTC"),
    ("log_checkpoints", "on"),
    ("log_lock_waits", "on"),
    // A client whose host is gone must not hold its locks for the hours that TCP takes by itself.
    ("tcp_keepalives_idle", "30"),
    ("tcp_keepalives_interval", "10"),
    ("tcp_keepalives_count", "3"),
];

pub fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// In the data directory, and so in every copy of it.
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
