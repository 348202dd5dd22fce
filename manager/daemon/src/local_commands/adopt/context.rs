//! What all steps of an adoption share: the host, the two clusters, and the note from which an interrupted command goes on.

use super::directory::Place;
use super::patroni::Patroni;
use crate::host::command::run_shell;
use crate::host::command::user_named;
use crate::host::config::NodeConfig;
use crate::host::files::{self, DirectoryLock, Layout};
use pgstead_api::client::Client;
use pgstead_api::imports::AdoptionBody;
use pgstead_api::view::{ClusterView, MemberState, MemberView};
use pgstead_cli::adoption::{AdoptArgs, Running};
use pgstead_cli::{Exit, Failure, Screen};
use pgstead_replication::RunAs;
use pgstead_replication::tablespaces::Tablespace;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::spec::{ClusterSpec, HostRules};
use pgstead_types::{ClusterId, Position, Tick};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A wait says its reason once it has lasted this long.
const QUIET: Duration = Duration::from_secs(5);

/// It is written before the first change, and kept for the way back.
#[derive(Default, Serialize, Deserialize)]
pub struct Note {
    pub cluster: Option<ClusterId>,
    pub data_dir: PathBuf,
    pub hosts: HostRules,
    pub sync_replicas: Option<u8>,
    /// The server was the primary, and this command has begun to stop it.
    pub moves_writes: bool,
    /// The primary's shutdown checkpoint, read after its directory had left its place.
    pub stopped_at: Option<Position>,
    /// The directory has begun to change, and may be in the volume.
    pub is_handed_over: bool,
    pub tablespaces: Vec<Tablespace>,
    pub replication_roles: BTreeSet<String>,
    /// The cluster's slot on the old primary.
    pub slot: String,
    /// The slot with which a plain standby streamed.
    pub own_slot: Option<String>,
    /// The directory that `pg_wal` links to.
    pub linked_wal: Option<PathBuf>,
    /// Set for the primary.
    pub before: Option<Before>,
}

/// The old primary, as it was examined before its stop.
#[derive(Serialize, Deserialize)]
pub struct Before {
    pub running: Running,
    /// The names of the differences that the operator has accepted.
    pub accepted: BTreeSet<String>,
    pub ports: Option<OldPorts>,
}

/// The ports that every old host has.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct OldPorts {
    pub postgres: u16,
    /// That of Patroni's REST API.
    pub checks: Option<u16>,
}

impl std::fmt::Display for OldPorts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "port {} leads to each host's own member", self.postgres)?;
        self.checks.map_or(Ok(()), |port| write!(f, ", and port {port} answers Patroni's health checks"))
    }
}

pub struct Adoption<'a> {
    pub args: &'a AdoptArgs,
    pub name: &'a str,
    pub client: Client,
    pub node: NodeConfig,
    pub layout: Layout,
    pub address: ServerAddress,
    pub patroni: Option<Patroni>,
    pub place: Place,
}

pub fn refused(why: impl Into<String>) -> Failure {
    Failure::new(Exit::Refused, why)
}

/// Turns the error of a file operation into one that names the path.
pub fn cannot(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Failure + use<> {
    let path = path.display().to_string();
    move |error| Failure::failed(format!("cannot {doing} {path}: {error}"))
}

pub fn state_of(member: &MemberView) -> Option<MemberState> {
    member.observed.as_ref().filter(|seen| !seen.stale).map(|seen| seen.state)
}

/// Whether the cluster still follows the old primary.
pub fn follows(view: &ClusterView) -> bool {
    view.standby.as_ref().is_some_and(|standby| standby.source.is_some())
}

impl Adoption<'_> {
    fn note_file(&self) -> PathBuf {
        self.layout.announced_directory(self.name).with_extension("json")
    }

    /// Keeps a second command for this cluster off this host.
    pub fn lock(&self) -> Result<DirectoryLock, Failure> {
        let path = self.note_file().with_extension("lock");
        files::ensure_dir(path.parent().unwrap_or(&path), 0o700).map_err(cannot("create the folder of", &path))?;
        let lock = DirectoryLock::take(&path).map_err(cannot("lock", &path))?;
        lock.ok_or_else(|| refused(format!("another `pgstead cluster adopt {}` runs on this host", self.name)))
    }

    pub fn note(&self) -> Result<Option<Note>, Failure> {
        let note: Option<Note> = files::read_json(&self.note_file()).map_err(cannot("read", &self.note_file()))?;
        Ok(note.filter(|note| note.data_dir == self.place.path))
    }

    pub fn save(&self, note: &Note) -> Result<(), Failure> {
        files::write_json(&self.note_file(), note).map_err(cannot("write", &self.note_file()))
    }

    pub fn forget_note(&self) -> Result<(), Failure> {
        files::ensure_removed(&self.note_file()).map_err(cannot("remove", &self.note_file()))
    }

    /// While a directory is announced, this host's new member waits for it instead of copying.
    pub fn announce(&self, is_announced: bool) -> Result<(), Failure> {
        let path = self.layout.announced_directory(self.name);
        let changed = if is_announced { files::write_durably(&path, b"") } else { files::ensure_removed(&path) };
        changed.map_err(cannot("change", &path))
    }

    pub fn is_announced(&self) -> bool {
        pgstead_nofollow::exists(self.layout.announced_directory(self.name))
    }

    pub fn accepts(&self, name: &str) -> bool {
        self.args.accept.iter().any(|accepted| accepted == name)
    }

    pub fn postgres_uid(&self) -> u32 {
        self.node.run_as.as_deref().and_then(user_named).map_or_else(|| RunAs::myself().uid, |user| user.uid)
    }

    pub fn body(&self, spec: &ClusterSpec, moves_writes: bool) -> AdoptionBody {
        AdoptionBody {
            spec: spec.clone(),
            source: self.address.clone(),
            allow_superusers: self.args.allow_superuser.iter().cloned().collect(),
            node: self.node.name.clone(),
            moves_writes,
        }
    }

    pub async fn cluster(&self) -> Result<Option<ClusterView>, Failure> {
        match self.client.cluster(self.name).await.map_err(Failure::from) {
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    pub async fn archives(&self) -> bool {
        self.cluster().await.is_ok_and(|view| view.is_some_and(|view| view.spec.archive_command().is_some()))
    }

    pub fn own_member<'v>(&self, view: &'v ClusterView) -> Option<&'v MemberView> {
        view.members.iter().find(|member| member.node.name == self.node.name)
    }

    /// The directory of this host's member in a pool, once the daemon has created it.
    pub fn volume(&self, view: &ClusterView) -> Option<PathBuf> {
        let volume = self.own_member(view)?.volume;
        let pools = self.node.pool.iter().filter_map(|pool| pool.path.as_deref());
        pools.map(|pool| pgstead_volumes::dir::data_path(pool, volume)).find(|path| pgstead_nofollow::is_dir(path))
    }

    pub async fn run_command(&self, option: &str, command: &str) -> Result<(), Failure> {
        run_shell(command)
            .await
            .map_err(|why| Failure::failed(format!("{option} failed ({why}); run the command again")))
    }

    /// Repeats `look` until it succeeds. Its failures are the reasons to wait, such as a daemon that is restarting.
    pub async fn until<T>(
        &self,
        screen: &mut Screen<'_>,
        look: impl AsyncFnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        within(self.args.create.wait.timeout, screen, look).await
    }
}

/// A failure of usage ends the wait at once.
pub async fn within<T>(
    timeout: Duration,
    screen: &mut Screen<'_>,
    mut look: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (began, mut said) = (Tick::now(), String::new());
    loop {
        let why = match look().await {
            Err(failure) if failure.exit != Exit::Usage => failure.message,
            ended => return ended,
        };
        let waited = Tick::now().since(began);
        if waited >= timeout {
            let text = format!("waited in vain: {why}. Run the command again to go on, or with --undo to give up");
            return Err(Failure::new(Exit::InVain, text));
        }
        if waited >= QUIET && why != said {
            screen.note(&format!("waiting: {why}"))?;
            said = why;
        }
        tokio::time::sleep((waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(500))).await;
    }
}
