//! Adds the sender of a request to the events that the request causes, and keeps the request's `Idempotency-Key`.

use crate::access::audit::{Action, AuditChange, DeferredEvent, Requester, RetryKey};
use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::refusal::conflict;
use crate::record::state::event_data::EventData;
use crate::record::{ACCESS, Applied, Command, EventRecord, OPERATOR, RIGHTS, Record, Refusal};
use crate::time::WallTime;
use std::sync::Arc;

impl Record {
    pub(super) fn apply_requested(
        &mut self,
        by: &Requester,
        retry: Option<&RetryKey>,
        command: &Command,
    ) -> Result<Applied, Refusal> {
        // Two runs of one request can both reach the Raft log, if a client repeats it while the first entry is still being replicated.
        if let Some(retry) = retry
            && self.retries.get(by.token, &retry.key).is_some_and(|held| held.attempt != retry.attempt)
        {
            return Err(conflict("another request with this Idempotency-Key was recorded first"));
        }
        let (first, revision) = (self.next_event, self.revision);
        match by.token.is_some_and(|token| self.is_token_exposed(token)) {
            true => self.apply_for_exposed(command)?,
            false => self.apply(command)?,
        };
        for event in self.events.iter_mut().rev().take_while(|event| event.sequence >= first) {
            Arc::make_mut(event).by = Some(by.clone());
        }
        if retry.is_some_and(|retry| self.retries.keep(by.token, retry)) {
            self.revision = revision + 1;
        }
        Ok(Applied { revision: self.revision })
    }

    pub(super) fn change_audit(&mut self, at: WallTime, change: &AuditChange) -> Result<(), Refusal> {
        match change {
            AuditChange::Note { kind, message, cluster, action } => {
                self.note_action(at, kind.clone(), message.clone(), *cluster, action.clone())
            }
            AuditChange::Granted { cluster, changes } => self.note_granted(at, *cluster, changes.clone()),
            AuditChange::Deferred { events } => events.iter().for_each(|event| self.note_deferred(event)),
            AuditChange::KeepAnswer => {}
        }
        Ok(())
    }

    fn note_action(
        &mut self,
        at: WallTime,
        kind: EventKind,
        message: String,
        cluster: Option<ClusterId>,
        action: Option<Action>,
    ) {
        match action.is_some() && self.has_format(OPERATOR) {
            true => self.note_with(at, kind, message, cluster, None, EventData { action, ..EventData::default() }),
            false => self.note(at, kind, message, cluster, None),
        }
    }

    fn note_deferred(&mut self, new: &DeferredEvent) {
        if let Some(password) = &new.exposes {
            self.mark_exposed(password.clone());
        }
        // Each node merges its own refusals, by their routes. The record only leaves out a second delivery.
        let is_merged = new.kind == EventKind::RequestRefused && self.has_format(RIGHTS);
        let says_it = |held: &EventRecord| {
            (!is_merged || (held.at == new.at && held.message == new.message))
                && held.by.as_ref().is_some_and(|by| new.repeats(held.at, &held.kind, &held.message, held.cluster, by))
        };
        if self.events.iter().rev().any(|held| says_it(held)) {
            return;
        }
        self.note_action(new.at, new.kind.clone(), new.message.clone(), new.cluster, new.action.clone());
        if let Some(event) = self.events.back_mut() {
            Arc::make_mut(event).by = Some(new.by.clone());
        }
    }

    /// The name that a new event keeps for its cluster. The event of a cluster's removal comes when the cluster is gone already.
    pub(super) fn name_for_event(&self, cluster: ClusterId) -> Option<String> {
        // Entries of older releases must replay to the same record.
        if !self.has_format(ACCESS) {
            return None;
        }
        if let Some(held) = self.clusters.get(&cluster) {
            return Some(held.spec.name.clone());
        }
        let mut earlier = self.events.iter().rev().filter(|event| event.cluster == Some(cluster));
        earlier.find_map(|event| event.cluster_name.clone()).or_else(|| {
            let last = self.operations.values().rev().find(|operation| operation.cluster == cluster);
            last.map(|operation| operation.cluster_name.clone())
        })
    }
}

#[cfg(test)]
mod tests;
