//! Completes an interrupted copy of a member, on both nodes. The source's node holds a base backup open, and sends the pages that the
//! copying node lacks. `pg_basebackup` cannot skip what it has sent before.

use super::detached_threads::{blocking, stoppable};
use super::peer_requests::Nodes;
use crate::network::calls::{Call, CallError, Raw};
use crate::network::peers::{Lane, PeerAddress};
use anyhow::{Context, anyhow, ensure};
use futures::{FutureExt, StreamExt};
use pgstead_backups::transfer::{self, Fetch, Listing, PagesAsked};
use pgstead_backups::{Error, Progress, Root};
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::{BackupEnd, CloneProgress};
use pgstead_types::{BackupId, Bytes, ClusterId, Epoch, Incarnation, Lsn, MemberId, Tick};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The time limit covers the checkpoint at the start. A broken connection is noticed within seconds.
pub const ASK: Call<(Attempt, Asked), Raw> = Call::new("/internal/pages", Duration::from_mins(11)).on(Lane::Copy);

/// How long a request is repeated while the line is broken. The next attempt must read both directories again.
const LINE_PATIENCE: Duration = Duration::from_mins(2);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The source aborts a backup that has had no request for so long. Millions of files take minutes before the first one.
const IDLE_MAX: Duration = Duration::from_mins(30);
/// After so many attempts that a reachable source has failed, `pg_basebackup` begins again. It needs no daemon there, moves the member's
/// slot on while it copies, and makes Postgres count a damaged page.
const FAILURES_MAX: u32 = 3;
/// The lowest rate of `pg_basebackup`, in bytes per second.
const RATE_MIN: u64 = 32 << 10;
const REPORT_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub id: BackupId,
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub source: Incarnation,
    pub copier: MemberId,
}

impl Attempt {
    /// Gives each sent [`Asked::Begin`] a backup of its own. One that was given up may still arrive, and replace the open backup. `End`
    /// then finds no backup with its id, instead of returning a label that is newer than the copied pages.
    fn for_sending(&mut self, asked: &Asked) -> Self {
        if matches!(asked, Asked::Begin) {
            self.id = BackupId::from_uuid(uuid::Uuid::now_v7());
        }
        *self
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Asked {
    /// Starts the backup, in place of the copier's earlier one. The answer is a [`Listing`].
    Begin,
    Pages(PagesAsked),
    /// Stops the backup. The answer is a [`BackupEnd`], and the [`Listing`] of its WAL.
    End,
}

/// `None` only shows that the copier still works.
type Wake = Option<oneshot::Sender<anyhow::Result<Vec<u8>>>>;

/// The open backups on the source's node, one for each copier.
#[derive(Clone, Default)]
pub struct OpenBackups(Arc<Mutex<BTreeMap<MemberId, Open>>>);

struct Open {
    id: BackupId,
    wake: mpsc::Sender<Wake>,
}

impl OpenBackups {
    pub async fn serve(&self, instance: Arc<AnyInstance>, attempt: Attempt, asked: Asked) -> anyhow::Result<Vec<u8>> {
        ensure!(instance.config().incarnation == attempt.source, "the source is being rebuilt");
        let (reply, answer) = oneshot::channel();
        match asked {
            Asked::Begin => {
                let (wake, woken) = mpsc::channel(1);
                let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
                open.retain(|_, open| !open.wake.is_closed());
                open.insert(attempt.copier, Open { id: attempt.id, wake });
                crate::tasks::spawn(hold_backup(instance, reply, woken));
            }
            Asked::Pages(pages) => {
                // The WAL is read after the backup's end, so a missing backup is no error here. `End` finds it.
                let _ = self.find(&attempt).map(|wake| wake.try_send(None));
                let (files, path) = (instance.files(), instance.config().data_dir.clone());
                let send = move |progress: &Progress| {
                    transfer::send_pages(Root { files: &*files, path: &path }, &pages, progress)
                };
                return stoppable(&Arc::default(), send).await;
            }
            Asked::End => {
                let wake = self.find(&attempt).context("the source's backup has ended")?;
                let _ = wake.send(Some(reply)).await;
            }
        }
        answer.await.context("the source's backup has ended")?
    }

    fn find(&self, attempt: &Attempt) -> Option<mpsc::Sender<Wake>> {
        let open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.get(&attempt.copier).filter(|open| open.id == attempt.id).map(|open| open.wake.clone())
    }
}

async fn hold_backup(
    instance: Arc<AnyInstance>,
    begun: oneshot::Sender<anyhow::Result<Vec<u8>>>,
    mut woken: mpsc::Receiver<Wake>,
) {
    let place = || (instance.files(), instance.config().data_dir.clone());
    let begin = async {
        let (session, (files, path)) = (instance.begin_backup(Lsn(0)).await?, place());
        let listing = blocking(move || transfer::list_data(Root { files: &*files, path: &path })).await?;
        anyhow::Ok((session, serde_json::to_vec(&listing)?))
    };
    let (session, listing) = match begin.await {
        Ok(both) => both,
        Err(why) => return drop(begun.send(Err(why))),
    };
    if begun.send(Ok(listing)).is_err() {
        return;
    }
    let ended = loop {
        match tokio::time::timeout(IDLE_MAX, woken.recv()).await {
            Ok(Some(None)) => {}
            Ok(Some(Some(ended))) => break ended,
            Ok(None) | Err(_) => return,
        }
    };
    let end = async {
        let (end, (files, path)) = (session.end().await?, place());
        let ((timeline, last), wal) = (end.timelines, end.start..end.stop);
        ensure!(timeline == last, "the source has changed its timeline during the copy");
        let wal = blocking(move || transfer::list_wal(Root { files: &*files, path: &path }, timeline, wal)).await?;
        Ok(serde_json::to_vec(&(end, wal))?)
    };
    let _ = ended.send(end.await);
}

/// The answer of a node that was reached.
#[derive(Debug, thiserror::Error)]
#[error("the source's node answers {0}")]
struct Refused(String);

/// Each member's failed attempts, apart from those that a broken line has ended.
#[derive(Clone, Default)]
pub struct Failures(Arc<Mutex<BTreeMap<MemberId, u32>>>);

impl Failures {
    fn note(&self, member: MemberId) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(member).or_default() += 1;
    }

    fn are_too_many(&self, member: MemberId) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&member).is_some_and(|count| *count >= FAILURES_MAX)
    }

    fn forget(&self, member: MemberId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&member);
    }
}

/// The copying node's side.
pub struct Resumption<'a> {
    pub nodes: &'a Nodes,
    pub failures: &'a Failures,
    pub from: PeerAddress,
    pub attempt: Mutex<Attempt>,
    /// Bytes of fetched pages per second. Equal pages do not count, or a copy that is often interrupted would never end.
    pub rate_max: Option<Bytes>,
    /// Starts as false. A request sets it when it has waited in vain.
    pub is_line_broken: AtomicBool,
}

impl Resumption<'_> {
    /// Returns false, with nothing changed, if the copy must begin again: the source refuses, for example because its daemon is older,
    /// or attempts have failed too often. The source's Postgres must have just admitted the member.
    pub async fn run(&self, instance: &AnyInstance, tell: CloneProgress<'_>) -> anyhow::Result<bool> {
        let (member, mut is_complete) = (self.attempt().copier, false);
        if self.failures.are_too_many(member) {
            tracing::info!(%member, "the copy has failed too often, and begins again");
        } else {
            match self.ask(Asked::Begin).await {
                Ok(data) => {
                    let copied = self.copy(instance, serde_json::from_slice(&data)?, tell).await;
                    if copied.is_err() && !self.is_line_broken.load(Ordering::Relaxed) {
                        self.failures.note(member);
                    }
                    is_complete = copied.map(|()| true)?;
                }
                Err(why) if why.is::<Refused>() => tracing::info!(%member, "the copy begins again: {why:#}"),
                Err(why) => {
                    self.failures.note(member);
                    return Err(why);
                }
            }
        }
        self.failures.forget(member);
        Ok(is_complete)
    }

    async fn copy(&self, instance: &AnyInstance, data: Listing, tell: CloneProgress<'_>) -> anyhow::Result<()> {
        tracing::info!(member = %self.attempt().copier, "the copy resumes");
        instance.resume_copy().await?;
        let into = instance.config().data_dir.clone();
        self.receive(transfer::receive_data, &into, data, self.rate_max, tell).await?;
        let (end, wal): (BackupEnd, Listing) = serde_json::from_slice(&self.ask(Asked::End).await?)?;
        self.receive(transfer::receive_wal, &into, wal, None, &|_| {}).await?;
        stoppable(&Arc::default(), move |progress| transfer::finish(&into, &end.label, &end.control, progress)).await?;
        Ok(instance.complete_restore().await?)
    }

    /// Runs `work` on threads, and carries their requests. Dropping the future ends them at once.
    async fn receive(
        &self,
        work: fn(&Path, &Listing, Fetch<'_>, &Progress) -> pgstead_backups::Result<()>,
        into: &Path,
        listing: Listing,
        rate_max: Option<Bytes>,
        tell: CloneProgress<'_>,
    ) -> anyhow::Result<()> {
        // Each thread waits for its answer, so the threads bound the queue.
        let (requests, requested) = futures::channel::mpsc::unbounded();
        let fetch = move |asked: PagesAsked| {
            let (reply, answer) = oneshot::channel::<pgstead_backups::Result<Vec<u8>>>();
            requests.unbounded_send((asked, reply)).map_err(|_| Error::Stopped)?;
            answer.blocking_recv().map_err(|_| Error::Stopped)?
        };
        let (progress, into) = (Arc::<Progress>::default(), into.to_path_buf());
        let working = stoppable(&progress, move |progress| work(&into, &listing, &fetch, progress));
        let turn = &tokio::sync::Mutex::new(());
        let carrying = requested.for_each_concurrent(None, |(asked, reply)| async move {
            let answer = self.ask(Asked::Pages(asked)).await;
            if let (Ok(packed), Some(rate)) = (&answer, rate_max) {
                // Like `pg_basebackup`, count the bytes before compression. The threads share the rate, so they wait in turn.
                let bytes =
                    zstd::zstd_safe::get_frame_content_size(packed).ok().flatten().unwrap_or(packed.len() as u64);
                let _turn = turn.lock().await;
                tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate.0.max(RATE_MIN) as f64)).await;
            }
            let _ = reply.send(answer.map_err(|why| Error::Refused(format!("{why:#}"))));
        });
        let telling = async {
            loop {
                tokio::time::sleep(REPORT_EVERY).await;
                tell(progress.done().percent());
            }
        };
        tokio::select! {
            (done, ()) = futures::future::join(working.boxed(), carrying.boxed()) => done,
            never = telling => never,
        }
    }

    fn attempt(&self) -> Attempt {
        *self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, asked: Asked) -> anyhow::Result<Vec<u8>> {
        let (mut request, mut broken_since) = ((self.attempt(), asked), None);
        loop {
            request.0 = self.attempt.lock().unwrap_or_else(PoisonError::into_inner).for_sending(&request.1);
            match self.nodes.peers.ask(&self.from, ASK, &request).await {
                Ok(Raw(answer)) => return Ok(answer),
                Err(CallError::Declined(declined)) => return Err(Refused(declined.why).into()),
                Err(why) if Tick::now().since(*broken_since.get_or_insert_with(Tick::now)) > LINE_PATIENCE => {
                    self.is_line_broken.store(true, Ordering::Relaxed);
                    return Err(anyhow!("the source's node cannot be reached: {why}"));
                }
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_begin_that_arrives_after_its_repetition_leaves_no_backup_to_end() {
        let (copier, source) = (MemberId::from_u128(1), Incarnation { member: MemberId::from_u128(2), number: 1 });
        let mut attempt =
            Attempt { id: BackupId::from_u128(3), cluster: ClusterId::from_u128(4), epoch: Epoch(1), source, copier };
        let (given_up, repeated) = (attempt.for_sending(&Asked::Begin), attempt.for_sending(&Asked::Begin));
        let (backups, end) = (OpenBackups::default(), attempt.for_sending(&Asked::End));
        for (arrived, can_end) in [(repeated, true), (given_up, false)] {
            backups.0.lock().unwrap().insert(copier, Open { id: arrived.id, wake: mpsc::channel(1).0 });
            assert_eq!(backups.find(&end).is_some(), can_end);
        }
    }
}
