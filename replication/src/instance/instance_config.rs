//! What a caller says of one Postgres: its directories, programs, user and certificates.

use crate::guard::GuardLaunch;
use crate::postgres_programs::PostgresPrograms;
use crate::user::RunAs;
use pgstead_types::{Incarnation, Secret};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Where a member's Postgres is and who it is.
#[derive(Clone, Debug)]
pub struct InstanceConfig {
    /// With `postgres`, `initdb`, `pg_basebackup` and so on.
    pub bin_dir: PathBuf,
    /// The major version that the programs and the data must have.
    pub major: u16,
    /// The data directory, on the member's volume. Its parent belongs to the user that Postgres runs as, and holds the
    /// folder's marker and identity beside it.
    pub data_dir: PathBuf,
    /// A folder of the same user on another file system of the volume, where that has one for the log.
    pub wal_dir: Option<PathBuf>,
    /// Outside the volume and of a short path (at most [`RUN_DIR_BYTES_MAX`]): sockets, logs, configuration, TLS files.
    pub run_dir: PathBuf,
    /// `None` for the user of this process.
    pub run_as: Option<RunAs>,
    /// Host name or address to listen on; also what the server certificate names.
    pub listen_host: String,
    pub port: u16,
    /// What the data is or is to become.
    pub incarnation: Incarnation,
    pub tls: ServerTls,
    /// From the spec; they follow pgstead's own in the file and were checked not to touch those.
    pub settings: BTreeMap<String, String>,
    /// Its data began as another cluster's, whose subscriptions it must not follow: no workers for them run, unless the spec's settings
    /// give it some.
    pub forked: bool,
    /// Whether there are to be consumers of logical slots: a `wal_level` for them from the next start on, and their logins.
    pub logical_replication: bool,
    pub guard: GuardLaunch,
}

/// The cluster's certificates as this member presents and trusts them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerTls {
    /// The cluster's own CA.
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: Secret,
}

/// `<run_dir>/.s.PGSQL.<port>.lock` must fit the 107 bytes of a Unix socket's address.
pub const RUN_DIR_BYTES_MAX: usize = 85;

impl InstanceConfig {
    pub(crate) fn owner(&self) -> RunAs {
        self.run_as.unwrap_or_else(RunAs::myself)
    }
    pub(crate) fn programs(&self) -> PostgresPrograms {
        PostgresPrograms::new(&self.bin_dir, self.run_as)
    }
    /// `<data_dir>.<suffix>`: beside the folder, so that it is there before the folder and after it.
    pub(crate) fn beside_data(&self, suffix: &str) -> PathBuf {
        let mut name = self.data_dir.clone().into_os_string();
        name.push(".");
        name.push(suffix);
        PathBuf::from(name)
    }
    pub(crate) fn run_file(&self, name: &str) -> PathBuf {
        self.run_dir.join(name)
    }
    pub(crate) fn socket(&self) -> PathBuf {
        self.run_file(&format!(".s.PGSQL.{}", self.port))
    }
    pub(crate) fn pg_wal(&self) -> PathBuf {
        self.data_dir.join("pg_wal")
    }
}
