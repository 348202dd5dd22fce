//! One member's Postgres. Every method is idempotent and safe when this process is killed in the middle of it: doing it
//! again, or doing what the next look at the instance suggests, leads to the same end.
//!
//! `init`, `clone`, `rewind`, `adopt` make data, and `live_copy` copies it; `start`, `stop` run it; `cut`, `position` answer promises; `promote`, `follow`,
//! `relay`, `access` change what it does; `probe` looks. `config`, `hba`, `applied` are the files behind them.

mod access;
mod adopt;
mod applied;
mod backup_session;
mod basebackup;
mod cached;
mod checkpoints;
mod clients;
mod collations;
mod config;
mod consumers;
mod control;
mod control_file;
mod copied;
mod cut;
mod data;
mod error;
mod fetch_wal;
mod folder_copy;
mod follow;
mod hba;
mod health;
mod init;
mod kept_slots;
mod layout;
mod lease;
mod links;
mod live_copy;
mod login_check;
mod logins;
mod lowered;
mod memory;
mod objects;
mod overrides;
mod own_identifier;
mod own_roles;
mod own_sessions;
mod passwords;
mod places;
mod position;
mod probe;
mod promote;
mod refusal;
mod relay;
mod repository_wal;
mod restored;
mod restored_checks;
mod restored_prepared;
mod restored_start;
mod rewind;
mod safety_copy;
mod session_memory;
mod sessions;
mod settings_check;
mod shown_certificate;
mod slot_copy;
mod slot_judged;
mod slot_state;
mod slots;
mod slots_tended;
mod software;
mod source;
mod sql;
mod start;
mod sync_names;
mod take_log;
mod timelines;
mod unlogged;
mod versions;
mod wal_folder;
mod wal_needed;
mod whereabouts;

pub use adopt::{Isolation, Seeded};
pub use backup_session::{BackupEnd, BackupSession};
pub use basebackup::CloneProgress;
pub use collations::CollationScan;
pub use consumers::Consumer;
pub use cut::{CutHook, CutStep};
pub use error::InstanceError;
pub use health::RecoveryProgress;
pub use init::Bootstrap;
pub use layout::{InstanceConfig, RUN_DIR_BYTES_MAX, ServerTls};
pub use lease::LeaseEnforcement;
pub use live_copy::copy_directory;
pub use login_check::LoginResult;
pub use logins::is_client as is_client_title;
pub use objects::{ObjectsWanted, PasswordsSeen};
pub use overrides::Server;
pub use places::ClientConnections;
pub use promote::{Promoted, Promotion};
pub use repository_wal::WalOnDisk;
pub use restored::Replayed;
pub use restored_prepared::PreparedTransaction;
pub use rewind::Divergence;
pub use safety_copy::SafetyCopy;
pub use settings_check::{PostgresPrograms, SettingsChecked, SettingsRefused, extract_error_text};
pub use source::UpstreamSource;
pub use start::{StartAs, Started};
pub use take_log::Segment;
pub use wal_needed::WalNeeded;

use crate::guard::{GuardClient, GuardError, GuardEvent, GuardStatus};
use crate::user::RunAs;
use applied::{Applied, Shape};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::broadcast;

/// A handle on one member's Postgres. It holds no process: dropping it leaves guard and Postgres running.
pub struct Instance {
    config: Mutex<Arc<InstanceConfig>>,
    guard: tokio::sync::Mutex<Option<GuardClient>>,
    events: broadcast::Sender<GuardEvent>,
    applied: Mutex<Applied>,
    /// One change of configuration at a time.
    changing: tokio::sync::Mutex<()>,
    /// See [`Instance::ask_kept`].
    kept: tokio::sync::Mutex<Option<sql::Sql>>,
    checkpointing: tokio::sync::Mutex<Option<memory::Checkpoints>>,
    control: control::ControlCache,
    local_users: tokio::sync::OnceCell<Vec<String>>,
    /// Nanoseconds of the boot clock at which the lease ends that the guard counts; 0 where it counts none.
    lease: AtomicU64,
    /// See [`Instance::take_false_sender`].
    false_sender: Mutex<Option<String>>,
    /// One change of the note of copied slots at a time.
    copies: tokio::sync::Mutex<()>,
    /// When each copied slot may be moved along again.
    paces: Mutex<BTreeMap<String, memory::Pace>>,
}

impl Instance {
    /// Opens the member: makes its run folder, reads what was applied last, connects to its guard if there is one.
    pub async fn open(config: InstanceConfig) -> Result<Self, InstanceError> {
        let length = config.run_dir.as_os_str().len();
        if length > RUN_DIR_BYTES_MAX {
            return Err(InstanceError::RunDirTooLong { run_dir: config.run_dir, length });
        }
        let owner = config.owner();
        crate::files::ensure_folder(&config.run_dir, owner).map_err(InstanceError::file("make", &config.run_dir))?;
        match config.ensure_tls_directory() {
            // A running Postgres still needs its lease and its reports. `refused_links` names the link.
            Err(error) if pgstead_nofollow::is_refusal(&error) => {}
            made => made.map_err(InstanceError::file("make", &config.run_file("tls")))?,
        }
        let applied = Applied::load(&config);
        let instance = Self {
            config: Mutex::new(Arc::new(config)),
            guard: tokio::sync::Mutex::new(None),
            // Events are rare; a subscriber that is this far behind is told so and asks for the status.
            events: broadcast::Sender::new(64),
            applied: Mutex::new(applied),
            changing: tokio::sync::Mutex::new(()),
            kept: tokio::sync::Mutex::new(None),
            checkpointing: tokio::sync::Mutex::new(None),
            control: control::ControlCache::default(),
            local_users: tokio::sync::OnceCell::new(),
            lease: AtomicU64::new(0),
            false_sender: Mutex::new(None),
            copies: tokio::sync::Mutex::new(()),
            paces: Mutex::default(),
        };
        // Its word on the lease that it counts, too.
        let _ = instance.guard_status().await;
        Ok(instance)
    }

    pub fn config(&self) -> Arc<InstanceConfig> {
        Arc::clone(&self.config.lock().unwrap_or_else(PoisonError::into_inner))
    }
    /// Takes a new incarnation, new settings or certificates. [`Instance::reload`] brings them to a running Postgres.
    /// Folders, port and user stay what they are.
    pub fn set_config(&self, config: InstanceConfig) {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }

    /// What the guard sees: ends of the postmaster, at once. Survives the loss of a guard and the start of another.
    pub fn guard_events(&self) -> broadcast::Receiver<GuardEvent> {
        self.events.subscribe()
    }

    /// The connection to the guard, made anew where there is a guard and no connection.
    pub async fn guard_if_any(&self) -> Option<GuardClient> {
        let mut guard = self.guard.lock().await;
        if guard.as_ref().is_none_or(GuardClient::is_lost) {
            let config = self.config();
            *guard = GuardClient::connect(&config.run_dir, self.events.clone()).await.ok();
        }
        guard.clone()
    }
    /// Finds the guard or starts one.
    pub async fn ensure_guard(&self) -> Result<GuardClient, InstanceError> {
        if let Some(guard) = self.guard_if_any().await {
            return Ok(guard);
        }
        let mut guard = self.guard.lock().await;
        let config = self.config();
        let (run_dir, data_dir) = (&config.run_dir, &config.data_dir);
        let fresh = GuardClient::spawn(&config.guard, &config.owner(), run_dir, data_dir, self.events.clone()).await?;
        *guard = Some(fresh.clone());
        Ok(fresh)
    }
    /// The guard's word on its processes; `None` without a guard.
    pub async fn guard_status(&self) -> Result<Option<GuardStatus>, InstanceError> {
        // Twice: a guard that was lost since the last question is not an answer, whether there is another one is.
        for _ in 0..2 {
            match self.guard_if_any().await {
                None => {
                    self.note_lease(None);
                    return Ok(None);
                }
                Some(guard) => match guard.status().await {
                    Err(GuardError::Lost) => {}
                    answer => {
                        let status = answer?;
                        self.note_lease(Some(&status));
                        return Ok(Some(status));
                    }
                },
            }
        }
        Err(GuardError::Lost.into())
    }

    fn applied(&self) -> Applied {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    fn wanted(&self) -> Shape {
        self.applied().wanted
    }
    /// Names of the users whose local connections are the superuser's: Postgres' own, and the daemon's.
    async fn local_users(&self) -> Result<Vec<String>, InstanceError> {
        let look_up = || async {
            let mut names = vec![crate::run::name_of(self.config().owner().uid).await?];
            let mine = crate::run::name_of(RunAs::myself().uid).await?;
            if !names.contains(&mine) {
                names.push(mine);
            }
            Ok::<_, InstanceError>(names)
        };
        self.local_users.get_or_try_init(look_up).await.cloned()
    }
}

/// Runs file work that may wait for a disk without holding up the runtime's other tasks.
async fn on_disk<T: Send + 'static>(
    doing: &'static str,
    path: &Path,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, InstanceError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(std::io::Error::other).and_then(|done| done).map_err(InstanceError::file(doing, path))
}
