//! Names the keys of Patroni's configuration that do not become a part of the spec, each with what to use instead.

use super::notes::{Notes, shown};
use serde_json::Value;

/// The spec has these, or they have the same effect in pgstead.
const OF_DYNAMIC: &str = "synchronous_mode synchronous_mode_strict synchronous_node_count failsafe_mode";
const OF_HOST: &str = "name scope namespace tags bootstrap";
const OF_POSTGRESQL: &str =
    "parameters pg_hba data_dir config_dir pgpass use_pg_rewind use_slots use_unix_socket use_unix_socket_repl";

/// Keys, separated by spaces, and what pgstead has in their place.
const INSTEAD: &[(&str, &str)] = &[
    ("etcd etcd3 consul zookeeper exhibitor kubernetes raft", "not needed; the daemons run Raft"),
    ("restapi ctl", "the API is on port 7480 and takes tokens; `pgstead balancer enable` answers health checks"),
    ("log", "the daemon logs to the journal"),
    ("watchdog", "there is none; standbys fence the leader, and a guard process stops it"),
    ("citus", "Citus is not supported; pgstead manages each cluster separately"),
    ("ttl loop_wait retry_timeout", "[timing] in node.toml sets the time limits"),
    ("maximum_lag_on_failover", "a synchronous failover loses nothing, and an asynchronous one has no limit on lag"),
    ("maximum_lag_on_syncnode", "the fastest standbys acknowledge"),
    ("primary_start_timeout master_start_timeout", "a crash starts a failover; see on_leader_crash in the spec"),
    ("primary_stop_timeout master_stop_timeout postgresql.pg_ctl_timeout", "pgstead has its own time limits"),
    ("member_slots_ttl", "slot_wal_budget in the spec limits the slots by size"),
    ("slots ignore_slots", "use logical_replication in the spec for logical slots, and a follower for a physical one"),
    ("standby_cluster", "use a standby cluster of pgstead"),
    ("pause", "`pgstead cluster pause` pauses failovers for a set time"),
    ("check_timeline max_timelines_history", "pgstead records the timelines itself"),
    (
        "postgresql.listen postgresql.connect_address postgresql.proxy_address",
        "clients connect to the gateways; `pgstead cluster connection` prints their addresses",
    ),
    ("postgresql.authentication", "pgstead logs in with its own roles and certificates"),
    ("postgresql.bin_dir postgresql.bin_name", "postgres_bin in node.toml names the directory of the programs"),
    ("postgresql.callbacks", "use the hook role-change"),
    ("postgresql.before_stop", "use the hook pre-stop"),
    ("postgresql.pre_promote", "no hook can delay a failover"),
    (
        "postgresql.create_replica_methods postgresql.create_replica_method postgresql.basebackup",
        "new standbys copy a member, or the repository in build_from; there are no scripts",
    ),
    ("postgresql.recovery_conf", "members only stream, and have no restore_command and no delay"),
    ("postgresql.pg_ident", "there are no maps; a certificate must have the role's name"),
    ("postgresql.custom_conf", "put the settings of that file into the spec"),
    (
        "postgresql.remove_data_directory_on_rewind_failure postgresql.remove_data_directory_on_diverged_timelines",
        "a member that cannot be rewound is copied again",
    ),
];

pub(super) const UNKNOWN: &str = "pgstead does not know this key, and does nothing in its place";

pub(super) fn has(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

/// The keys that have a value.
pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// A scalar as Postgres would get it.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(is_on) => Some(if *is_on { "on" } else { "off" }.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

pub(super) fn flag(value: &Value) -> Option<bool> {
    match scalar(value)?.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Some(true),
        "off" | "false" | "no" | "0" => Some(false),
        _ => None,
    }
}

pub(super) fn name_those_of_host(config: &Value, notes: &mut Notes) {
    name_others(config, OF_HOST, notes);
    for (key, _) in entries(&config["bootstrap"]).filter(|(key, _)| *key != "dcs") {
        notes.add(&format!("bootstrap.{}", shown(key)), "it applied only when Patroni created the cluster");
    }
}

pub(super) fn name_dynamic_ones(dynamic: &Value, notes: &mut Notes) {
    name_others(dynamic, OF_DYNAMIC, notes);
}

fn name_others(config: &Value, carried: &str, notes: &mut Notes) {
    let is_carried = |key: &str, value: &Value| has(carried, key) || (key == "postgresql" && value.is_object());
    let top = entries(config).filter(|(key, value)| !is_carried(key, value)).map(|(key, value)| ("", key, value));
    let inner = entries(&config["postgresql"]).filter(|(key, _)| !has(OF_POSTGRESQL, key));
    for (within, key, value) in top.chain(inner.map(|(key, value)| ("postgresql.", key, value))) {
        let path = format!("{within}{}", shown(key));
        let instead = INSTEAD.iter().find(|(keys, _)| has(keys, &path)).map_or(UNKNOWN, |(_, instead)| *instead);
        // Each of these is a script or a slot that somebody depends on.
        if has("slots postgresql.callbacks postgresql.recovery_conf", &path) && value.is_object() {
            entries(value).for_each(|(name, _)| notes.add(&format!("{path}.{}", shown(name)), instead));
        } else {
            notes.add(&path, instead);
        }
    }
}
