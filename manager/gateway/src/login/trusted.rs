//! The logins that Postgres has accepted lately. For one second, pooled clients of the same kind need no backend to log in.
//! A longer trust would let a changed or expired password work on.

use super::credential::Credential;
use super::greeting::Greeting;
use super::oids::Oids;
use super::visitor::PoolKey;
use crate::protocol::messages::Parameters;
use crate::routing_table::Access;
use pgstead_types::spec::clients::Method;
use pgstead_types::{ClusterId, Tick};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

const TRUSTED_FOR: Duration = Duration::from_secs(1);
/// A key is kept this long after its last login, because the gateway renews a login faster than a client does.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// An entry takes about 1 KiB, and 12 KiB with the longest start-up packet. Clients beyond this log in at Postgres.
const ENTRIES_MAX: usize = 2048;

/// A login that Postgres has accepted.
pub struct Trusted {
    pub credential: Credential,
    pub oids: Oids,
    pub negotiation: Vec<u8>,
    pub parameters: Parameters,
    /// The length of the secret in a cancel key, which depends on the protocol's version.
    pub secret_bytes: usize,
    /// Postgres began to check the login after this time.
    pub began_at: Tick,
}

impl Trusted {
    pub fn new(credential: Credential, oids: Oids, greeting: &Greeting, began_at: Tick) -> Self {
        let Greeting { negotiation, parameters, key, .. } = greeting;
        let (negotiation, parameters) = (negotiation.clone(), parameters.clone());
        Self { credential, oids, negotiation, parameters, secret_bytes: key.secret.len(), began_at }
    }

    pub fn is_fresh(&self, now: Tick) -> bool {
        now.since(self.began_at) < TRUSTED_FOR
    }
}

/// The clients with one pool key on one port.
#[derive(Default)]
pub struct LoginGate {
    /// The last login, and whether a client has failed against it.
    last: Mutex<Option<(Arc<Trusted>, bool)>>,
    /// Held by the one client that asks Postgres. The others wait for its result instead of opening backends.
    turn: tokio::sync::Mutex<()>,
    stored: Notify,
}

impl LoginGate {
    fn lock(&self) -> MutexGuard<'_, Option<(Arc<Trusted>, bool)>> {
        self.last.lock().expect("no code panics while it holds this lock")
    }

    /// The last login, if it may admit a client that arrived at this time.
    fn fresh(&self, arrived_at: Tick) -> Option<Arc<Trusted>> {
        self.lock().clone().filter(|(login, is_doubted)| !is_doubted && login.is_fresh(arrived_at)).map(|last| last.0)
    }

    /// Waits for a login that fits a client of this time, or else for the turn. A stored login ends the wait of every client at once,
    /// also while a slower client has the turn.
    pub async fn login_or_turn(
        &self,
        arrived_at: Tick,
        method: Method,
    ) -> Result<Arc<Trusted>, tokio::sync::MutexGuard<'_, ()>> {
        let usable = || self.fresh(arrived_at).filter(|login| login.credential.fits(method));
        let mut turn = pin!(self.turn.lock());
        loop {
            let stored = self.stored.notified();
            if let Some(login) = usable() {
                return Ok(login);
            }
            tokio::select! {
                () = stored => {}
                turn = &mut turn => return usable().ok_or(turn),
            }
        }
    }

    pub fn last(&self) -> Option<Arc<Trusted>> {
        self.lock().clone().map(|last| last.0)
    }

    /// A slow login does not replace one that began later.
    pub fn store(&self, login: Trusted) -> Arc<Trusted> {
        let (login, mut last) = (Arc::new(login), self.lock());
        if last.as_ref().is_none_or(|(last, _)| last.began_at <= login.began_at) {
            *last = Some((login.clone(), false));
            self.stored.notify_waiters();
        }
        login
    }

    /// A client's password did not fit. It may be the role's new one, so the next client makes Postgres check again.
    pub fn doubt(&self) {
        if let Some((_, is_doubted)) = self.lock().as_mut() {
            *is_doubted = true;
        }
    }

    pub fn forget(&self) {
        *self.lock() = None;
    }
}

#[derive(Default)]
pub struct TrustedLogins(Mutex<BTreeMap<(PoolKey, Access), Arc<LoginGate>>>);

impl TrustedLogins {
    fn gates(&self) -> MutexGuard<'_, BTreeMap<(PoolKey, Access), Arc<LoginGate>>> {
        self.0.lock().expect("no code panics while it holds this lock")
    }

    pub fn gate(&self, key: PoolKey, access: Access, now: Tick) -> Arc<LoginGate> {
        let (key, mut gates) = ((key, access), self.gates());
        if let Some(gate) = gates.get(&key) {
            return gate.clone();
        }
        gates.retain(|_, gate| is_needed(gate, now));
        let gate = Arc::<LoginGate>::default();
        if gates.len() < ENTRIES_MAX {
            gates.insert(key, gate.clone());
        }
        gate
    }

    pub fn retain_clusters(&self, exists: impl Fn(ClusterId) -> bool) {
        let now = Tick::now();
        self.gates().retain(|(key, _), gate| exists(key.cluster) && is_needed(gate, now));
    }
}

fn is_needed(gate: &Arc<LoginGate>, now: Tick) -> bool {
    Arc::strong_count(gate) > 1 || gate.last().is_some_and(|login| now.since(login.began_at) < KEPT_FOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn login(began_ms: u64) -> Trusted {
        let (negotiation, parameters, began_at) = (Vec::new(), Parameters::default(), Tick::from_millis(began_ms));
        let oids = Oids { role: 10, database: 5, defaults: 0, has_login_trigger: false };
        Trusted { credential: Credential::Certificate, oids, negotiation, parameters, secret_bytes: 4, began_at }
    }

    #[test]
    fn a_login_is_trusted_for_a_second_from_its_start_or_until_a_client_fails() {
        let (gate, at) = (LoginGate::default(), Tick::from_millis);
        gate.store(login(500));
        gate.store(login(100));
        assert!(gate.fresh(at(1499)).is_some() && gate.fresh(at(1500)).is_none());
        gate.doubt();
        assert!(gate.fresh(at(600)).is_none() && gate.last().is_some());
        gate.store(login(700));
        assert!(gate.fresh(at(800)).is_some());
    }

    #[test]
    fn a_stored_login_admits_the_waiting_clients_while_another_has_the_turn() {
        let (gate, mut context) = (LoginGate::default(), Context::from_waker(Waker::noop()));
        let arrive = |ms| Box::pin(gate.login_or_turn(Tick::from_millis(ms), Method::Cert));
        let Poll::Ready(Err(turn)) = arrive(0).as_mut().poll(&mut context) else { panic!("the first has the turn") };
        let (mut early, mut late) = (arrive(500), arrive(5000));
        assert!(early.as_mut().poll(&mut context).is_pending() && late.as_mut().poll(&mut context).is_pending());
        gate.store(login(0));
        assert!(matches!(early.as_mut().poll(&mut context), Poll::Ready(Ok(_))));
        assert!(late.as_mut().poll(&mut context).is_pending(), "the login is too old for this one");
        drop(turn);
        assert!(matches!(late.as_mut().poll(&mut context), Poll::Ready(Err(_))));
    }
}
