//! The description of one Postgres that the daemon passes in: its directories, programs, OS user, settings and certificates.

use crate::container::Container;
use crate::guard::GuardLaunch;
use crate::postgres_programs::PostgresPrograms;
use crate::user::RunAs;
use crate::vm_config::VmConfig;
use pgstead_types::spec::clients::ClientRules;
use pgstead_types::{Incarnation, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The location, identity and settings of a member's Postgres.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InstanceConfig {
    /// The directory with `postgres`, `initdb`, `pg_basebackup` and the other programs.
    pub bin_dir: PathBuf,
    /// The major version that the programs and the data must have.
    pub major: u16,
    /// The data directory, on the member's volume. Its parent belongs to Postgres' OS user, and also holds the identity file and the
    /// unfinished-data marker.
    pub data_dir: PathBuf,
    /// A directory of Postgres' OS user on the WAL volume, if the member has a separate file system for its WAL.
    pub wal_dir: Option<PathBuf>,
    /// The directory for sockets, logs, configuration and TLS files, outside the volume. Its path has at most [`RUN_DIR_BYTES_MAX`] bytes.
    pub run_dir: PathBuf,
    /// Where each start links the data directory and the socket for backup programs. Only the daemon can write there.
    #[serde(default)]
    pub stable_dir: Option<PathBuf>,
    /// The OS user that runs Postgres. `None` means the user of this process.
    pub run_as: Option<RunAs>,
    /// The container of all programs. With an image, `bin_dir` is a path in that image.
    pub container: Option<Container>,
    /// The microVM in which that container runs. Only [`AnyInstance`](crate::AnyInstance) looks at it.
    #[serde(skip)]
    pub vm: Option<VmConfig>,
    /// The host name or address for `listen_addresses`.
    pub listen_host: String,
    pub port: u16,
    /// The incarnation that the data directory belongs to, or will belong to after the next copy or rewind.
    pub incarnation: Incarnation,
    pub tls: ServerTls,
    /// The Postgres settings from the spec. They were validated not to override the settings that pgstead depends on.
    pub settings: BTreeMap<String, String>,
    /// True if the data came from another cluster, whose subscriptions must not run here. `max_logical_replication_workers` is then 0,
    /// unless the spec sets it.
    pub forked: bool,
    /// True while the member replays the WAL of a server outside its cluster. That server may run on this host.
    #[serde(default)]
    pub follows: bool,
    /// If true, the next start uses `wal_level = logical`, and consumers of logical slots may log in.
    pub logical_replication: bool,
    /// Which clients are admitted, and how each role logs in.
    pub clients: ClientRules,
    /// The addresses of locked-out hosts. No connection from them is admitted, whatever its role.
    pub denied: std::collections::BTreeSet<std::net::IpAddr>,
    /// The SQL names of the cluster's links. Their roles are admitted.
    pub links: std::collections::BTreeSet<String>,
    pub guard: GuardLaunch,
}

/// The member's server certificate with its key, and the CAs that the member trusts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerTls {
    /// The cluster's CAs in PEM format: one, or two during a rotation. They prove the member's upstream.
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: Secret,
    /// The roots for client certificates, which go into `ssl_ca_file`. `None` in a cluster that does not trust node keys yet: it uses
    /// `ca_pem` for them, and gateways cannot log in.
    pub client_roots_pem: Option<String>,
}

impl ServerTls {
    /// Whether gateways may log in to read password verifiers.
    pub(crate) fn admits_gateways(&self) -> bool {
        self.client_roots_pem.is_some()
    }
    /// The value of `ssl_ca_file`, relative to the run directory.
    pub(crate) fn client_roots_file(&self) -> &'static str {
        if self.client_roots_pem.is_some() { "tls/roots.crt" } else { "tls/ca.crt" }
    }
}

/// `<run_dir>/.s.PGSQL.<port>.lock` must fit the 107 bytes of a Unix socket's address.
pub const RUN_DIR_BYTES_MAX: usize = 85;

impl InstanceConfig {
    pub(crate) fn owner(&self) -> RunAs {
        self.run_as.unwrap_or_else(RunAs::myself)
    }
    pub fn programs(&self) -> PostgresPrograms {
        let programs = PostgresPrograms::new(&self.bin_dir, self.run_as).inside(self.container.clone());
        self.own_directories().into_iter().fold(programs, PostgresPrograms::with_directory)
    }
    /// The directories that belong to Postgres' OS user, and are all that a container can write to.
    pub fn own_directories(&self) -> Vec<&Path> {
        let volume = self.data_dir.parent().filter(|volume| !volume.starts_with(&self.run_dir));
        [Some(self.run_dir.as_path()), volume, self.wal_dir.as_deref()].into_iter().flatten().collect()
    }
    /// The path `<data_dir>.<suffix>`. A file beside the data directory can exist before that is created and after it is removed.
    pub(crate) fn beside_data(&self, suffix: &str) -> PathBuf {
        let mut name = self.data_dir.clone().into_os_string();
        name.push(".");
        name.push(suffix);
        PathBuf::from(name)
    }
    /// The second data directory during a major upgrade: first the new version's, and after their exchange the old version's.
    pub(crate) fn staging_dir(&self) -> PathBuf {
        self.beside_data("staging")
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
