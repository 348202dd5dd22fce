//! Delivers the events of one webhook, in order and at least once. It keeps no queue: the events themselves are the queue.

use super::message::Message;
use super::sender::{Answer, fault_of};
use async_trait::async_trait;
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::events::{EventFilter, read_after};
use pgstead_api::view::EventView;
use pgstead_types::record::Record;
use pgstead_types::webhooks::findings::WebhookState;
use pgstead_types::webhooks::recorded::{Failing, Progress, Webhook};
use pgstead_types::{FindingCode, WallTime, WebhookId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The pauses after the first failed attempts at a message. The last one repeats.
const PAUSES_S: [u64; 4] = [1, 5, 30, 60];
/// These statuses say that the message is at fault. It must not block all later ones for ever.
const REFUSALS: [u16; 3] = [400, 413, 422];
const REFUSALS_MAX: usize = 3;
const PAGE_EVENTS: usize = 50;

/// The courier's network and clock.
#[async_trait]
pub(super) trait Outside: Send + Sync {
    async fn post(&self, record: &Record, webhook: &Webhook, message: &Message) -> Answer;
    async fn pause(&self, time: Duration);
    fn now(&self) -> WallTime;
    /// Tells that the courier's progress has changed.
    fn on_progress(&self, webhook: WebhookId, progress: &Progress);
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The receiver has answered 410.
    Gone,
    /// The webhook was removed, or the daemon stops.
    Dismissed,
}

pub(super) struct Courier {
    pub(super) id: WebhookId,
    pub(super) progress: Progress,
    pub(super) backend: Arc<dyn Backend>,
    pub(super) outside: Arc<dyn Outside>,
    /// Changes with each new event.
    pub(super) news: watch::Receiver<u64>,
}

impl Courier {
    pub(super) async fn run(&mut self) -> End {
        loop {
            if let Err(end) = self.deliver_page().await {
                return end;
            }
        }
    }

    /// Delivers the next events, or waits for some.
    async fn deliver_page(&mut self) -> Result<(), End> {
        self.news.mark_unchanged();
        let (record, webhook) = self.await_sending().await?;
        let deployment = record.deployment.as_ref().map(|deployment| deployment.id).unwrap_or_default();
        let scope = record.access_tokens().by_id.get(&webhook.token).ok_or(End::Dismissed)?.scope.clone();
        // The page may come from a newer record, whose events can be of a cluster that this scope still lacks.
        let scope_valid_before = record.next_event;
        // A held copy would make Raft clone the record for its next entry.
        drop(record);
        let filter = EventFilter { cluster: webhook.cluster, kinds: webhook.kinds, ..EventFilter::of(scope) };
        let after = self.progress.next.saturating_sub(1);
        let page = match read_after(&*self.backend, &filter, after, PAGE_EVENTS).await {
            Ok(page) => page,
            Err(why) => {
                self.note_failure(&webhook.name, format!("the controller cannot read the events: {why}"));
                self.outside.pause(Duration::from_secs(PAUSES_S[2])).await;
                return Ok(());
            }
        };
        let end = page.next_after.unwrap_or(after).saturating_add(1).min(scope_valid_before);
        if page.missed > 0 {
            self.deliver(&Message::of_gap(deployment, after, end, page.missed, self.outside.now())).await?;
        }
        for event in page.events.iter().filter(|event| event.sequence < end) {
            if !self.is_about_own_failure(event) {
                self.deliver(&Message::of_event(deployment, event)).await?;
            }
            self.advance_to(event.sequence + 1);
        }
        self.advance_to(end);
        if !page.more {
            self.news.changed().await.map_err(|_| End::Dismissed)?;
        }
        Ok(())
    }

    /// The webhook as it is recorded now. It waits while the webhook's token has expired.
    async fn await_sending(&self) -> Result<(Arc<Record>, Webhook), End> {
        let mut news = self.news.clone();
        loop {
            news.mark_unchanged();
            let record = self.backend.record();
            let webhook = record.webhooks.get(&self.id).ok_or(End::Dismissed)?.clone();
            if WebhookState::of(&webhook, &record.access_tokens(), self.outside.now()).sends() {
                return Ok((record, webhook));
            }
            drop(record);
            news.changed().await.map_err(|_| End::Dismissed)?;
        }
    }

    /// Repeats a message until the receiver takes it, or has refused it too often.
    async fn deliver(&mut self, message: &Message) -> Result<(), End> {
        let (mut failures, mut refusals) = (0, 0);
        loop {
            let (record, webhook) = self.await_sending().await?;
            let answer = self.outside.post(&record, &webhook, message).await;
            drop(record);
            let Some(why) = fault_of(&answer) else {
                self.note_delivery(&webhook.name);
                return Ok(());
            };
            self.note_failure(&webhook.name, why);
            if answer == Ok(StatusCode::GONE) {
                return Err(End::Gone);
            }
            refusals += usize::from(answer.is_ok_and(|status| REFUSALS.contains(&status.as_u16())));
            if refusals == REFUSALS_MAX {
                // The webhook stays failing: a receiver with a wrong secret refuses every message.
                tracing::warn!(webhook = %webhook.name, id = %message.id, "the receiver refuses a message, so it is skipped");
                self.progress.skipped += 1;
                return Ok(());
            }
            self.outside.pause(Duration::from_secs(PAUSES_S[failures.min(PAUSES_S.len() - 1)])).await;
            failures += 1;
        }
    }

    /// A webhook is not told of a `webhook_failing` that it had a part in. With a slow receiver, each such message would cause the next.
    fn is_about_own_failure(&self, event: &EventView) -> bool {
        let Some(data) = event.data.as_ref().filter(|data| data.code == Some(FindingCode::WebhookFailing)) else {
            return false;
        };
        let since = data.since.as_deref().and_then(|since| WallTime::parse(since).ok());
        self.progress.failing.is_some() || self.progress.recovered_at >= since
    }

    fn note_delivery(&mut self, name: &str) {
        let now = self.outside.now();
        self.progress.delivered_at = Some(now);
        if let Some(failing) = self.progress.failing.take() {
            tracing::info!(webhook = name, "the webhook delivers again");
            if failing.is_lasting(now) {
                self.progress.recovered_at = Some(now);
            }
        }
    }

    fn note_failure(&mut self, name: &str, why: String) {
        let before = self.progress.failing.as_ref();
        if before.is_none() {
            tracing::warn!(webhook = name, %why, "the webhook cannot deliver");
        }
        let since = before.map_or_else(|| self.outside.now(), |failing| failing.since);
        self.progress.failing = Some(Failing { since, why });
        self.outside.on_progress(self.id, &self.progress);
    }

    fn advance_to(&mut self, next: u64) {
        self.progress.next = self.progress.next.max(next);
        self.outside.on_progress(self.id, &self.progress);
    }
}

#[cfg(test)]
mod tests;
