//! A member's guarantee to its leader that it will take part in no election for a limited time. The refusal is on disk before the leader
//! gets the answer. After a restart of the daemon, its full duration starts again.

use crate::member_state::durable_notes::NotedRefusal;
use crate::member_state::durable_notes::Notes;
use pgstead_types::lease::{LeaseTimes, RefusalAnswer, RefusalRequest};
use pgstead_types::report::RefusalSeen;
use pgstead_types::{Epoch, MemberId, Tick};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A leader's request that a member refuse elections, with the channel for the answer.
pub struct PendingRefusal {
    pub request: RefusalRequest,
    pub answer: oneshot::Sender<RefusalAnswer>,
}

/// The queues that carry leaders' requests for a refusal to each member's task. Clones share them.
#[derive(Clone, Default)]
pub struct RefusalQueues(Arc<Mutex<BTreeMap<MemberId, mpsc::Sender<PendingRefusal>>>>);

impl RefusalQueues {
    /// Creates the queue on which a member's task receives its leader's requests to refuse elections. It replaces the queue of any earlier
    /// task for that member.
    pub fn of(&self, member: MemberId) -> mpsc::Receiver<PendingRefusal> {
        // A small queue is enough, because a leader asks each member to refuse elections only about once a second.
        let (sender, refusal_requests) = mpsc::channel(4);
        self.0.lock().expect("nothing panics while it holds this").insert(member, sender);
        refusal_requests
    }

    /// Passes a request to the member's task and waits up to `limit` for the answer. A task that is executing a step does not answer.
    pub async fn ask(&self, request: RefusalRequest, limit: Duration) -> RefusalAnswer {
        let no = |why: &str| RefusalAnswer::DoesNot { why: why.to_string() };
        let task = self.0.lock().expect("nothing panics while it holds this").get(&request.member).cloned();
        let Some(task) = task else { return no("no such member is on this node") };
        let (answer, answered) = oneshot::channel();
        if task.try_send(PendingRefusal { request, answer }).is_err() {
            return no("the member is busy");
        }
        match tokio::time::timeout(limit, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => no("the member is busy"),
        }
    }
}

/// A refusal of elections that is in force.
#[derive(Clone, Copy, Debug)]
pub struct Refusing {
    epoch: Epoch,
    until: Tick,
}

impl Refusing {
    /// Restores a refusal from the member's notes after a restart. The elapsed time is unknown, so the full duration starts again.
    pub fn found(notes: &Notes, now: Tick) -> Option<Self> {
        let noted = notes.get().refusing?;
        Some(Self { epoch: noted.epoch, until: now + Duration::from_millis(noted.for_ms) })
    }

    /// Saves a new refusal to disk. Its time runs from the end of the write.
    pub fn begin(notes: &mut Notes, request: &RefusalRequest, times: LeaseTimes) -> io::Result<Self> {
        // Refuse elections for no longer than this deployment's configured time, whatever the leader has requested.
        let time = Duration::from_millis(request.for_ms).min(times.refusal()) + times.refusal_margin();
        let noted = NotedRefusal { epoch: request.epoch, for_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX) };
        notes.change(|held| held.refusing = Some(noted))?;
        Ok(Self { epoch: request.epoch, until: Tick::now() + time })
    }

    pub fn left(self, now: Tick) -> Duration {
        self.until.since(now)
    }

    pub fn seen(self, now: Tick) -> RefusalSeen {
        RefusalSeen {
            epoch: self.epoch,
            remaining_ms: u64::try_from(self.left(now).as_millis()).unwrap_or(u64::MAX) + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{ClusterId, Incarnation};

    fn request(for_ms: u64) -> RefusalRequest {
        let member = MemberId::from_u128(1);
        RefusalRequest {
            cluster: ClusterId::from_u128(1),
            member,
            leader: Incarnation { member: MemberId::from_u128(2), number: 1 },
            epoch: Epoch(7),
            revision: 1,
            members: [member].into(),
            for_ms,
        }
    }

    #[test]
    fn a_restarted_daemon_starts_the_full_time_of_a_refusal_again() {
        let dir = tempfile::tempdir().unwrap();
        let member = MemberId::from_u128(1);
        let times = LeaseTimes::of_ms(10_000);
        let mut notes = Notes::open(dir.path(), member).unwrap();
        Refusing::begin(&mut notes, &request(5_000), times).unwrap();
        let found = Refusing::found(&Notes::open(dir.path(), member).unwrap(), Tick::from_millis(77)).unwrap();
        assert_eq!(found.left(Tick::from_millis(77)), Duration::from_millis(6_000));
        assert_eq!(found.seen(Tick::from_millis(77)).epoch, Epoch(7));
    }

    #[test]
    fn a_requested_refusal_time_is_capped() {
        let dir = tempfile::tempdir().unwrap();
        let mut notes = Notes::open(dir.path(), MemberId::from_u128(1)).unwrap();
        Refusing::begin(&mut notes, &request(u64::MAX), LeaseTimes::of_ms(10_000)).unwrap();
        assert_eq!(notes.get().refusing.unwrap().for_ms, 6_000);
    }

    #[test]
    fn a_refusal_that_cannot_be_written_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let mut notes = Notes::open(&dir.path().join("gone"), MemberId::from_u128(1)).unwrap();
        assert!(Refusing::begin(&mut notes, &request(5_000), LeaseTimes::default()).is_err());
        assert!(notes.get().refusing.is_none());
    }
}
