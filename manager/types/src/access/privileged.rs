//! The parts of a spec that only an admin may set. Without containers, all members of a host run as one OS user, so a setting, library, role or extension
//! that reaches a program or a file reaches the other clusters too.
//!
//! The lists name what is allowed, because each release of Postgres and each extension can add a way out. Each function returns a phrase
//! for the first part that needs an admin.

use crate::spec::ClusterSpec;
use crate::spec::gateway::GatewaySpec;
use std::collections::BTreeSet;

/// Families of settings that have no file name, command or library in any supported version. `app.` is for applications' own variables.
const SETTING_PREFIXES: &str = "\
    app. auto_explain. autovacuum bgwriter_ checkpoint_ cpu_ default_transaction_ enable_ geqo hnsw. idle_ ivfflat. lc_ \
    max_parallel_ max_pred_locks_ max_standby_ min_parallel_ parallel_ pg_prewarm. pg_stat_statements. pg_trgm. pgaudit. plpgsql. \
    tcp_ track_ vacuum_";

/// Logging is listed by name, because `log_directory` and `log_filename` name files.
const SETTINGS: &str = "\
    array_nulls authentication_timeout backend_flush_after backslash_quote bytea_output check_function_bodies \
    client_connection_check_interval client_encoding client_min_messages commit_delay commit_siblings commit_timestamp_buffers \
    compute_query_id constraint_exclusion cursor_tuple_fraction datestyle deadlock_timeout default_statistics_target \
    default_text_search_config default_toast_compression effective_cache_size effective_io_concurrency escape_string_warning \
    extra_float_digits from_collapse_limit gin_fuzzy_search_limit gin_pending_list_limit hash_mem_multiplier hot_standby_feedback \
    huge_pages intervalstyle io_combine_limit io_workers jit jit_above_cost jit_inline_above_cost jit_optimize_above_cost \
    join_collapse_limit lock_timeout log_autovacuum_min_duration log_checkpoints log_connections log_disconnections log_duration \
    log_error_verbosity log_line_prefix log_lock_waits log_min_duration_sample log_min_duration_statement log_min_error_statement \
    log_min_messages log_parameter_max_length log_parameter_max_length_on_error log_recovery_conflict_waits \
    log_replication_commands log_statement log_statement_sample_rate log_temp_files log_timezone log_transaction_sample_rate \
    logical_decoding_work_mem maintenance_io_concurrency maintenance_work_mem max_connections max_locks_per_transaction \
    max_logical_replication_workers max_prepared_transactions max_sync_workers_per_subscription max_wal_size max_worker_processes \
    min_wal_size multixact_member_buffers multixact_offset_buffers notify_buffers plan_cache_mode random_page_cost \
    recovery_prefetch recursive_worktable_factor row_security search_path seq_page_cost serializable_buffers shared_buffers \
    standard_conforming_strings statement_timeout stats_fetch_consistency subtransaction_buffers synchronize_seqscans temp_buffers \
    temp_file_limit timezone transaction_buffers transaction_timeout wal_buffers wal_compression wal_writer_delay \
    wal_writer_flush_after work_mem xmlbinary xmloption";

/// The settings whose value is a list of libraries.
const PRELOADS: &str = "local_preload_libraries session_preload_libraries shared_preload_libraries";
const LIBRARIES: &str = "auto_explain pg_prewarm pg_stat_statements pgaudit";

/// `pg_read_all_data` includes the password hashes of this cluster only. `pg_write_all_data` cannot write to the catalogs.
const PREDEFINED_ROLES: &str = "\
    pg_checkpoint pg_maintain pg_monitor pg_read_all_data pg_read_all_settings pg_read_all_stats pg_signal_backend \
    pg_stat_scan_tables pg_write_all_data";

/// The extensions that Postgres marks as trusted, without Perl and Tcl, and a few that only read statistics or add types.
const EXTENSIONS: &str = "\
    amcheck bloom btree_gin btree_gist citext cube dict_int earthdistance fuzzystrmatch hstore intarray isn lo ltree pg_buffercache \
    pg_prewarm pg_stat_statements pg_trgm pgaudit pgcrypto pgstattuple plpgsql postgis seg tablefunc tcn tsm_system_rows \
    tsm_system_time unaccent uuid-ossp vector";

fn has(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

fn named(what: &str, name: &str) -> String {
    format!("the {what} {:?}", name.chars().take(80).collect::<String>())
}

/// Checks a new or changed spec. Values that `before` has may stay, and any value may be removed.
pub fn in_spec(before: Option<&ClusterSpec>, after: &ClusterSpec) -> Option<String> {
    let settings = after.settings.iter().filter_map(|(name, value)| {
        let name = name.to_ascii_lowercase();
        in_setting(&name, before.and_then(|spec| spec.setting(&name)), value)
    });
    let of_hosts = after.hosts.iter().flat_map(|(host, rule)| {
        let held = before.and_then(|spec| spec.hosts.get(host));
        rule.settings.iter().filter_map(move |(name, value)| {
            let held = held.and_then(|held| held.settings.get(name));
            in_setting(&name.to_ascii_lowercase(), held.map(String::as_str), value)
        })
    });
    let roles = after.roles.iter().filter_map(|(name, role)| {
        let held = before.and_then(|spec| spec.roles.get(name));
        in_memberships(role.member_of.iter().filter(|of| held.is_none_or(|held| !held.member_of.contains(*of))))
    });
    let extensions = after.databases.iter().filter_map(|(name, database)| {
        let held = before.and_then(|spec| spec.databases.get(name));
        in_extensions(database.extensions.iter().filter(|one| held.is_none_or(|held| !held.extensions.contains(*one))))
    });
    // The hosts connect to this address, and send it the passwords of clients.
    let held_url = before.and_then(|spec| spec.clients.ldap.as_ref()).map(|ldap| &ldap.url);
    let ldap = after.clients.ldap.as_ref().filter(|ldap| Some(&ldap.url) != held_url);
    let ldap = ldap.map(|_| "the address of an LDAP server".to_string());
    // The hosts connect to this address, outside any container.
    let syslog =
        after.log.syslog.as_ref().filter(|new| before.is_none_or(|spec| spec.log.syslog.as_ref() != Some(*new)));
    let syslog = syslog.map(|_| "the address of a syslog server".to_string());
    // All clusters share a gateway's connections.
    let allowed = GatewaySpec::default().clients_max.max(before.map_or(0, |spec| spec.gateway.clients_max));
    let clients = (after.gateway.clients_max > allowed).then(|| format!("a gateway.clients_max above {allowed}"));
    let is_moved = before.is_some_and(|spec| spec.project != after.project);
    let moved = is_moved.then(|| "a move to another project".to_string());
    moved
        .into_iter()
        .chain(in_runtime(before, after))
        .chain(settings)
        .chain(of_hosts)
        .chain(roles)
        .chain(extensions)
        .chain(ldap)
        .chain(syslog)
        .chain(clients)
        .next()
}

/// An owner may isolate a cluster. An image brings programs, and a destination opens the hosts' network.
fn in_runtime(before: Option<&ClusterSpec>, after: &ClusterSpec) -> Option<String> {
    if before.is_some_and(ClusterSpec::is_isolated) && !after.is_isolated() {
        return Some("a change to the runtime process".to_string());
    }
    if after.image.as_ref() != before.and_then(|spec| spec.image.as_ref()) {
        return Some("the choice of an image".to_string());
    }
    let added = after.egress.iter().find(|one| before.is_none_or(|spec| !spec.egress.contains(one)));
    added.map(|one| named("destination", &one.to_string()))
}

fn in_setting(name: &str, before: Option<&str>, value: &str) -> Option<String> {
    if has(PRELOADS, name) {
        let held: BTreeSet<&str> = before.into_iter().flat_map(libraries).collect();
        return libraries(value)
            .find(|one| !has(LIBRARIES, one) && !held.contains(one))
            .map(|one| named("library", one));
    }
    let is_listed = has(SETTINGS, name) || SETTING_PREFIXES.split_whitespace().any(|prefix| name.starts_with(prefix));
    (!is_listed && before != Some(value)).then(|| named("setting", name))
}

/// Quotes stay part of a name, so a quoted path never equals a listed library.
fn libraries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim_ascii).filter(|one| !one.is_empty())
}

/// Checks the roles that a role is to become a member of. Roles of the cluster's own are allowed.
pub fn in_memberships<'a>(roles: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let unlisted = roles.into_iter().find(|role| role.starts_with("pg_") && !has(PREDEFINED_ROLES, role));
    unlisted.map(|role| named("membership in", role))
}

pub fn in_extensions<'a>(extensions: impl IntoIterator<Item = &'a String>) -> Option<String> {
    extensions.into_iter().find(|one| !has(EXTENSIONS, one)).map(|one| named("extension", one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(mut fields: Value) -> ClusterSpec {
        fields["name"] = "app".into();
        serde_json::from_value(fields).unwrap()
    }

    fn with_setting(name: &str, value: &str) -> ClusterSpec {
        spec(json!({ "settings": { name: value } }))
    }

    #[test]
    fn settings_that_name_a_program_or_a_file_need_an_admin_in_any_case_of_letters() {
        for name in [
            "archive_cleanup_command",
            "Recovery_End_Command",
            "ssl_passphrase_command",
            "dynamic_library_path",
            "extension_control_path",
            "jit_provider",
            "log_directory",
            "krb_server_keyfile",
            "plperl.on_init",
            "basebackup_to_shell.command",
            "allow_system_table_mods",
            "a_setting_of_a_later_postgres",
        ] {
            assert_eq!(in_spec(None, &with_setting(name, "x")), Some(named("setting", &name.to_lowercase())));
        }
        for name in ["work_mem", "TimeZone", "autovacuum_naptime", "pg_stat_statements.max", "app.tenant"] {
            assert_eq!(in_spec(None, &with_setting(name, "x")), None, "{name}");
        }
    }

    #[test]
    fn each_library_of_a_list_is_checked() {
        let preload = |value: &str| with_setting("shared_preload_libraries", value);
        assert_eq!(in_spec(None, &preload(" pg_stat_statements , auto_explain")), None);
        assert_eq!(in_spec(None, &preload("")), None);
        for value in
            ["pg_stat_statements,pg_cron", "/tmp/auto_explain", "\"../x,auto_explain\"", "auto_explain pgaudit"]
        {
            assert!(in_spec(None, &preload(value)).is_some(), "{value}");
        }
        assert_eq!(in_spec(Some(&preload("pg_cron")), &preload("auto_explain,pg_cron")), None);
    }

    #[test]
    fn values_of_an_admin_may_stay_but_not_change_or_spread() {
        let held = spec(json!({
            "settings": { "Recovery_End_Command": "true" },
            "roles": { "etl": { "member_of": ["pg_read_server_files"] } },
            "databases": { "shop": { "extensions": ["file_fdw"] } },
            "gateway": { "clients_max": 5000 },
            "clients": { "ldap": { "url": "ldaps://directory.example", "ca": "", "dn": "uid=%u" } },
        }));
        assert_eq!(in_spec(Some(&held), &held), None);
        assert_eq!(in_spec(Some(&held), &ClusterSpec::named("app")), None);
        for changed in [
            json!({ "settings": { "recovery_end_command": "false" } }),
            json!({ "gateway": { "clients_max": 5001 } }),
            json!({ "roles": { "other": { "member_of": ["pg_read_server_files"] } } }),
            json!({ "roles": { "etl": { "member_of": ["pg_execute_server_program"] } } }),
            json!({ "databases": { "other": { "extensions": ["file_fdw"] } } }),
            json!({ "clients": { "ldap": { "url": "ldaps://other.example", "ca": "", "dn": "uid=%u" } } }),
        ] {
            assert!(in_spec(Some(&held), &spec(changed.clone())).is_some(), "{changed}");
        }
    }
}
