//! Adds the sender of a request to the events that the request causes.

use crate::access::audit::{AuditChange, Requester, RetryKey};
use crate::record::{Applied, Command, Record, Refusal};
use crate::time::WallTime;

impl Record {
    pub(super) fn apply_requested(
        &mut self,
        by: &Requester,
        _retry: Option<&RetryKey>,
        command: &Command,
    ) -> Result<Applied, Refusal> {
        let first = self.next_event;
        let applied = self.apply(command)?;
        for event in self.events.iter_mut().rev().take_while(|event| event.sequence >= first) {
            event.by = Some(by.clone());
        }
        Ok(applied)
    }

    pub(super) fn change_audit(&mut self, at: WallTime, change: &AuditChange) -> Result<(), Refusal> {
        match change {
            AuditChange::Note { kind, message, cluster } => self.note(at, kind, message.clone(), *cluster, None),
        }
        Ok(())
    }
}
