//! Begins the format version for projects, webhooks, and events with fields for programs.

use crate::network::settings::NetworkChange;
use crate::record::refusal::Refusal;
use crate::record::{CONSOLE, Record};
use crate::time::WallTime;

impl Record {
    /// Whether the record has applied an entry of the format version [`CONSOLE`]. A node of an older build cannot follow it any more.
    pub fn knows_console(&self) -> bool {
        self.form >= CONSOLE
    }

    pub(super) fn begin_console(&mut self, at: WallTime) -> Result<(), Refusal> {
        // Each format version includes the earlier ones.
        self.change_network(at, &NetworkChange::Begin)?;
        self.form = self.form.max(CONSOLE);
        Ok(())
    }
}
