//! Compares a running server with the cluster that is to replace it, and gives each difference a name that an operator can accept.
//!
//! The comparison uses no code of `translate`, which turns `pg_hba.conf` into a spec. So it also checks a spec from `--file`.

mod difference;
mod logins;
mod running;
#[cfg(test)]
mod tests;

pub use difference::{Difference, check_name};
pub use running::Running;

use pgstead_api::is_secret;
use pgstead_types::settings::Settings;
use pgstead_types::spec::clients::ClientRules;
use std::collections::BTreeSet;

/// These settings say where a server runs, how it replicates and logs, and how pgstead keeps control of it. They change in every
/// adoption, and no query's result depends on them.
const OF_SERVER: &str = "allow_alter_system allow_in_place_tablespaces archive_mode cluster_name config_file data_directory \
    dynamic_shared_memory_type external_pid_file hba_file hot_standby ident_file lc_messages listen_addresses logging_collector \
    max_active_replication_origins max_replication_slots max_slot_wal_keep_size max_wal_senders port reserved_connections \
    restart_after_crash restore_command sync_replication_slots synchronized_standby_slots synchronous_standby_names wal_init_zero \
    wal_keep_size wal_level wal_log_hints wal_retrieve_retry_interval wal_sender_timeout";
const PREFIXES_OF_SERVER: [&str; 9] = [
    "log_",
    "pgstead.",
    "primary_",
    "recovery_target",
    "ssl",
    "syslog_",
    "tcp_keepalives_",
    "unix_socket_",
    "wal_receiver_",
];
const ARCHIVE_COMMAND: &str = "archive_command";

/// `settings` are those that the new member will get, with names in lower case.
pub fn compare(before: &Running, settings: &Settings, clients: &ClientRules) -> Vec<Difference> {
    let mut all = of_settings(before, settings);
    all.extend(logins::compare(before, clients));
    let is_english =
        |locale: &&String| ["C", "POSIX", "en"].iter().any(|start| locale.starts_with(start)) || locale.is_empty();
    all.extend(before.settings.get("lc_messages").filter(|locale| !is_english(locale)).map(|locale| {
        let problem = format!("Postgres' messages are in English afterwards, and no longer follow {locale:?}");
        Difference::new("setting:lc_messages", problem, "let clients read the error's code instead of its text")
    }));
    if before.has_tls {
        all.push(Difference::new(
            "certificate",
            "the cluster has its own certificate, which a client with sslmode=verify-ca or verify-full does not trust yet",
            "give those clients its CA, or give the cluster the old certificate with `pgstead cluster certificate set`",
        ));
    }
    if !before.kept_slots.is_empty() {
        let slots = Vec::from_iter(before.kept_slots.iter().map(String::as_str)).join(", ");
        all.push(Difference::new(
            "consumers",
            format!(
                "these logical slots keep their positions, but their consumers must log in as pgstead_consumer: {slots}"
            ),
            "let them catch up first; afterwards, give them the string of `pgstead cluster connection --endpoint consumers`",
        ));
    }
    all.extend(before.consumer_slots.difference(&before.kept_slots).map(|slot| {
        Difference::new(
            format!("slot:{slot}"),
            format!("the replication slot {slot} is not kept, so its consumer must begin again"),
            "let the consumer catch up first, and give it a new slot afterwards",
        )
    }));
    if before.archive_command().is_some() && settings.contains_key(ARCHIVE_COMMAND) {
        all.push(Difference::new(
            "archive",
            "the data directory and the socket move, and after a failover archive_command can get a segment a second time",
            "give the backup tool the new paths, and let the command succeed for a file that the archive has already",
        ));
    }
    if before.archive_command().is_some() && before.has_tablespaces {
        all.push(Difference::new(
            "tablespaces",
            "the tablespaces move into the data directory, and pgBackRest takes no backup of such a server",
            "move their tables into the default tablespace and drop them, or use pgstead's own backups",
        ));
    }
    all
}

/// The same comparison with a member that runs. `archive_command` is the spec's, because the member's own one calls that.
pub fn compare_running(
    mut before: Running,
    after: Running,
    archive_command: Option<&str>,
    clients: &ClientRules,
) -> Vec<Difference> {
    let mut settings = after.settings;
    settings.retain(|name, _| !is_of_server(name) && name != ARCHIVE_COMMAND);
    settings.extend(archive_command.map(|command| (ARCHIVE_COMMAND.to_string(), command.to_string())));
    before.kept_slots.retain(|slot| after.logical_slots.contains(slot));
    // A file may name a value that Postgres has anyway.
    before.built_in.extend(after.built_in);
    compare(&before, &settings, clients)
}

fn is_of_server(name: &str) -> bool {
    OF_SERVER.split_whitespace().any(|known| known == name)
        || PREFIXES_OF_SERVER.iter().any(|prefix| name.starts_with(prefix))
}

fn of_settings(before: &Running, after: &Settings) -> Vec<Difference> {
    let is_unused =
        |name: &str| matches!(name, "archive_command" | "archive_timeout") && before.archive_command().is_none();
    let names: BTreeSet<&String> = before.settings.keys().filter(|name| !is_unused(name)).chain(after.keys()).collect();
    let differs = |name: &String| {
        let built_in = before.built_in.get(name);
        let old = before.settings.get(name).or(built_in).filter(|_| !is_unused(name));
        let new = after.get(name).or(built_in);
        let is_same = old.zip(new).is_some_and(|(old, new)| old == new || is_same_word(old, new));
        if is_same || (is_of_server(name) && (!after.contains_key(name) || !before.settings.contains_key(name))) {
            return None;
        }
        let shown = |value: Option<&String>| match value {
            Some(value) if is_secret(name, value) || name.ends_with("_command") => {
                "a value that is not printed".to_string()
            }
            Some(value) => format!("{value:?}"),
            None => "its default".to_string(),
        };
        Some(Difference::new(
            format!("setting:{name}"),
            format!("{name} changes from {} to {}", shown(old), shown(new)),
            match name.as_str() {
                ARCHIVE_COMMAND => "give all hosts the same command, because the cluster has only one",
                _ => "give the spec or this host's rule the present value, if pgstead allows that",
            },
        ))
    };
    names.into_iter().filter(|name| *name != "archive_mode").filter_map(differs).collect()
}

/// Postgres prints a Boolean as `on` or `off`, and a spec may spell it otherwise.
fn is_same_word(old: &str, new: &str) -> bool {
    let spellings: &[&str] = match old {
        "on" => &["on", "true", "yes", "1"],
        "off" => &["off", "false", "no", "0"],
        _ => &[],
    };
    spellings.iter().any(|spelling| spelling.eq_ignore_ascii_case(new))
}
