//! The Postgres settings that pgstead sets itself, and so refuses in a spec.

use super::error::SpecError;

/// pgstead sets `hot_standby_feedback` itself if logical replication is on. Otherwise users may set it for queries on standbys.
pub(super) const FEEDBACK: &str = "hot_standby_feedback";

/// Settings that a spec may not contain, each with the reason: pgstead derives them, or changing them would lose acknowledged commits.
const OWNED: &[(&str, &str)] = &[
    ("fsync", "without it a crash loses acknowledged commits"),
    ("full_page_writes", "without it a crash corrupts pages"),
    ("synchronous_standby_names", "it follows the recorded sync set"),
    ("synchronous_commit", "it determines when a commit is acknowledged; set it per session or role if you must"),
    ("primary_conninfo", "it follows the recorded leader"),
    ("primary_slot_name", "it follows the recorded leader"),
    ("restore_command", "a streaming member has none: it would delay a promotion"),
    ("archive_mode", "it is on exactly if archive_command is set"),
    ("archive_library", "only archive_command is followed through failovers"),
    ("recovery_target_timeline", "members follow the recorded history"),
    ("recovery_target", "members follow the recorded history"),
    ("recovery_target_lsn", "members follow the recorded history"),
    ("recovery_target_name", "members follow the recorded history"),
    ("recovery_target_time", "members follow the recorded history"),
    ("recovery_target_xid", "members follow the recorded history"),
    ("recovery_target_action", "members follow the recorded history"),
    ("restart_after_crash", "a crash must end the postmaster, so that unacknowledged commits stay hidden"),
    ("hot_standby", "members are observed through it"),
    ("wal_level", "logical_replication in the spec determines it"),
    ("wal_log_hints", "rewinding needs it"),
    ("max_wal_senders", "replication needs them"),
    ("wal_retrieve_retry_interval", "a high value delays promotions"),
    ("wal_receiver_timeout", "failure detection depends on it"),
    ("wal_sender_timeout", "failure detection depends on it"),
    ("wal_receiver_status_interval", "failure detection depends on it"),
    ("cluster_name", "it names the member's incarnation"),
    ("data_directory", "it is the member's volume"),
    ("hba_file", "access follows the recorded state"),
    ("ident_file", "access follows the recorded state"),
    ("config_file", "it is written by pgstead"),
    ("include", "it could change any of the others"),
    ("include_dir", "it could change any of the others"),
    ("include_if_exists", "it could change any of the others"),
    ("external_pid_file", "the guard manages it"),
    ("listen_addresses", "it is the node's address"),
    ("port", "it is recorded per cluster"),
    ("unix_socket_directories", "the node manages it"),
    ("unix_socket_permissions", "the node manages it"),
    ("unix_socket_group", "the node manages it"),
    ("ssl", "connections are always encrypted"),
    ("ssl_ca_file", "it is managed per cluster"),
    ("ssl_cert_file", "it is managed per cluster"),
    ("ssl_key_file", "it is managed per cluster"),
    ("password_encryption", "logins use SCRAM"),
    ("logging_collector", "[log] in the spec determines it"),
    ("log_destination", "[log] in the spec determines it"),
    ("max_replication_slots", "replication needs them"),
    ("sync_replication_slots", "it follows logical_replication"),
    ("synchronized_standby_slots", "it follows the recorded sync set"),
    ("data_sync_retry", "retrying after a failed sync would acknowledge lost writes"),
    ("zero_damaged_pages", "it hides corruption"),
    ("ignore_invalid_pages", "it hides corruption"),
    ("ignore_checksum_failure", "it hides corruption"),
    ("allow_alter_system", "settings are recorded, not edited"),
];

pub(super) fn check_setting(name: &str, value: &str) -> Result<(), SpecError> {
    let good = (1..=63).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.')
        && name.matches('.').count() <= 1;
    if !good {
        return Err(SpecError::BadSetting { name: name.chars().take(80).collect() });
    }
    // Postgres ignores the case of setting names.
    let lower = name.to_ascii_lowercase();
    if lower.starts_with("pgstead.") {
        return Err(SpecError::OwnedSetting { name: lower, why: "pgstead relies on it to talk to its own Postgres" });
    }
    if let Some((_, why)) = OWNED.iter().find(|(owned, _)| *owned == lower) {
        return Err(SpecError::OwnedSetting { name: lower, why });
    }
    if value.contains(['\n', '\r', '\0']) {
        return Err(SpecError::BadSettingValue { name: lower });
    }
    Ok(())
}
