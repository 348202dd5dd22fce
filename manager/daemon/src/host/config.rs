//! Reads and validates the node's configuration file, `node.toml`. Each kind of mistake has a one-sentence error.

use super::dns_config::DnsConfig;
use super::hooks_config::HooksConfig;
use super::mesh_config::MeshConfig;
use super::pool_config::{PoolConfig, PoolDriver};
use super::resources_config::{ReserveConfig, check_overcommit, check_rate};
use super::uid_range::UidRange;
use super::vm_config::VmTable;
use pgstead_api::system_paths::{POSTGRES_PLACES, packaged_postgres};
use pgstead_replication::{PostgresPrograms, Program};
use pgstead_types::io_limits::IoRate;
use pgstead_types::spec::check_name;
use pgstead_types::timing::TimingConfig;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};

/// A real configuration has a few hundred bytes. The limit keeps a wrong path, such as a device, from using up the memory.
const BYTES_MAX: u64 = 1 << 20;
/// More pools than this on one host are taken to be a mistake in the configuration.
const POOLS_MAX: usize = 32;

/// The contents of `node.toml`. Unknown keys are refused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's name. It must be unique in the deployment.
    pub name: String,
    /// The host name or IP address by which clients and other nodes reach this one.
    pub host: String,
    /// The address that the daemon, the gateway and Postgres listen on. Default: `host`. They differ behind a 1:1 NAT.
    #[serde(default)]
    pub listen: Option<IpAddr>,
    /// A second address of this host, such as its public one. Only the gateway listens there, and connection strings name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<IpAddr>,
    /// Port of the daemon: its API and the other nodes' connections.
    #[serde(default = "default_port")]
    pub port: u16,
    #[serde(default = "default_region")]
    pub region: String,
    #[serde(default = "default_zone")]
    pub zone: String,
    /// Words by which the rules of a cluster's `[hosts]` find this host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    /// The directory for the node's state and keys. It also holds the volumes, unless a pool names another path.
    pub data_dir: PathBuf,
    /// The user that Postgres and its guard run as. Needed when the daemon runs as root, and only then.
    #[serde(default)]
    pub run_as: Option<String>,
    /// The user ids for clusters in containers, such as `1900000000-1999999999`. No other program of the host may use them.
    #[serde(default, skip_serializing_if = "UidRange::is_default")]
    pub uid_range: UidRange,
    /// Directories with Postgres' programs, one per major version. Default: those that the packages of Debian, PGDG or Red Hat install.
    #[serde(default)]
    pub postgres_bin: Vec<PathBuf>,
    /// Whether `postgres_bin` is the result of that search.
    #[serde(skip)]
    pub has_searched_postgres: bool,
    /// The parent cgroup of the members' cgroups, such as `/sys/fs/cgroup/pgstead`. It is created if it is missing. Default:
    /// `/sys/fs/cgroup/pgstead-members` for the packaged unit; otherwise the parent of the daemon's cgroup, if that is named `daemon`.
    #[serde(default)]
    pub cgroup: Option<PathBuf>,
    /// Members may reserve this many times the node's CPUs. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_overcommit: Option<f64>,
    /// The bytes per second that the host's disks can read and write together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_rate: Option<IoRate>,
    /// The bytes per second that the host's network can receive and send together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_rate: Option<IoRate>,
    #[serde(default, skip_serializing_if = "ReserveConfig::is_default")]
    pub reserve: ReserveConfig,
    /// Storage pools. Default: one pool with the driver `dir` under `data_dir`.
    #[serde(default)]
    pub pool: Vec<PoolConfig>,
    #[serde(default)]
    pub ports: PortRange,
    #[serde(default)]
    pub timing: TimingConfig,
    #[serde(default)]
    pub gateway: GatewayConfig,
    #[serde(default, skip_serializing_if = "DnsConfig::is_empty")]
    pub dns: DnsConfig,
    #[serde(default, skip_serializing_if = "ApiConfig::is_empty")]
    pub api: ApiConfig,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshConfig>,
    #[serde(default, skip_serializing_if = "HooksConfig::is_default")]
    pub hooks: HooksConfig,
    #[serde(default, skip_serializing_if = "VmTable::is_empty")]
    pub vm: VmTable,
}

/// The user's own certificate for the API. Clients that ask for one of its names get it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiConfig {
    /// The server's certificate, followed by its intermediates, in PEM.
    pub cert_file: Option<PathBuf>,
    /// The certificate's key in PEM, without a passphrase.
    pub key_file: Option<PathBuf>,
}

impl ApiConfig {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The files themselves are not checked here: a bad certificate must not keep the daemon from starting.
    fn check(&self) -> Result<(), String> {
        match (&self.cert_file, &self.key_file) {
            (None, None) => Ok(()),
            (Some(cert), Some(key)) if cert.is_absolute() && key.is_absolute() => Ok(()),
            _ => Err("[api] needs both cert_file and key_file, each as an absolute path".to_string()),
        }
    }
}

/// The range from which each cluster gets its three ports. `pgstead init` reads it and records it for the deployment.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl Default for PortRange {
    fn default() -> Self {
        Self { first: 6400, last: 6999 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayConfig {
    /// How long a new client connection waits for a leader before the gateway refuses it.
    pub hold_ms: u64,
    pub connections_max: usize,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self { hold_ms: 15_000, connections_max: 2000 }
    }
}

fn default_port() -> u16 {
    7480
}
const LABELS_MAX: usize = 16;

fn default_region() -> String {
    "default".to_string()
}
fn default_zone() -> String {
    "default".to_string()
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration {path}; write one as the README shows, or give its path with --config")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("the configuration {path} is not valid: {why}")]
    Parse { path: PathBuf, why: String },
    #[error("in {path}: {why}")]
    Check { path: PathBuf, why: String },
}

impl NodeConfig {
    /// A new deployment with the default `[ports]` gets a second range, unless this node uses a port of it.
    pub fn more_ports(&self) -> Vec<pgstead_types::network::ports::PortRange> {
        let more = pgstead_types::network::ports::MORE_PORTS_DEFAULT;
        let is_used = more.contains(self.port) || self.dns.listen.is_some_and(|dns| more.contains(dns.port()));
        Vec::from_iter((self.ports == PortRange::default() && !is_used).then_some(more))
    }

    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let config = Self::load_for_edge(path)?;
        config.check_for_members().map_err(|why| ConfigError::Check { path: path.to_path_buf(), why })?;
        Ok(config)
    }

    /// Like [`Self::load`], but the host needs no Postgres and no user for it.
    pub fn load_for_edge(path: &Path) -> Result<Self, ConfigError> {
        let mut text = String::new();
        std::fs::File::open(path)
            .and_then(|file| std::io::Read::read_to_string(&mut std::io::Read::take(file, BYTES_MAX + 1), &mut text))
            .map_err(|source| ConfigError::Read { path: path.to_path_buf(), source })?;
        if text.len() as u64 > BYTES_MAX {
            let why = format!("it is larger than {BYTES_MAX} bytes; is this the right file?");
            return Err(ConfigError::Parse { path: path.to_path_buf(), why });
        }
        let mut config: Self = toml::from_str(&text).map_err(|error| ConfigError::Parse {
            path: path.to_path_buf(),
            why: pgstead_types::json::for_people(error.to_string().trim()),
        })?;
        config.fill_in();
        config.check().map_err(|why| ConfigError::Check { path: path.to_path_buf(), why })?;
        Ok(config)
    }

    pub fn listen_host(&self) -> String {
        self.listen.map_or_else(|| self.host.clone(), |address| address.to_string())
    }

    /// The address at which this host reaches its own listeners. `None` if it uses `host`.
    pub fn local_address(&self) -> Option<IpAddr> {
        self.listen.map(dialled_locally)
    }

    /// The host names and addresses that the node's certificate must contain.
    pub fn certified_hosts(&self) -> BTreeSet<String> {
        self.local_address().map(|address| address.to_string()).into_iter().chain([self.host.clone()]).collect()
    }

    /// Checks that the listen address belongs to this host. The port is not tried, because it may be free by the time the daemon starts.
    pub fn check_can_listen(&self) -> Result<(), String> {
        let Err(error) = std::net::TcpListener::bind((self.listen_host(), 0)) else { return Ok(()) };
        Err(match self.listen {
            Some(listen) => format!(
                "cannot listen on {listen}: {error}; expected an address of this host, as `ip address` shows it: change `listen` in \
                 node.toml"
            ),
            None => format!(
                "cannot listen on {}: {error}; expected an address of this host: change `host` in node.toml. If that is the host's \
                 public address behind NAT, add `listen` with its private address",
                self.host
            ),
        })
    }

    fn fill_in(&mut self) {
        self.data_dir = pgstead_nofollow::resolve_trusted(&self.data_dir);
        if self.pool.is_empty() {
            let path = self.data_dir.join("pools/default");
            self.pool = vec![PoolConfig {
                name: "default".to_string(),
                driver: PoolDriver::Dir,
                class: None,
                path: Some(path),
                volume_group: None,
                thin_pool: None,
                loop_files: Vec::new(),
                file_system: None,
                volume_size_gib: None,
                encrypt: false,
                key_dir: None,
            }];
        }
        for path in self.pool.iter_mut().filter_map(|pool| pool.path.as_mut()) {
            *path = pgstead_nofollow::resolve_trusted(path);
        }
        if self.postgres_bin.is_empty() {
            let mut found = packaged_postgres();
            found.retain(|bin| PostgresPrograms::new(bin, None).file_of(Program::Postgres).exists());
            (self.postgres_bin, self.has_searched_postgres) = (found, true);
        }
    }

    fn check(&self) -> Result<(), String> {
        let named = |result: Result<(), pgstead_types::spec::SpecError>| result.map_err(|error| error.to_string());
        named(check_name("node name", &self.name))?;
        self.dns.check(self.port, self.ports.first..=self.ports.last)?;
        named(check_name("region", &self.region))?;
        named(check_name("zone", &self.zone))?;
        self.labels.iter().try_for_each(|label| named(check_name("label", label)))?;
        if self.labels.len() > LABELS_MAX {
            return Err(format!("labels has {} entries; expected at most {LABELS_MAX}", self.labels.len()));
        }
        self.api.check()?;
        self.hooks.check()?;
        self.vm.check()?;
        check_overcommit(self.cpu_overcommit)?;
        check_rate("disk_rate", self.disk_rate)?;
        check_rate("network_rate", self.network_rate)?;
        self.mesh.as_ref().map_or(Ok(()), MeshConfig::check)?;
        if let Some(inner) = self.host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return Err(format!("host = {:?} has brackets; write an IPv6 address without them: {inner:?}", self.host));
        }
        if self.host.is_empty() || (self.host.as_str(), self.port).to_socket_addrs().is_err() {
            return Err(format!("host = {:?} is neither an IP address nor a host name that resolves", self.host));
        }
        if self.host == "0.0.0.0" || self.host == "::" {
            return Err("host must be the one address by which others reach this node, not a wildcard".to_string());
        }
        let is_elsewhere = self.host.parse().is_ok_and(|host: IpAddr| !host.is_loopback());
        let is_useless = |at: &IpAddr| at.is_unspecified() || at.is_multicast() || (at.is_loopback() && is_elsewhere);
        if let Some(address) = self.client_address.filter(is_useless) {
            return Err(format!(
                "client_address = \"{address}\" is a wildcard, multicast or loopback address; expected the one by which clients reach this node"
            ));
        }
        if !self.data_dir.is_absolute() {
            return Err(format!("data_dir = {:?} must be an absolute path", self.data_dir));
        }
        // The guards' Unix sockets are below `data_dir`, and Linux limits a socket's path to 107 bytes.
        if self.data_dir.as_os_str().len() > 60 {
            return Err(format!(
                "data_dir = {:?} is too long; expected at most 60 bytes, for the sockets in it",
                self.data_dir
            ));
        }
        if let Some(cgroup) = self.cgroup.as_ref().filter(|path| !path.is_absolute()) {
            return Err(format!("cgroup = {cgroup:?} must be an absolute path, such as /sys/fs/cgroup/pgstead"));
        }
        let names: BTreeSet<&str> = self.pool.iter().map(|pool| pool.name.as_str()).collect();
        if names.len() != self.pool.len() {
            return Err("two pools have the same name".to_string());
        }
        if self.pool.len() > POOLS_MAX {
            return Err(format!("there are {} pools; expected at most {POOLS_MAX}", self.pool.len()));
        }
        let mut locations = BTreeMap::new();
        for pool in &self.pool {
            named(check_name("pool name", &pool.name))?;
            named(check_name("pool class", pool.class()))?;
            for location in pool.pool(&self.data_dir)?.locations() {
                if let Some(other) = locations.insert(location.clone(), &pool.name) {
                    let name = &pool.name;
                    return Err(format!(
                        "pools {other} and {name} are both in {location}; expected one pool per directory (including \
                         key directories) and per volume group"
                    ));
                }
            }
        }
        if self.ports.first < 1024 || self.ports.last < self.ports.first.saturating_add(2) {
            return Err("ports needs first >= 1024 and last at least first + 2: a cluster takes three".to_string());
        }
        self.timing.check()
    }

    fn check_for_members(&self) -> Result<(), String> {
        self.check_user()?;
        if let Some(user) = users().into_iter().find(|user| self.uid_range.contains(user.uid)) {
            let range = self.uid_range;
            return Err(format!(
                "uid_range = \"{range}\" includes the user {}; choose a range without users",
                user.name
            ));
        }
        if self.postgres_bin.is_empty() {
            return Err(format!("no Postgres was found in {POSTGRES_PLACES}; install a server or set postgres_bin"));
        }
        Ok(())
    }

    fn check_user(&self) -> Result<(), String> {
        let root = rustix::process::geteuid().is_root();
        match (&self.run_as, root) {
            (None, true) => {
                Err("as root, run_as must name the unprivileged user that Postgres runs as, such as postgres"
                    .to_string())
            }
            (Some(user), true) if user == "root" => Err("run_as must be an unprivileged user".to_string()),
            (Some(user), false) if Some(user.as_str()) != current_user().as_deref() => Err(format!(
                "run_as = {user:?} needs root; run this command as root, or remove run_as to run Postgres as your own user"
            )),
            _ => Ok(()),
        }
    }
}

/// The address by which a host reaches its own listener on `listen`, which may be a wildcard.
pub fn dialled_locally(listen: IpAddr) -> IpAddr {
    match listen {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    }
}

/// An entry of `/etc/passwd`.
#[derive(Clone, Debug, PartialEq)]
pub struct User {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

fn current_user() -> Option<String> {
    let uid = rustix::process::geteuid().as_raw();
    users().into_iter().find(|user| user.uid == uid).map(|user| user.name)
}

/// The users in `/etc/passwd`.
pub(super) fn users() -> Vec<User> {
    users_in(&std::fs::read_to_string("/etc/passwd").unwrap_or_default())
}

pub(super) fn users_in(text: &str) -> Vec<User> {
    let parse = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?.to_string();
        let uid = fields.nth(1)?.parse().ok()?;
        let gid = fields.next()?.parse().ok()?;
        Some(User { name, uid, gid })
    };
    text.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::pool_config::Pool;

    fn load(extra: &str) -> Result<NodeConfig, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        let run_as = if rustix::process::geteuid().is_root() { "run_as = \"nobody\"\n" } else { "" };
        let text = format!(
            "name = \"n1\"\nhost = \"127.0.0.1\"\ndata_dir = \"/tmp/x\"\npostgres_bin = [\"/tmp\"]\n{run_as}{extra}"
        );
        std::fs::write(&path, text).unwrap();
        NodeConfig::load(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_short_file_is_filled_with_defaults() {
        let config = load("").unwrap();
        assert_eq!(config.port, 7480);
        assert_eq!(config.pool[0].path.as_deref(), Some(Path::new("/tmp/x/pools/default")));
    }

    #[test]
    fn an_endless_file_and_a_host_in_brackets_are_refused_with_the_reason() {
        assert!(NodeConfig::load(Path::new("/dev/zero")).unwrap_err().to_string().contains("larger than"));
        let config = NodeConfig { host: "[fd32::1]".to_string(), ..load("").unwrap() };
        assert!(config.check().unwrap_err().contains("without them: \"fd32::1\""));
    }

    #[test]
    fn unknown_keys_and_wrong_units_are_refused_by_name() {
        assert!(load("zonne = \"a\"\n").unwrap_err().contains("zonne"));
        assert!(load("[timing]\nheartbeat_ms = \"1s\"\n").unwrap_err().contains("heartbeat_ms"));
        for (ms, is_valid) in [(1000, false), (1500, true), (3_600_000, true)] {
            let refusal = load(&format!("[timing]\nsuspicion_ms = {ms}\n")).err();
            assert_eq!(refusal.is_none(), is_valid, "{ms}");
            assert!(refusal.is_none_or(|why| why.contains("expected at least 1500")), "{ms}");
        }
        assert!(load("[timing]\nheartbeat_ms = 600\nsuspicion_ms = 1600\n").unwrap_err().contains("suspicion_ms"));
        assert_eq!(load("[timing]\nheartbeat_ms = 600\n").unwrap().timing.suspicion_ms(), 1800);
        assert!(load("[[pool]]\nname = \"p\"\ndriver = \"zfs\"\npath = \"/x\"\n").unwrap_err().contains("zfs"));
    }

    #[test]
    fn a_node_listens_on_its_host_unless_told_otherwise() {
        let plain = load("").unwrap();
        assert_eq!((plain.listen_host().as_str(), plain.local_address()), ("127.0.0.1", None));
        let everywhere = load("listen = '::'\n").unwrap();
        assert_eq!((everywhere.listen_host().as_str(), everywhere.local_address()), ("::", "::1".parse().ok()));
        assert!(load("listen = '10.0.0.7:7480'\n").unwrap_err().contains("listen"));
        let foreign = load("listen = '192.0.2.7'\n").unwrap().check_can_listen().unwrap_err();
        assert!(foreign.contains("192.0.2.7") && foreign.contains("change `listen`"), "{foreign}");
    }

    #[test]
    fn clients_on_other_hosts_must_be_able_to_dial_the_client_address() {
        let check = |host: &str, address: &str| {
            NodeConfig { host: host.to_string(), client_address: address.parse().ok(), ..load("").unwrap() }.check()
        };
        for address in ["0.0.0.0", "224.0.0.1", "127.0.0.1"] {
            assert!(check("10.0.1.11", address).unwrap_err().contains(address));
        }
        assert_eq!([check("10.0.1.11", "203.0.113.11"), check("127.0.1.1", "127.0.1.2")], [Ok(()), Ok(())]);
    }

    #[test]
    fn pools_share_no_location_and_have_classes() {
        let dir =
            |name: &str, path: &str| format!("[[pool]]\nname = \"{name}\"\ndriver = \"dir\"\npath = \"{path}\"\n");
        let lvm = |name: &str, group: &str| {
            format!(
                "[[pool]]\nname = \"{name}\"\ndriver = \"lvm\"\nvolume_group = \"{group}\"\nthin_pool = \"t{name}\"\n"
            )
        };
        let shared = load(&[dir("a", "/x"), dir("b", "/x")].concat()).unwrap_err();
        assert!(shared.contains("pools a and b are both in /x"), "{shared}");
        let shared = load(&[lvm("a", "g"), lvm("b", "g")].concat()).unwrap_err();
        assert!(shared.contains("both in volume group g"), "{shared}");
        // Two pools cannot share a key directory, because each pool decides alone which keys are unused.
        let keys = "key_dir = \"/k\"\n".to_string();
        let shared = load(&[lvm("a", "g"), keys.clone(), lvm("b", "h"), keys].concat()).unwrap_err();
        assert!(shared.contains("both in /k"), "{shared}");
        let config =
            load(&[lvm("a", "g"), lvm("b", "h"), dir("c", "/x"), "class = \"hdd\"\n".into()].concat()).unwrap();
        assert_eq!(config.pool.iter().map(PoolConfig::class).collect::<Vec<_>>(), ["default", "default", "hdd"]);
        assert!(load(&(dir("a", "/x") + "class = \"HDD\"\n")).unwrap_err().contains("pool class"));
        let many: String = (0..=POOLS_MAX).map(|n| dir(&format!("p{n}"), &format!("/{n}"))).collect();
        assert!(load(&many).unwrap_err().contains("at most 32"));
        assert!(load(&(dir("a", "/x") + "loop_files = [\"/y\"]\n")).unwrap_err().contains("loop_files"));
    }

    #[test]
    fn a_pool_says_what_its_driver_lacks_or_does_not_take() {
        let pool = |rest: &str| load(&format!("[[pool]]\nname = \"p\"\n{rest}"));
        assert!(pool("driver = \"dir\"\n").unwrap_err().contains("needs path"));
        assert!(pool("driver = \"dir\"\npath = \"/x\"\nthin_pool = \"t\"\n").unwrap_err().contains("thin_pool"));
        assert!(pool("driver = \"lvm\"\nvolume_group = \"g\"\n").unwrap_err().contains("needs thin_pool"));
        let lvm = "driver = \"lvm\"\nvolume_group = \"g\"\nthin_pool = \"t\"\n";
        assert!(pool(&format!("{lvm}file_system = \"ntfs\"\n")).unwrap_err().contains("ntfs"));
        assert!(pool(&format!("{lvm}volume_size_gib = 0\n")).unwrap_err().contains("at least 1"));
        assert!(pool(&lvm.replace("\"g\"", "\"-g\"")).unwrap_err().contains("dash"));
        assert!(pool("driver = \"dir\"\npath = \"/x\"\nencrypt = true\n").unwrap_err().contains("encrypt is for"));
        assert!(pool(&format!("{lvm}key_dir = \"keys\"\n")).unwrap_err().contains("absolute"));
        let config = pool(&format!("{lvm}encrypt = true\n")).unwrap();
        let Ok(Pool::Lvm(found)) = config.pool[0].pool(&config.data_dir) else { panic!("{config:?}") };
        assert_eq!((found.mounts, found.size_default), (PathBuf::from("/tmp/x/volumes/p"), None));
        assert_eq!((found.encrypts, found.keys), (true, PathBuf::from("/tmp/x/volume-keys/p")));
    }
}
