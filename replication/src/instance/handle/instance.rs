//! The [`Instance`] type: its fields, and its connection to the guard. The other directories add their methods to it.

use super::applied_config::{Applied, DynamicConfig};
use super::background_work;
use crate::guard::protocol::LastStop;
use crate::guard::{GuardClient, GuardError, GuardEvent, GuardStatus};
use crate::instance::connection::local_sql;
use crate::instance::disk::control_data;
use crate::instance::{InstanceConfig, InstanceError, RUN_DIR_BYTES_MAX};
use crate::user::RunAs;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::broadcast;

/// A handle on one member's Postgres. It owns no process: dropping it leaves the guard and Postgres running.
pub struct Instance {
    config: Mutex<Arc<InstanceConfig>>,
    pub(crate) guard: tokio::sync::Mutex<Option<GuardClient>>,
    events: broadcast::Sender<GuardEvent>,
    pub(crate) applied: Mutex<Applied>,
    /// Held during a change of Postgres' configuration, so that only one runs at a time. Steps wait for it, so no check may take it.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Held while `postgresql.auto.conf` is emptied, which the daemon's checks also do during a change.
    pub(crate) removing_overrides: tokio::sync::Mutex<()>,
    /// The superuser connection that stays open between calls. See [`Instance::query_kept`].
    pub(crate) kept: Mutex<Arc<tokio::sync::Mutex<Option<local_sql::Sql>>>>,
    /// Held while a session for watching exists. See [`Instance::watch`].
    pub(crate) watching: Arc<tokio::sync::Mutex<()>>,
    pub(crate) checkpointing: tokio::sync::Mutex<Option<background_work::Checkpoints>>,
    pub(crate) control: control_data::ControlCache,
    local_users: tokio::sync::OnceCell<Vec<String>>,
    /// The end of the guard's lease, in nanoseconds of `CLOCK_BOOTTIME`. 0 if the guard has no lease.
    pub(crate) lease: AtomicU64,
    /// The guard's last answer about its processes. See [`Instance::last_stop`].
    pub(crate) last_status: Mutex<Option<GuardStatus>>,
    /// The last stop that a container's previous guard knew of, if a start has replaced that guard by the present one.
    pub(crate) inherited_stop: Mutex<Option<LastStop>>,
    /// The name of the last WAL sender that posed as a member. See [`Instance::take_false_sender`].
    pub(crate) false_sender: Mutex<Option<String>>,
    pub(crate) replies: Mutex<super::sender_replies::Replies>,
    /// How far the WAL of the running Postgres was found intact. See [`Instance::scan_wal`].
    pub(crate) scanned: Mutex<pgstead_types::Lsn>,
    /// True if the running Postgres was seen to have the gateways' role. See [`Instance::has_gateway_role`].
    pub(crate) gateway_role_seen: AtomicBool,
    /// Held while the file that tracks copies of logical slots is changed.
    pub(crate) copies: tokio::sync::Mutex<()>,
    /// The earliest time at which each copied logical slot may be advanced again.
    pub(crate) paces: Mutex<BTreeMap<String, background_work::Pace>>,
    /// The last complete list of the software in use, with the state of Postgres that it is valid for.
    pub(crate) software: Mutex<Option<(String, pgstead_types::software::SoftwareUsed)>>,
    /// The session in which a table recovery awaits its commit. See [`Instance::load_objects`].
    pub(crate) load: Mutex<Option<crate::remote::Remote>>,
}

impl Instance {
    /// Creates the member's run directory, reads `applied.json`, and connects to the member's guard if one runs.
    pub async fn open(config: InstanceConfig) -> Result<Self, InstanceError> {
        let length = config.run_dir.as_os_str().len();
        if length > RUN_DIR_BYTES_MAX {
            return Err(InstanceError::RunDirTooLong { run_dir: config.run_dir, length });
        }
        let owner = config.owner();
        crate::atomic_files::ensure_directory(&config.run_dir, owner)
            .map_err(InstanceError::file("make", &config.run_dir))?;
        match config.ensure_tls_directory() {
            // Continue despite a refused symlink: a running Postgres still needs its lease and its reports. `refused_links` reports it.
            Err(error) if pgstead_nofollow::is_refusal(&error) => {}
            made => made.map_err(InstanceError::file("make", &config.run_file("tls")))?,
        }
        let applied = Applied::load(&config);
        let instance = Self {
            config: Mutex::new(Arc::new(config)),
            guard: tokio::sync::Mutex::new(None),
            // Guard events are rare, so a short queue is enough. A subscriber that overflows it gets an error and asks the guard for its
            // status.
            events: broadcast::Sender::new(64),
            applied: Mutex::new(applied),
            changing: tokio::sync::Mutex::new(()),
            removing_overrides: tokio::sync::Mutex::new(()),
            kept: Mutex::default(),
            watching: Arc::default(),
            checkpointing: tokio::sync::Mutex::new(None),
            control: control_data::ControlCache::default(),
            local_users: tokio::sync::OnceCell::new(),
            lease: AtomicU64::new(0),
            last_status: Mutex::new(None),
            inherited_stop: Mutex::new(None),
            false_sender: Mutex::new(None),
            replies: Mutex::default(),
            scanned: Mutex::default(),
            gateway_role_seen: AtomicBool::new(false),
            copies: tokio::sync::Mutex::new(()),
            paces: Mutex::default(),
            software: Mutex::default(),
            load: Mutex::default(),
        };
        // Asking for the status connects to the guard, and also reads the end of its current lease.
        let _ = instance.guard_status().await;
        Ok(instance)
    }

    pub fn config(&self) -> Arc<InstanceConfig> {
        Arc::clone(&self.config.lock().unwrap_or_else(PoisonError::into_inner))
    }
    /// Replaces the incarnation, settings or certificates. [`Instance::reload`] applies them to a running Postgres. The directories and the
    /// port must stay the same. The OS user and the container may change only after [`Instance::leave_surroundings`].
    pub fn set_config(&self, config: InstanceConfig) {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }

    /// Subscribes to the guard's events, such as the postmaster's exit. The subscription survives the replacement of a guard.
    pub fn guard_events(&self) -> broadcast::Receiver<GuardEvent> {
        self.events.subscribe()
    }

    pub(crate) fn event_sender(&self) -> broadcast::Sender<GuardEvent> {
        self.events.clone()
    }

    /// True if the guard has a postmaster.
    pub async fn runs(&self) -> Result<bool, InstanceError> {
        Ok(self.guard_status().await?.is_some_and(|status| status.postmaster.is_some()))
    }

    /// The connection to the member's guard, reconnecting if necessary. `None` if no guard answers.
    pub async fn guard_if_any(&self) -> Option<GuardClient> {
        let mut guard = self.guard.lock().await;
        if guard.as_ref().is_none_or(GuardClient::is_lost) {
            let config = self.config();
            *guard = GuardClient::connect(&config.run_dir, self.events.clone()).await.ok();
        }
        guard.clone()
    }
    /// Connects to the member's guard, and starts one if none runs.
    pub async fn ensure_guard(&self) -> Result<GuardClient, InstanceError> {
        if let Some(guard) = self.guard_if_any().await {
            return Ok(guard);
        }
        let mut guard = self.guard.lock().await;
        let config = self.config();
        let (run_dir, data_dir) = (&config.run_dir, &config.data_dir);
        let fresh = config.programs().spawn_guard(&config.guard, run_dir, data_dir, self.events.clone()).await?;
        self.inherited_stop.lock().unwrap_or_else(PoisonError::into_inner).take();
        *guard = Some(fresh.clone());
        Ok(fresh)
    }
    /// Asks the guard for the state of its Postgres processes. `None` if no guard runs.
    pub async fn guard_status(&self) -> Result<Option<GuardStatus>, InstanceError> {
        // Try twice. If the cached connection turns out to be dead, the second attempt finds out whether another guard runs.
        for _ in 0..2 {
            match self.guard_if_any().await {
                None => {
                    self.note_guard_status(None);
                    return Ok(None);
                }
                Some(guard) => match guard.status().await {
                    Err(GuardError::Lost) => {}
                    answer => {
                        let status = answer?;
                        self.check_own_postmaster(&status)?;
                        self.note_guard_status(Some(&status));
                        return Ok(Some(status));
                    }
                },
            }
        }
        Err(GuardError::Lost.into())
    }

    /// Root signals the postmaster and its children. A superuser can replace the guard, and name a process outside its container.
    fn check_own_postmaster(&self, status: &GuardStatus) -> Result<(), GuardError> {
        let config = self.config();
        let Some(postmaster) = status.postmaster.filter(|_| config.container.is_some()) else { return Ok(()) };
        match crate::proc::user_of(postmaster.pid).filter(|uid| *uid != config.owner().uid) {
            Some(uid) => {
                let reply = format!("its postmaster {} belongs to user {uid}", postmaster.pid);
                Err(GuardError::Confused { request: "tell its status", reply })
            }
            None => Ok(()),
        }
    }

    pub(crate) fn applied(&self) -> Applied {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    pub(crate) fn wanted(&self) -> DynamicConfig {
        self.applied().wanted
    }
    /// The OS users that may log in as the superuser through the Unix socket: Postgres' user and the daemon's.
    pub(crate) async fn local_users(&self) -> Result<Vec<String>, InstanceError> {
        if self.config().container.is_some() {
            return Ok(vec![crate::container::Confinement::USER_NAME.to_string(), "root".to_string()]);
        }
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
