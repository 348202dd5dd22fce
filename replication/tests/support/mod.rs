//! Creates real Postgres members for tests, each with its own directories and port, under one test CA. All their processes are killed when
//! the test ends, also after a panic.

#![allow(dead_code, reason = "each test file uses its own part of this")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

pub mod ports;
mod template;

use pgstead_replication::container::Container;
use pgstead_replication::guard::{GuardPaths, StopMode};
use pgstead_replication::instance::{Bootstrap, InstanceError, ServerTls, StartAs, UpstreamSource};
use pgstead_replication::proc::{self, ProcessId};
use pgstead_replication::{GuardLaunch, Instance, InstanceConfig, RunAs};
use pgstead_types::record::SyncSet;
use pgstead_types::report::{ClientAccess, PostgresSeen, PrimarySeen, StandbySeen, Upstream};
use pgstead_types::{Epoch, Incarnation, Lsn, MemberId, Secret, Tick, Timeline};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const PASSWORD: &str = "correct horse battery staple";
pub const HOLDING: StartAs = StartAs { access: ClientAccess::Holding, alone: false };
/// Deadline for any condition that a test waits for. It is far longer than needed, to allow for overloaded machines.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Returns the operating-system user for Postgres: `postgres` if the test runs as root, and the current user otherwise.
pub fn postgres_user() -> RunAs {
    if !rustix::process::geteuid().is_root() {
        return RunAs::myself();
    }
    let users = std::fs::read_to_string("/etc/passwd").unwrap();
    let line = users.lines().find(|line| line.starts_with("postgres:")).expect("there is a user postgres");
    let fields: Vec<&str> = line.split(':').collect();
    RunAs { uid: fields[2].parse().unwrap(), gid: fields[3].parse().unwrap() }
}

fn container(launcher: &Path) -> Container {
    let newer = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap().join("target");
    Container { launcher: launcher.to_path_buf(), installations: vec![newer], image: None, has_kvm: false }
}

/// The oldest known Postgres that Debian's packages have installed, and its `bin` directory.
fn packaged_postgres() -> (u16, PathBuf) {
    let mut all =
        pgstead_types::majors::KNOWN.map(|major| (major, PathBuf::from(format!("/usr/lib/postgresql/{major}/bin"))));
    all.find(|(_, bin)| bin.join("postgres").exists()).expect("Postgres is missing; run scripts/setup.sh postgres")
}

/// Returns the `bin` directory of Postgres 17: `PGSTEAD_NEWER_POSTGRES`, or the download of `scripts/newer-postgres.sh`.
pub fn newer_postgres() -> PathBuf {
    let fetched = || {
        let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap();
        root.join("target/postgres-17/usr/lib/postgresql/17/bin")
    };
    let bin = std::env::var_os("PGSTEAD_NEWER_POSTGRES").map_or_else(fetched, PathBuf::from);
    assert!(bin.join("postgres").exists(), "{} is missing; run scripts/setup.sh test", bin.display());
    bin
}

/// Polls `condition` until it returns a value. Panics with the description `what` when the deadline passes.
pub async fn until<T>(what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
    until_within(PATIENCE, what, condition).await
}

/// Works like [`until`] with a custom deadline, for conditions that depend on Postgres' own timers.
pub async fn until_within<T>(patience: Duration, what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
    poll_every(Duration::from_millis(5), patience, what, condition).await
}

/// Works like [`until_within`] with a longer pause, for a lasting condition whose check connects to Postgres or writes WAL.
pub async fn until_paced<T>(patience: Duration, what: &str, condition: impl AsyncFnMut() -> Option<T>) -> T {
    poll_every(Duration::from_millis(100), patience, what, condition).await
}

async fn poll_every<T>(
    pause: Duration,
    patience: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let begun = Tick::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(Tick::now().since(begun) < patience, "never came true: {what}");
        tokio::time::sleep(pause).await;
    }
}

/// Repeats a step while it fails because Postgres answered too slowly, as the daemon does in its next round.
pub async fn retry_if_slow<T>(mut step: impl AsyncFnMut() -> Result<T, InstanceError>) -> T {
    let taken = async || match step().await {
        Err(InstanceError::SqlTooSlow { .. }) => None,
        done => Some(done.unwrap()),
    };
    until("Postgres answers in time", taken).await
}

/// A test cluster: its CA and the directory of its members. Dropping it kills the members' processes.
pub struct Cluster {
    pub folder: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
    server_cert: String,
    server_key: String,
    guard: PathBuf,
    owner: RunAs,
    is_isolated: bool,
}

impl Cluster {
    /// With `PGSTEAD_TEST_RUNTIME=container`, every member runs in a container.
    pub fn new() -> Self {
        let owner = postgres_user();
        let folder = tempfile::Builder::new().prefix("pgr").tempdir().unwrap().keep();
        own(&folder, owner);
        // Copy the guard program, because the user that runs Postgres may have no access to the build directory.
        let guard = folder.join("guard");
        std::fs::copy(env!("CARGO_BIN_EXE_pgstead-guard-for-tests"), &guard).unwrap();
        std::fs::set_permissions(&guard, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "test cluster CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, pgstead_tls::generate_key().unwrap()).unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names.push(SanType::IpAddress(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        let key = pgstead_tls::generate_key().unwrap();
        let server_cert = params.signed_by(&key, &issuer).unwrap().pem();
        let is_isolated = std::env::var("PGSTEAD_TEST_RUNTIME").is_ok_and(|runtime| runtime == "container");
        Self { folder, issuer, server_cert, server_key: key.serialize_pem(), guard, owner, is_isolated }
    }

    /// A cluster whose members run in containers. Without root there is none, and the test says that it did not run.
    pub fn isolated() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            assert!(std::env::var_os("CI").is_none(), "in CI this test must run: containers need root");
            eprintln!("not run: containers need root");
            return None;
        }
        let mut cluster = Self::new();
        cluster.is_isolated = true;
        Some(cluster)
    }

    /// Configures a test member with the given number, in its first incarnation. It has no data yet.
    pub async fn member(&self, number: u128) -> Member {
        self.member_as(number, 1).await
    }
    pub async fn member_as(&self, number: u128, incarnation: u32) -> Member {
        let root = self.folder.join(format!("m{number}"));
        let _ = std::fs::create_dir(&root);
        own(&root, self.owner);
        let port = ports::reserved();
        let settings = [
            ("shared_buffers", "16MB"),
            ("max_connections", "30"),
            ("log_connections", "on"),
            ("min_wal_size", "32MB"),
            // Turn off autovacuum: the tests wait for explicit states and never for background writes.
            ("autovacuum", "off"),
        ];
        let config = InstanceConfig {
            vm: None,
            container: self.is_isolated.then(|| container(&self.guard)),
            bin_dir: packaged_postgres().1,
            major: packaged_postgres().0,
            data_dir: root.join("data"),
            wal_dir: None,
            run_dir: root.join("run"),
            stable_dir: None,
            run_as: Some(self.owner),
            listen_host: "127.0.0.1".to_string(),
            port,
            incarnation: Incarnation { member: MemberId::from_u128(number), number: incarnation },
            tls: ServerTls {
                ca_pem: self.issuer.pem(),
                cert_pem: self.server_cert.clone(),
                key_pem: Secret::new(&self.server_key),
                client_roots_pem: Some(self.issuer.pem()),
            },
            settings: settings.map(|(name, value)| (name.to_string(), value.to_string())).into(),
            forked: false,
            follows: false,
            logical_replication: false,
            clients: Default::default(),
            denied: Default::default(),
            links: Default::default(),
            guard: GuardLaunch { program: self.guard.clone(), args: vec!["guard".to_string()], cgroup: None },
        };
        Member { instance: Arc::new(Instance::open(config).await.unwrap()) }
    }

    /// Creates the first member, promotes it to timeline 2 in epoch 1 with `standbys` as its sync set, and admits clients.
    pub async fn leader(&self, number: u128, standbys: &[&Member], needed: u8) -> Member {
        let leader = self.member(number).await;
        self.begin(&leader, standbys, needed).await;
        leader
    }
    /// Creates and promotes a cluster's first member, and admits clients. The test has already adjusted the member's configuration.
    pub async fn begin(&self, leader: &Member, standbys: &[&Member], needed: u8) {
        leader.init_from_template().await;
        leader.start().await;
        leader.lead(1, 2, standbys, needed).await;
        leader.instance.open_clients().await.unwrap();
    }

    /// Returns the address and the client certificate with which `member` replicates from `leader` in `epoch`.
    pub fn source(&self, leader: &Member, member: &Member, epoch: u64) -> UpstreamSource {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("{}.e{epoch}", member.incarnation()));
        let key = pgstead_tls::generate_key().unwrap();
        let cert_pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        UpstreamSource {
            of: Upstream::of(leader.incarnation().member, Epoch(epoch)),
            host: "127.0.0.1".to_string(),
            port: leader.port(),
            round_trip: std::time::Duration::ZERO,
            is_far: false,
            copy_rate_max: None,
            cert_pem,
            key_pem: Secret::new(key.serialize_pem()),
        }
    }

    /// Builds `member` from a base backup of the leader, and waits until it streams.
    pub async fn join(&self, leader: &Member, member: &Member, epoch: u64) {
        let source = self.source(leader, member, epoch);
        member.instance.copy_from(&source, &|_| ()).await.unwrap();
        member.start().await;
        member.instance.follow(&source).await.unwrap();
        member.until_streaming().await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for entry in std::fs::read_dir(&self.folder).unwrap().flatten() {
            let noted = std::fs::read(GuardPaths::under(&entry.path().join("run")).state).unwrap_or_default();
            if let Ok(guard) = serde_json::from_slice::<ProcessId>(&noted) {
                let _ = guard.signal(rustix::process::Signal::KILL);
            }
            end_postgres(&entry.path().join("data"));
        }
        if std::env::var_os("PGSTEAD_KEEP").is_some() {
            eprintln!("kept as PGSTEAD_KEEP asks: {}", self.folder.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}

/// Stops Postgres with SIGQUIT, and uses SIGKILL only if that fails. After SIGKILL, its shared memory stays until the next start in the
/// same data directory.
fn end_postgres(data_dir: &Path) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustix::process::Signal;
    const QUIT_TIME: Duration = Duration::from_secs(3);
    let left = || proc::postgres_in(data_dir).unwrap_or_default();
    let tell = |signal: Signal| left().iter().all(|process| process.id().signal(signal).is_ok());
    let begun = Tick::now();
    let mut told = tell(Signal::QUIT) && tell(Signal::CONT);
    while !left().is_empty() && Tick::now().since(begun) < PATIENCE {
        if !told || Tick::now().since(begun) > QUIT_TIME {
            told = tell(Signal::KILL);
        }
        // Wait for one process to exit instead of scanning /proc in a busy loop.
        if let Some(pidfd) = left().first().and_then(|process| process.id().open().ok().flatten()) {
            let timeout = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
            let _ = poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&timeout));
        }
    }
}

fn own(folder: &Path, owner: RunAs) {
    std::os::unix::fs::chown(folder, Some(owner.uid), Some(owner.gid)).unwrap();
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)).unwrap();
}

pub fn bootstrap() -> Bootstrap {
    Bootstrap {
        database: "app".to_string(),
        owner: "app".to_string(),
        owner_password: Secret::new(PASSWORD),
        locale: None,
        encoding: None,
    }
}

pub fn set_of(standbys: &[&Member], needed: u8) -> SyncSet {
    SyncSet { members: incarnations(standbys), needed }
}
pub fn incarnations(members: &[&Member]) -> BTreeSet<Incarnation> {
    members.iter().map(|member| member.incarnation()).collect()
}

#[derive(Clone)]
pub struct Member {
    pub instance: Arc<Instance>,
}

impl Member {
    pub fn incarnation(&self) -> Incarnation {
        self.instance.config().incarnation
    }
    pub fn port(&self) -> u16 {
        self.instance.config().port
    }
    pub fn become_incarnation(&self, number: u32) {
        let mut config = (*self.instance.config()).clone();
        config.incarnation.number = number;
        self.instance.set_config(config);
    }
    /// Switches the member's configuration to the programs of Postgres 17.
    pub fn use_newer_postgres(&self) {
        let held = (*self.instance.config()).clone();
        self.instance.set_config(InstanceConfig { bin_dir: newer_postgres(), major: 17, ..held });
    }
    /// Returns a new handle on the same member without any in-memory state, as a restarted daemon has.
    pub async fn reopened(&self) -> Member {
        Member { instance: Arc::new(Instance::open((*self.instance.config()).clone()).await.unwrap()) }
    }
    pub async fn start(&self) {
        self.instance.start_standby(HOLDING).await.unwrap();
        until("Postgres accepts connections", async || self.try_standby().await).await;
    }
    pub async fn lead(&self, epoch: u64, timeline: u32, standbys: &[&Member], needed: u8) {
        let (epoch, timeline) = (Epoch(epoch), Timeline(timeline));
        let set = set_of(standbys, needed);
        self.prepared(epoch, timeline, &set, &incarnations(standbys)).await;
        let promoted = self.instance.promote(epoch, timeline).await.unwrap();
        assert_eq!(promoted.timeline, timeline);
    }
    /// Prepares the promotion, and retries while the standby is still replaying WAL. Postgres looks for more WAL periodically, so a refusal
    /// can recur.
    pub async fn prepared(&self, epoch: Epoch, timeline: Timeline, set: &SyncSet, admitted: &BTreeSet<Incarnation>) {
        let prepared = async || match self.instance.prepare_promotion(epoch, timeline, Timeline(1), set, admitted).await
        {
            Err(InstanceError::StillReplaying) => None,
            done => Some(done),
        };
        until("it has replayed everything and is prepared", prepared).await.unwrap();
    }
    /// Admits clients, and waits until the leader has dropped its incomplete copies of logical slots and admits consumers too. If Postgres
    /// is slow, dropping the copies needs a separate call.
    pub async fn open_settled(&self) {
        self.instance.open_clients().await.unwrap();
        retry_if_slow(async || self.instance.settle_waiting_consumers().await).await;
    }
    pub async fn stop(&self) {
        self.instance.stop(StopMode::Fast, PATIENCE).await.unwrap();
    }
    pub async fn try_standby(&self) -> Option<StandbySeen> {
        match self.instance.probe().await {
            PostgresSeen::Standby(seen) => Some(seen),
            _ => None,
        }
    }
    pub async fn primary(&self) -> PrimarySeen {
        match self.instance.probe().await {
            PostgresSeen::Primary(seen) => seen,
            other => panic!("expected a primary, found {other:?}"),
        }
    }
    pub async fn until_streaming(&self) {
        let streams = async || {
            let seen = self.try_standby().await?;
            seen.receiver.is_some_and(|receiver| receiver.streaming).then_some(())
        };
        until("the standby streams", streams).await;
    }
    pub async fn until_position(&self) -> pgstead_types::Position {
        until("the position is known", async || self.instance.position().await.unwrap()).await
    }
    pub async fn until_replayed(&self, lsn: Lsn) {
        let reached = async || (self.try_standby().await?.replayed >= lsn).then_some(());
        until("the standby has replayed", reached).await;
    }
    pub async fn postmaster(&self) -> ProcessId {
        self.instance.guard_status().await.unwrap().unwrap().postmaster.expect("a postmaster runs")
    }
    pub async fn guard(&self) -> ProcessId {
        self.instance.guard_if_any().await.expect("there is a guard").process()
    }
    /// Connects as the superuser through the Unix socket.
    pub async fn admin(&self) -> tokio_postgres::Client {
        self.login_locally("postgres").await
    }
    pub async fn login_locally(&self, database: &str) -> tokio_postgres::Client {
        self.login_locally_as("postgres", database).await
    }
    pub async fn login_locally_as(&self, superuser: &str, database: &str) -> tokio_postgres::Client {
        let config = self.instance.config();
        let mut options = tokio_postgres::Config::new();
        options.host_path(&config.run_dir).port(config.port).user(superuser).dbname(database);
        let (client, connection) = options.connect(tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }
    /// Opens connections as the application until Postgres reports "too many connections", and returns them all.
    pub async fn take_every_connection(&self) -> Vec<tokio_postgres::Client> {
        let mut clients = Vec::new();
        loop {
            match self.app().await {
                Ok(client) => clients.push(client),
                Err(error) if error.code().is_some_and(|code| code.code() == "53300") => return clients,
                Err(error) => panic!("expected to be told that there are too many clients: {error:?}"),
            }
        }
    }
    /// Connects as the application's role over TCP with TLS.
    pub async fn app(&self) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        self.login("app", PASSWORD, "app").await
    }
    pub async fn login(
        &self,
        user: &str,
        password: &str,
        database: &str,
    ) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let tls = self.tls_client();
        let mut options = tokio_postgres::Config::new();
        options.host("127.0.0.1").port(self.port()).user(user).password(password).dbname(database);
        options.ssl_mode(tokio_postgres::config::SslMode::Require).connect_timeout(Duration::from_secs(5));
        let (client, connection) = options.connect(tls).await?;
        tokio::spawn(connection);
        Ok(client)
    }
    pub fn tls_client(&self) -> tokio_postgres_rustls::MakeRustlsConnect {
        use rustls::pki_types::pem::PemObject;
        let mut roots = rustls::RootCertStore::empty();
        let ca = self.instance.config().tls.ca_pem.clone();
        roots.add(rustls::pki_types::CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
        let provider = pgstead_tls::PROVIDER.clone();
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        tokio_postgres_rustls::MakeRustlsConnect::new(tls)
    }
    pub fn log(&self) -> String {
        let log = GuardPaths::under(&self.instance.config().run_dir).server_log;
        String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
    }
    pub fn settings(&self, changes: &[(&str, &str)]) {
        let mut config = (*self.instance.config()).clone();
        let changes: BTreeMap<String, String> =
            changes.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        config.settings.extend(changes);
        self.instance.set_config(config);
    }
}

/// Runs a query and returns the first column of its first row.
pub async fn value(client: &tokio_postgres::Client, text: &str) -> String {
    let messages = client.simple_query(text).await.unwrap();
    messages
        .into_iter()
        .find_map(|message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("").to_string()),
            _ => None,
        })
        .expect("a row")
}

pub async fn lsn(client: &tokio_postgres::Client, text: &str) -> Lsn {
    value(client, &format!("SELECT ({text})::text")).await.parse().unwrap()
}
