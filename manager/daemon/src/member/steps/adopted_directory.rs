//! Lets a new member wait for the data directory that `pgstead cluster adopt` has announced on this host, instead of copying one.

use super::execute::{ExecuteError, Executor};
use pgstead_replication::InstanceError;
use pgstead_types::Tick;
use std::time::Duration;

/// After this long the step fails with the reason for the wait, and begins again.
const PATIENCE: Duration = Duration::from_secs(60);
/// Writes may be paused during the wait.
const LOOK_EVERY: Duration = Duration::from_millis(20);

impl Executor<'_> {
    /// Returns false if no directory is announced for this member, which then needs a copy.
    pub(super) async fn take_announced_directory(&self) -> Result<bool, ExecuteError> {
        let (name, began) = (&self.cluster.spec.name, Tick::now());
        let announcement = self.context.layout.announced_directory(name);
        let expected = self.cluster.system_identifier.as_deref();
        while self.notes.get().complete.is_none() && pgstead_nofollow::exists(&announcement) {
            if self.instance.on_host()?.take_adopted(expected).await? {
                return Ok(true);
            }
            if Tick::now().since(began) >= PATIENCE {
                let why = format!(
                    "it waits for its data directory; run `pgstead cluster adopt {name}` on its host again. To copy the data \
                     instead, remove {}",
                    announcement.display()
                );
                return Err(InstanceError::Source { why }.into());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(false)
    }
}
