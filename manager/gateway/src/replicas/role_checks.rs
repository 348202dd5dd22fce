//! Asks members whether they run in the role that the routes give them. The routes may be old, because the daemon may be down or hang.
//!
//! Each member gets one session for as long as questions come. A login for each question would keep an idle cluster from sleeping.

use super::ledger::lock;
use super::sample_query::{SampleError, SampleSession};
use crate::routing_table::{Cluster, Target};
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{Lsn, MemberId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A login on another continent takes five round trips of 300 ms.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// An answer is reused for this long, so no number of checks can load a member.
const ANSWER_KEPT: Duration = Duration::from_millis(250);
/// Balancers check at least every 30 s by default.
const SESSION_KEPT: Duration = Duration::from_secs(60);
const WAITING_MAX: usize = 256;

struct Question {
    cluster: Arc<Cluster>,
    target: Target,
    answer: oneshot::Sender<Option<Lsn>>,
}

#[derive(Default)]
pub struct RoleChecks(Mutex<BTreeMap<MemberId, mpsc::Sender<Question>>>);

impl RoleChecks {
    /// The WAL that the member has flushed as a primary if the target leads, and else replayed as a standby.
    /// `None` if it does not answer in time, or in the other role.
    pub async fn confirm(&self, cluster: Arc<Cluster>, target: Target) -> Option<Lsn> {
        let (answer, answered) = oneshot::channel();
        self.queue_of(target.member.endpoint.member).try_send(Question { cluster, target, answer }).ok()?;
        answered.await.ok()?
    }

    fn queue_of(&self, member: MemberId) -> mpsc::Sender<Question> {
        let mut queues = lock(&self.0);
        if let Some(queue) = queues.get(&member).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        queues.retain(|_, queue| !queue.is_closed());
        let (queue, questions) = mpsc::channel(WAITING_MAX);
        tokio::spawn(answer_all(questions));
        queues.insert(member, queue.clone());
        queue
    }
}

async fn answer_all(mut questions: mpsc::Receiver<Question>) {
    let (mut session, mut last) = (None, None::<(Tick, bool, Option<Lsn>)>);
    while let Ok(Some(Question { cluster, target, answer })) =
        tokio::time::timeout(SESSION_KEPT, questions.recv()).await
    {
        let leads = target.leads.is_some();
        let position = match last {
            Some((at, led, position)) if led == leads && Tick::now().since(at) < ANSWER_KEPT => position,
            _ => {
                let asked = tokio::time::timeout(ANSWER_TIMEOUT, ask(&mut session, &cluster, &target)).await;
                let role = asked.ok().and_then(Result::ok);
                let position = role.filter(|(is_primary, _)| *is_primary == leads).map(|(_, position)| position);
                last = Some((Tick::now(), leads, position));
                position
            }
        };
        let _ = answer.send(position);
    }
    drop(questions);
    if let Some(session) = session {
        session.close().await;
    }
}

/// `kept` is empty while a statement runs, so a session that is given up in the middle of an answer is never used again.
async fn ask(kept: &mut Option<SampleSession>, cluster: &Cluster, target: &Target) -> Result<(bool, Lsn), SampleError> {
    // The member may have restarted since the last question.
    if let Some(mut session) = kept.take()
        && let Ok(role) = session.role().await
    {
        *kept = Some(session);
        return Ok(role);
    }
    let signer = cluster.signer_from(TrustStage::BothTrusted).ok_or(SampleError::Lost)?;
    let mut session = SampleSession::open(&target.member, signer).await?;
    let role = session.role().await?;
    match session.check_free_slots().await {
        Ok(()) => *kept = Some(session),
        Err(_) => session.close().await,
    }
    Ok(role)
}
