//! Sends events to webhooks, on the controller: one task for each webhook, and one that saves their cursors in the record.
//! See `docs/decisions/0098-a-webhook-is-a-cursor.md`.

mod addresses;
mod courier;
mod message;
mod sender;

pub use sender::Sender;

use crate::stop_signal::stopped;
use async_trait::async_trait;
use courier::{Courier, End, Outside};
use message::Message;
use pgstead_api::Backend;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{Command, Record};
use pgstead_types::webhooks::recorded::{Progress, Webhook, WebhookChange};
use pgstead_types::{WallTime, WebhookId};
use sender::Answer;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

/// The wait before a save, so that its entry does not come between the steps of the failover whose events it passes.
const SAVE_DELAY: Duration = Duration::from_secs(3);
/// The wait after a save. Together they allow one entry in 10 s, and a new controller repeats at most that much.
const SAVE_PAUSE: Duration = Duration::from_secs(7);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Delivers while this node is the controller, until `stop`.
pub async fn run(
    consensus: Consensus<TokioRuntime>,
    backend: Arc<dyn Backend>,
    sender: Arc<Sender>,
    mut stop: watch::Receiver<bool>,
) {
    let mut leadership = consensus.watch_leadership();
    let terms = async {
        while let Ok(term) = leadership.wait_until(|now| now.am_leader).await.map(|now| now.term) {
            let (consensus, sender) = (consensus.clone(), Arc::clone(&sender));
            let post = Arc::new(Post { consensus, sender, unsaved: Mutex::default(), progressed: Notify::new() });
            tokio::select! {
                _ = leadership.wait_until(move |now| !now.am_leader || now.term != term) => {}
                () = supervise(&post, &backend) => return,
                () = post.save_progress() => {}
            }
        }
    };
    tokio::select! {
        () = stopped(&mut stop) => {}
        () = terms => {}
    }
}

/// Keeps one courier running for each enabled webhook. Dropping it ends them all.
async fn supervise(post: &Arc<Post>, backend: &Arc<dyn Backend>) {
    let (mut watched, news) = (post.consensus.watch_record(), watch::Sender::new(0));
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<(WebhookId, u32), AbortHandle>::new());
    loop {
        let record = watched.get();
        news.send_if_modified(|next| std::mem::replace(next, record.next_event) != record.next_event);
        while tasks.try_join_next().is_some() {}
        let mut ended = std::mem::take(&mut running);
        for webhook in record.webhooks.values().filter(|webhook| !webhook.disabled) {
            let key = (webhook.id, webhook.progress.round);
            let task = ended.remove(&key).filter(|task| !task.is_finished()).unwrap_or_else(|| {
                let courier = Courier {
                    id: webhook.id,
                    progress: webhook.progress.clone(),
                    backend: Arc::clone(backend),
                    outside: post.clone(),
                    news: news.subscribe(),
                };
                tasks.spawn(Arc::clone(post).run_courier(courier))
            });
            running.insert(key, task);
        }
        ended.values().for_each(AbortHandle::abort);
        drop(record);
        if watched.changed().await.is_err() {
            return;
        }
    }
}

/// What the couriers of one Raft term share.
struct Post {
    consensus: Consensus<TokioRuntime>,
    sender: Arc<Sender>,
    unsaved: Mutex<BTreeMap<WebhookId, Progress>>,
    progressed: Notify,
}

impl Post {
    fn unsaved(&self) -> MutexGuard<'_, BTreeMap<WebhookId, Progress>> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns false if the entry may not have reached the record.
    async fn propose(&self, change: WebhookChange) -> bool {
        self.consensus.propose(Command::Webhook { at: WallTime::now(), change }, PROPOSE_TIMEOUT).await.is_ok()
    }

    async fn run_courier(self: Arc<Self>, mut courier: Courier) {
        if courier.run().await == End::Gone {
            while !self.propose(WebhookChange::Disable { id: courier.id, progress: courier.progress.clone() }).await {
                tokio::time::sleep(SAVE_PAUSE).await;
            }
        }
    }

    /// The progress that the record lacks and would take.
    fn to_save(&self) -> BTreeMap<WebhookId, Progress> {
        let (record, mut unsaved) = (self.consensus.record(), self.unsaved());
        unsaved.retain(|id, progress| {
            let recorded = record.webhooks.get(id).filter(|webhook| !webhook.disabled).map(|webhook| &webhook.progress);
            recorded
                .is_some_and(|held| held.round == progress.round && held.next <= progress.next && *held != *progress)
        });
        unsaved.clone()
    }

    async fn save_progress(&self) {
        loop {
            self.progressed.notified().await;
            tokio::time::sleep(SAVE_DELAY).await;
            let progress = self.to_save();
            if progress.is_empty() {
                continue;
            }
            if !self.propose(WebhookChange::SaveProgress(progress)).await {
                self.progressed.notify_one();
            }
            tokio::time::sleep(SAVE_PAUSE).await;
        }
    }
}

#[async_trait]
impl Outside for Post {
    async fn post(&self, record: &Record, webhook: &Webhook, message: &Message) -> Answer {
        self.sender.post(record, webhook, message).await
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn now(&self) -> WallTime {
        WallTime::now()
    }

    fn on_progress(&self, webhook: WebhookId, progress: &Progress) {
        let mut unsaved = self.unsaved();
        // The courier of an earlier round may still finish its last step.
        if unsaved.get(&webhook).is_none_or(|held| held.round <= progress.round) {
            unsaved.insert(webhook, progress.clone());
            self.progressed.notify_one();
        }
    }
}
