//! Decides when a verifier is read from a member. A member gets one look-up at a time, and the clients' addresses take turns.

use super::scram::{Salt, Verifier};
use super::verifier_cache::{RoleKey, VerifierCache};
use super::verifier_query::{QueryError, read_verifier};
use crate::connections::member::{ConnectError, Member};
use crate::protocol::wire::Fatal;
use crate::routing_table::Cluster;
use crate::tls::signer::Signer;
use pgstead_types::{ClusterId, MemberId, Tick};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// The timeout for one look-up, with its wait in the queue.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(5);
/// The timeout for a look-up before the login. A member that does not answer delays the client's next attempt by this much.
const PREFETCH_DEADLINE: Duration = Duration::from_secs(2);
/// The timeout for a look-up after a login that has succeeded without it.
const AFTERWARDS_DEADLINE: Duration = Duration::from_secs(1);
/// After a failed look-up, a member gets none before a login for this time. Otherwise every login would pay for the failure.
const PREFETCH_PAUSE: Duration = Duration::from_secs(1);
/// The timeout for each other member that is asked, so that a dead one leaves time for the next.
const OTHER_MEMBER_DEADLINE: Duration = Duration::from_secs(2);
/// How long a client waits if no member trusts this node's key. A running daemon loads a new node's key within this time.
const DISTRUST_PATIENCE: Duration = Duration::from_secs(1);
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How long a client waits if the member has no connection slot for the look-up. The waiting clients may be the ones that use the slots.
const FULL_PATIENCE: Duration = Duration::from_millis(250);

/// A member's queue, or with an address the queue in which that address waits to enter the member's.
type QueueKey = (MemberId, Option<IpAddr>);

/// The verifiers and the look-ups of all clusters.
#[derive(Default)]
pub struct Verifiers {
    cache: Mutex<VerifierCache>,
    queues: Mutex<HashMap<QueueKey, Weak<tokio::sync::Mutex<()>>>>,
    /// The time of each member's last failed look-up.
    failures: Mutex<HashMap<MemberId, Tick>>,
}

impl Verifiers {
    pub fn retain_clusters(&self, exists: impl Fn(ClusterId) -> bool) {
        self.cache().retain_clusters(exists);
    }

    fn cache(&self) -> MutexGuard<'_, VerifierCache> {
        self.cache.lock().expect("no code panics while it holds this lock")
    }

    fn note_failure(&self, member: MemberId, key: &RoleKey, now: Tick) {
        self.cache().note_failure(key);
        let mut failures = self.failures.lock().expect("no code panics while it holds this lock");
        failures.retain(|_, at| now.since(*at) < PREFETCH_PAUSE);
        failures.insert(member, now);
    }

    fn needs_prefetch(&self, member: MemberId, key: &RoleKey, now: Tick) -> bool {
        !self.cache().knows(key) && !self.has_just_failed(member, now)
    }

    fn has_just_failed(&self, member: MemberId, now: Tick) -> bool {
        let failures = self.failures.lock().expect("no code panics while it holds this lock");
        failures.get(&member).is_some_and(|at| now.since(*at) < PREFETCH_PAUSE)
    }

    /// A queue exists only while a session is in it, so the limit on connections bounds their number.
    fn queue(&self, key: QueueKey) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.queues.lock().expect("no code panics while it holds this lock");
        queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(tokio::sync::Mutex::new(()));
            queues.insert(key, Arc::downgrade(&queue));
            queue
        })
    }

    /// Both queues are first in, first out. So an address with many clients has only one of them in the member's queue.
    async fn turn(&self, member: MemberId, address: IpAddr) -> [OwnedMutexGuard<()>; 2] {
        let of_address = self.queue((member, Some(address))).lock_owned().await;
        [self.queue((member, None)).lock_owned().await, of_address]
    }
}

/// One client's need for the verifier of its role.
pub struct Lookup<'a> {
    pub verifiers: &'a Verifiers,
    pub key: RoleKey,
    pub cluster: &'a Cluster,
    pub member: &'a Member,
    pub signer: &'a Signer,
    pub from: IpAddr,
}

impl Lookup<'_> {
    /// Reads the verifier of a role that is new to the gateway, before the client takes one of the member's connection slots.
    /// Otherwise a burst of first logins could leave no slot for the look-up. A failure does not matter to a client that does not bind.
    pub async fn prefetch(&self) {
        if let Err(why) = self.read(None, PREFETCH_DEADLINE).await {
            tracing::debug!(member = %self.member.endpoint.member, %why, "cannot read a verifier before the login");
        }
    }

    /// The verifier with the salt that the member has sent. `None` if the member has none. Failed look-ups are repeated for `hold`.
    pub(super) async fn find(&self, salt: &Salt, hold: Duration) -> Result<Option<Verifier>, Fatal> {
        if let Some(verifier) = self.cached(salt) {
            return Ok(Some(verifier));
        }
        let (began, mut pause) = (Tick::now(), RETRY_FIRST);
        loop {
            let Err(why) = self.read(Some(salt), LOOKUP_DEADLINE).await else { return Ok(self.cached(salt)) };
            let (code, patience, advice) = match &why {
                QueryError::Refused { code, .. } if code == "53300" => ("53300", FULL_PATIENCE, "try again"),
                QueryError::Connect(ConnectError::Distrusts { .. }) => {
                    ("57P03", hold.min(DISTRUST_PATIENCE), "until then, connect through the gateway of that host")
                }
                _ => ("57P03", hold, "try again"),
            };
            if Tick::now().since(began) >= patience {
                let text =
                    format!("this gateway cannot read the role's SCRAM verifier for channel binding: {why}; {advice}");
                return Err(Fatal::new(code, text));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// Reads the verifier again after a wrong proof, because a new password may have kept the salt.
    pub(super) async fn recheck(&self, salt: &Salt) -> Option<Verifier> {
        self.read(Some(salt), LOOKUP_DEADLINE).await.ok()?;
        self.cached(salt)
    }

    /// One short look-up for a client that is logged in already. A failure only leaves its session without a key.
    pub(super) async fn find_afterwards(&self, salt: &Salt) -> Option<Verifier> {
        let member = self.member.endpoint.member;
        if self.verifiers.has_just_failed(member, Tick::now()) {
            return None;
        }
        if let Err(why) = self.read(Some(salt), AFTERWARDS_DEADLINE).await {
            tracing::debug!(%member, %why, "cannot read a verifier after the login");
        }
        self.cached(salt)
    }

    pub(super) fn cached(&self, salt: &Salt) -> Option<Verifier> {
        self.verifiers.cache().get(&self.key, salt, Tick::now())
    }

    fn is_answered(&self, salt: Option<&Salt>) -> bool {
        match salt {
            Some(salt) => self.verifiers.cache().is_fresh(&self.key, salt, Tick::now()),
            None => !self.verifiers.needs_prefetch(self.member.endpoint.member, &self.key, Tick::now()),
        }
    }

    /// Brings the cache up to date, unless another client has just done so.
    async fn read(&self, salt: Option<&Salt>, deadline: Duration) -> Result<(), QueryError> {
        if self.is_answered(salt) {
            return Ok(());
        }
        // Boxed, or every session's task would have room for one more TLS connection.
        let read = Box::pin(self.read_from_any(salt));
        let result = tokio::time::timeout(deadline, read).await.unwrap_or(Err(QueryError::Slow));
        result.inspect_err(|_| self.verifiers.note_failure(self.member.endpoint.member, &self.key, Tick::now()))
    }

    /// Asks the other members if the client's member has not loaded this node's root. They have the same verifiers.
    async fn read_from_any(&self, salt: Option<&Salt>) -> Result<(), QueryError> {
        let result = self.read_in_turn(self.member, salt).await;
        if matches!(result, Err(QueryError::Connect(ConnectError::Distrusts { .. }))) {
            let route = &self.cluster.route;
            for endpoint in route.leader.iter().chain(&route.replicas) {
                if endpoint.member == self.member.endpoint.member {
                    continue;
                }
                let other = Member { endpoint: endpoint.clone(), tls: self.member.tls.clone() };
                if let Ok(Ok(())) = tokio::time::timeout(OTHER_MEMBER_DEADLINE, self.read_in_turn(&other, salt)).await {
                    return Ok(());
                }
            }
        }
        result
    }

    async fn read_in_turn(&self, member: &Member, salt: Option<&Salt>) -> Result<(), QueryError> {
        let _turn = self.verifiers.turn(member.endpoint.member, self.from).await;
        if !self.is_answered(salt) {
            let found = read_verifier(member, self.signer, &self.key.1).await?;
            self.verifiers.cache().store(&self.key, salt, found, Tick::now());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn waits(turn: impl Future) -> bool {
        tokio::time::timeout(Duration::ZERO, turn).await.is_err()
    }

    #[test]
    fn a_member_gets_no_prefetch_for_a_second_after_a_failure() {
        let (verifiers, member, at) = (Verifiers::default(), MemberId::from_u128(1), Tick::from_millis);
        let key = (ClusterId::from_u128(1), "ann".to_string());
        assert!(verifiers.needs_prefetch(member, &key, at(0)));
        verifiers.note_failure(member, &key, at(0));
        assert!(!verifiers.needs_prefetch(member, &key, at(999)));
        assert!(verifiers.needs_prefetch(MemberId::from_u128(2), &key, at(999)));
        assert!(verifiers.needs_prefetch(member, &key, at(1000)));
    }

    #[tokio::test]
    async fn an_address_with_many_clients_lets_another_address_go_between_them() {
        let (verifiers, member) = (Verifiers::default(), MemberId::from_u128(1));
        let (busy, quiet) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let first = verifiers.turn(member, busy).await;
        let (mut second, mut other) = (Box::pin(verifiers.turn(member, busy)), Box::pin(verifiers.turn(member, quiet)));
        assert!(waits(&mut second).await && waits(&mut other).await);
        assert!(!waits(verifiers.turn(MemberId::from_u128(2), busy)).await, "another member has its own queue");
        drop(first);
        assert!(waits(&mut second).await);
        drop(other.await);
        drop(second.await);
    }
}
