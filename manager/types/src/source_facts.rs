//! The facts that pgstead reads from a foreign Postgres server, before an import and during its promotion.

use crate::position::{Bytes, Position};
use crate::server_address::HostPort;
use crate::settings::Settings;
use crate::software::{SoftwareUsed, library_key};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Only the first three fields are filled for a version that pgstead does not know, or if the user is no superuser.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default)]
pub struct SourceFacts {
    pub version: String,
    pub major: u16,
    pub is_superuser: bool,
    pub system_identifier: String,
    pub size: Bytes,
    pub has_checksums: bool,
    pub has_patroni: bool,
    pub is_patroni_paused: bool,
    /// The owner of each database that is no template.
    pub databases: BTreeMap<String, String>,
    pub tablespaces: BTreeSet<String>,
    /// The tablespaces whose link was given a relative path by hand.
    pub relative_tablespaces: BTreeSet<String>,
    pub roles: BTreeSet<String>,
    pub md5_roles: BTreeSet<String>,
    pub replication_roles: BTreeSet<String>,
    /// Login roles that are superusers, can become one, or can use the host's files and programs.
    pub superusers: BTreeSet<String>,
    /// The settings from configuration files and the command line, with names in lower case.
    pub settings: Settings,
    pub max_wal_senders: u32,
    pub free_wal_senders: i64,
    pub free_slots: i64,
    pub logical_slots: BTreeSet<String>,
    /// The number of physical WAL senders, other than pgstead's.
    pub standbys: usize,
    /// The `application_name` and the slot of each physical import that streams from the server.
    pub importers: BTreeMap<String, String>,
    /// The processor that Postgres was built for, as in `x86_64`. It is empty if the version text names none.
    pub architecture: String,
    /// As `database.schema.table`.
    pub unlogged_tables: BTreeSet<String>,
    pub software: SoftwareUsed,
    pub collations: BTreeSet<CollationVersion>,
}

/// A locale of glibc or ICU, as it has sorted the source's indexes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct CollationVersion {
    pub is_icu: bool,
    pub locale: String,
    /// Empty if the source has recorded none, as with musl and with `C.UTF-8`.
    pub version: String,
    /// The tailoring of an ICU collation.
    #[serde(default)]
    pub rules: String,
    /// How the source sorts a fixed list of strings. `None` in the question of an earlier pgstead.
    #[serde(default)]
    pub order: Option<SampleOrder>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SampleOrder {
    /// False for a database whose encoding is not UTF-8. The list then has only ASCII.
    pub has_unicode: bool,
    pub hash: String,
}

/// How one host of a source answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HostState {
    /// It accepts writes, and has flushed its WAL up to this position.
    Primary(Position),
    /// It has WAL at least up to this position.
    Standby(Position),
    /// The host answers that nothing listens on the port.
    Stopped,
    /// Any other outcome, such as silence or a failed login. A primary may be running there.
    Unknown { why: String },
}

pub type HostStates = BTreeMap<HostPort, HostState>;

/// These settings describe the source's host, its logs or its own replication.
const HOST_PREFIXES: &str =
    "archive_ bonjour dynamic_ external_ huge_page krb_ log_file log_rotation_ log_truncate_ recovery_ ssl_ syslog_";
const HOST_SUFFIXES: &str = "_command _directory _file";
const HOST_SETTINGS: &str = "default_transaction_read_only hot_standby_feedback idle_replication_slot_timeout lc_messages \
    log_line_prefix log_timezone max_slot_wal_keep_size max_stack_depth shared_memory_type wal_keep_size wal_sync_method";
/// The libraries of other cluster managers.
const MANAGERS: &str = "bg_mon pg_failover_slots pgautofailover repmgr";

fn has(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

/// Whether a setting, named in lower case, makes no sense under pgstead although a spec may have it.
pub fn is_of_host(name: &str) -> bool {
    match name.split_once('.') {
        Some((library, _)) => has(MANAGERS, library),
        None => {
            has(HOST_SETTINGS, name)
                || HOST_PREFIXES.split_whitespace().any(|prefix| name.starts_with(prefix))
                || HOST_SUFFIXES.split_whitespace().any(|suffix| name.ends_with(suffix))
        }
    }
}

/// The value of `shared_preload_libraries` without the libraries of other cluster managers.
pub fn without_managers(libraries: &str) -> String {
    let kept = libraries.split(',').map(str::trim).filter(|name| !has(MANAGERS, &library_key(name.trim_matches('"'))));
    kept.collect::<Vec<_>>().join(",")
}
