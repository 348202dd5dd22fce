//! One member's Postgres. Every method is idempotent and safe when this process is killed in the middle of it: doing it
//! again, or doing what the next look at the instance suggests, leads to the same end.
//!
//! `init`, `clone`, `rewind`, `adopt` make data, and `live_copy` copies it; `start`, `stop` run it; `cut`, `position` answer promises; `promote`, `follow`,
//! `relay`, `access` change what it does; `probe` looks. `config`, `hba`, `applied` are the files behind them.

use super::applied_config::{Applied, DynamicConfig};
use super::background_work;
use crate::guard::{GuardClient, GuardError, GuardEvent, GuardStatus};
use crate::instance::connection::local_sql;
use crate::instance::disk::control_data;
use crate::instance::{InstanceConfig, InstanceError, RUN_DIR_BYTES_MAX};
use crate::user::RunAs;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

/// A handle on one member's Postgres. It holds no process: dropping it leaves guard and Postgres running.
pub struct Instance {
    config: Mutex<Arc<InstanceConfig>>,
    pub(crate) guard: tokio::sync::Mutex<Option<GuardClient>>,
    events: broadcast::Sender<GuardEvent>,
    pub(crate) applied: Mutex<Applied>,
    /// One change of configuration at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// See [`Instance::ask_kept`].
    pub(crate) kept: tokio::sync::Mutex<Option<local_sql::Sql>>,
    pub(crate) checkpointing: tokio::sync::Mutex<Option<background_work::Checkpoints>>,
    pub(crate) control: control_data::ControlCache,
    local_users: tokio::sync::OnceCell<Vec<String>>,
    /// Nanoseconds of the boot clock at which the lease ends that the guard counts; 0 where it counts none.
    pub(crate) lease: AtomicU64,
    /// See [`Instance::take_false_sender`].
    pub(crate) false_sender: Mutex<Option<String>>,
    /// One change of the note of copied slots at a time.
    pub(crate) copies: tokio::sync::Mutex<()>,
    /// When each copied slot may be moved along again.
    pub(crate) paces: Mutex<BTreeMap<String, background_work::Pace>>,
}

impl Instance {
    /// Opens the member: makes its run folder, reads what was applied last, connects to its guard if there is one.
    pub async fn open(config: InstanceConfig) -> Result<Self, InstanceError> {
        let length = config.run_dir.as_os_str().len();
        if length > RUN_DIR_BYTES_MAX {
            return Err(InstanceError::RunDirTooLong { run_dir: config.run_dir, length });
        }
        let owner = config.owner();
        crate::files::ensure_directory(&config.run_dir, owner).map_err(InstanceError::file("make", &config.run_dir))?;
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
            control: control_data::ControlCache::default(),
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

    pub(crate) fn applied(&self) -> Applied {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    pub(crate) fn wanted(&self) -> DynamicConfig {
        self.applied().wanted
    }
    /// Names of the users whose local connections are the superuser's: Postgres' own, and the daemon's.
    pub(crate) async fn local_users(&self) -> Result<Vec<String>, InstanceError> {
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
