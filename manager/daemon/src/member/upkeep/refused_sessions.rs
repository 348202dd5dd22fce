//! Ends the sessions that newly loaded rules for clients refuse. It works between a member's steps, so that it delays no change of leader.

use crate::member::instance_config::SetupError;
use pgstead_replication::instance::EarlierLogins;
use pgstead_replication::{AnyInstance, InstanceConfig};
use pgstead_types::Tick;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which the steps of a change of leader go first.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The work that is left after a reload. It is kept only in memory, because a restarted daemon reloads again.
pub struct RefusedSessions {
    loaded: Arc<InstanceConfig>,
    loaded_at: Tick,
    logins: EarlierLogins,
}

impl RefusedSessions {
    /// Call it right after a reload. Returns `None` if no work is left.
    pub async fn after_reload(instance: &AnyInstance) -> Option<Self> {
        let work = || Self { loaded: instance.config(), loaded_at: Tick::now(), logins: EarlierLogins::default() };
        (!instance.has_loaded_config().await).then(work)
    }

    /// False if the configuration has changed since the reload.
    pub fn is_current(&self, instance: &AnyInstance) -> bool {
        Arc::ptr_eq(&self.loaded, &instance.config())
    }

    pub fn is_overdue(&self, now: Tick) -> bool {
        now.since(self.loaded_at) >= DELAY_MAX
    }

    /// Returns true when no work is left. It never waits.
    pub async fn try_end(&mut self, instance: &AnyInstance) -> Result<bool, SetupError> {
        Ok(!instance.runs().await? || instance.end_refused_sessions(&mut self.logins).await?)
    }
}
