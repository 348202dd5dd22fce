//! A new client's login, from the wait for a member to the member's first ReadyForQuery. Every wait in it is bounded.
//! A pooled client needs no backend for it while a login of its kind is trusted.

use super::ending;
use super::member_search::{self, Found, NoMember};
use crate::backend::{Backend, leader_is_standby};
use crate::checks::shared_snapshots::Reader;
use crate::connections::client;
use crate::connections::client_stream::ClientStream;
use crate::connections::member::Greeted;
use crate::login::choices::Choices;
use crate::login::credential::Credential;
use crate::login::dialogue::Dialogue;
use crate::login::exchange::{Channel, Exchange, LoggedIn};
use crate::login::greeting::Greeting;
use crate::login::oids::Oids;
use crate::login::side::{Aborted, Side};
use crate::login::trusted::{LoginGate, Trusted};
use crate::login::visitor::{Cleared, Visitor};
use crate::login::wrong_passwords::Guesser;
use crate::login::{by_credential, own_answer};
use crate::protocol::messages::{AUTHENTICATION_OK, Parameters};
use crate::protocol::wire::Fatal;
use crate::registry::LoginUnderWay;
use crate::routing_table::{Access, Cluster, Target};
use crate::shared::{Shared, Stopping};
use crate::state;
use pgstead_types::spec::clients::Method;
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::{ClusterId, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{MutexGuard, OwnedMutexGuard};

/// Postgres' default for `authentication_timeout`.
const LOGIN_DEADLINE: Duration = Duration::from_secs(60);
const CLOSE_DEADLINE: Duration = Duration::from_secs(1);
/// The most bytes that a client may send before the server's first answer. Real clients send none.
const EARLY_BYTES_MAX: usize = 1024;
/// Pooled clients wait this long for the one that logs in at Postgres, before the next one starts too. It may never send its password.
const TURN_MAX: Duration = Duration::from_millis(250);
/// Pooled clients wait for their turn as long as for a leader, and at least this long.
const TURN_WAIT_MIN: Duration = Duration::from_secs(5);
/// If a pooled client takes longer for its proof, Postgres is asked again.
const PROOF_MAX: Duration = Duration::from_secs(1);
/// How many members a login may lose. One that closes every connection must not keep the client waiting.
const RESTARTS_MAX: u32 = 3;

/// A client whose start-up packet has passed the rules and the limits.
pub struct Entry<'a> {
    pub shared: &'a Shared,
    pub stream: &'a mut ClientStream,
    /// Bytes of the client that were read and not used. The relay starts with them.
    pub early: &'a mut Vec<u8>,
    pub visitor: &'a Visitor,
    /// The address that the client has connected to.
    pub address: &'a str,
    pub cluster: ClusterId,
    pub access: Access,
    pub reader: Option<Reader>,
    pub choices: Choices,
}

/// A client that is logged in, and has not been told yet.
pub struct Admitted {
    pub cleared: Cleared,
    /// `None` if the gateway cannot repeat this login.
    pub credential: Option<Credential>,
    /// Set for a client that shares backends.
    pub oids: Option<Oids>,
    /// `None` for a pooled client with a credential. The backend of a login names the client's address, so it cannot be shared.
    pub backend: Option<Backend>,
    /// The settings that `greeting` reports.
    pub parameters: Parameters,
    /// The messages for the client that come before BackendKeyData and ReadyForQuery.
    pub greeting: Vec<u8>,
    /// The length of the secret in the client's cancel key.
    pub secret_bytes: usize,
}

/// A login that a member has accepted.
struct Accepted {
    cleared: Cleared,
    cluster: Arc<Cluster>,
    backend: Backend,
    greeting: Greeting,
    credential: Option<Credential>,
    oids: Option<Oids>,
    under_way: LoginUnderWay,
}

/// If the member refuses the client, the client gets the member's own error here, and the result is [`NoMember::ClientLeft`].
pub async fn admit(mut entry: Entry<'_>) -> Result<Admitted, NoMember> {
    let attempt = entry.wait_for_attempt().await?;
    // Boxed, so that a client that the gateway answers does not pay for the memory of a connection to a member.
    let Some((gate, cleared)) = entry.gate() else { return Box::pin(entry.pass_through(None, None)).await };
    match entry.find_trusted(&gate, cleared, Tick::now()).await? {
        Ok(login) => entry.answer(&gate, cleared, login, attempt).await,
        Err(turn) => Box::pin(entry.pass_through(Some(&gate), Some(turn))).await,
    }
}

impl Entry<'_> {
    fn guesser(&self) -> Guesser {
        (self.cluster, self.visitor.address, self.visitor.startup.user.clone())
    }

    /// Returns a guard if wrong passwords limit this client. It must live until a failure is noted.
    async fn wait_for_attempt(&mut self) -> Result<Option<OwnedMutexGuard<()>>, NoMember> {
        let (shared, guesser) = (self.shared, self.guesser());
        self.hold(shared.wrong_passwords.turn(&guesser)).await?.map_err(NoMember::Refused)
    }

    /// Returns `None` unless the gateway may answer this client itself. The search for a member explains any refusal.
    fn gate(&self) -> Option<(Arc<LoginGate>, Cleared)> {
        let cluster = self.shared.cluster(self.cluster).filter(|_| self.choices.pool == PoolMode::Transaction)?;
        let is_served = cluster.route.closed.is_none()
            && cluster.address(self.access) == self.address
            && !cluster.needs_detour(self.access);
        let cleared = self.visitor.try_clear(&cluster).ok().filter(|_| is_served)?;
        let gate = || self.shared.trusted_logins.gate(self.visitor.pool_key(&cluster), self.access, Tick::now());
        matches!(cleared.method(), Method::Scram | Method::Cert).then(|| (gate(), cleared))
    }

    /// Waits for `work`. A client that disconnects meanwhile frees its connection slot at once.
    async fn hold<T>(&mut self, work: impl Future<Output = T>) -> Result<T, NoMember> {
        tokio::pin!(work);
        let mut stopping = self.shared.stopping.subscribe();
        loop {
            let mut bytes = [0; 256];
            let listen = self.early.len() + bytes.len() <= EARLY_BYTES_MAX;
            tokio::select! {
                biased;
                result = &mut work => return Ok(result),
                _ = stopping.wait_for(|stopping| *stopping != Stopping::No) => return Err(NoMember::Told(ending::stopped())),
                read = self.stream.read(&mut bytes), if listen => match read {
                    Ok(0) | Err(_) => return Err(NoMember::ClientLeft),
                    Ok(length) => self.early.extend(&bytes[..length]),
                },
            }
        }
    }

    async fn search(&mut self) -> Result<Found, NoMember> {
        let Self { shared, visitor, address, cluster, access, .. } = *self;
        let reader = self.reader.clone();
        self.hold(Box::pin(member_search::search(shared, visitor, address, cluster, access, reader))).await?
    }

    /// Returns a login that is trusted for a client of this time. Without one, it returns the turn to log in at Postgres.
    async fn find_trusted<'g>(
        &mut self,
        gate: &'g LoginGate,
        cleared: Cleared,
        at: Tick,
    ) -> Result<Result<Arc<Trusted>, MutexGuard<'g, ()>>, NoMember> {
        let method = cleared.method();
        let patience = self.shared.options.hold.max(TURN_WAIT_MIN);
        let found = self.hold(tokio::time::timeout(patience, gate.login_or_turn(at, method))).await?.map_err(|_| {
            let text = format!("no member has checked this role's login (waited {} s); try again", patience.as_secs());
            NoMember::Told(Fatal::new("57P03", text))
        })?;
        let turn = match found {
            Ok(login) => return Ok(Ok(login)),
            Err(turn) => turn,
        };
        let Some(last) = gate.last().filter(|last| last.credential.fits(method)) else { return Ok(Err(turn)) };
        Ok(Box::pin(self.renew(gate, &last.credential)).await?.ok_or(turn))
    }

    /// Lets Postgres check the last login's credential again. If it fails, the client's own login shows why.
    async fn renew(&mut self, gate: &LoginGate, credential: &Credential) -> Result<Option<Arc<Trusted>>, NoMember> {
        let began_at = Tick::now();
        let Found { cluster, target, mut greeted, .. } = self.search().await?;
        let login = bounded(self.shared, &cluster, &target, by_credential::log_in(&mut greeted, credential)).await;
        let Ok(greeting) = login else {
            gate.forget();
            return Ok(None);
        };
        let is_misrouted = self.access == Access::ReadWrite && greeting.parameters.is_standby();
        let mut backend = Backend::new(greeted.stream, greeted.answer, target, cluster.route.epoch, &greeting);
        let oids = if is_misrouted { None } else { read_oids(self.shared, &cluster, &mut backend).await.ok() };
        let oids = oids.filter(|oids| !oids.has_login_trigger);
        if oids.is_none() {
            gate.forget();
        }
        let login = oids.map(|oids| gate.store(Trusted::new(credential.clone(), oids, &greeting, began_at)));
        // The client's first request may need this connection slot.
        backend.close().await;
        Ok(login)
    }

    /// Logs a pooled client in without a backend.
    async fn answer(
        &mut self,
        gate: &LoginGate,
        cleared: Cleared,
        login: Arc<Trusted>,
        attempt: Option<OwnedMutexGuard<()>>,
    ) -> Result<Admitted, NoMember> {
        let mut greeting = login.negotiation.clone();
        if let Credential::Scram(keys) = &login.credential {
            let (asked_at, mut client) = (Tick::now(), Side { stream: &mut *self.stream, unread: &mut *self.early });
            let check = own_answer::check_password(&mut client, self.visitor, keys, &login.negotiation);
            let checked = in_time(self.shared, check).await;
            // A guesser could start many logins before its first failure. So the limit applies again before the verdict is sent.
            let _attempt = if attempt.is_none() { self.wait_for_attempt().await? } else { attempt };
            greeting = match checked {
                Ok(last_step) => last_step,
                Err(why) => {
                    if why.is_wrong_password() {
                        gate.doubt();
                    }
                    return Err(self.fail(why).await);
                }
            };
            let now = Tick::now();
            if now.since(asked_at) > PROOF_MAX {
                let later = self.find_trusted(gate, cleared, now).await?;
                if !later.is_ok_and(|later| {
                    later.credential.is_same(&login.credential) && later.oids.is_same_role_and_database(login.oids)
                }) {
                    let text = "Postgres stopped accepting this role's login while the client logged in; try again";
                    return Err(NoMember::Refused(Fatal::new("28000", text)));
                }
            }
        }
        let mut parameters = login.parameters.clone();
        parameters.set(b"application_name", self.visitor.startup.application_name.as_bytes());
        greeting.extend([AUTHENTICATION_OK, parameters.messages()].concat());
        let (credential, secret_bytes) = (Some(login.credential.clone()), login.secret_bytes);
        Ok(Admitted { cleared, credential, oids: Some(login.oids), backend: None, parameters, greeting, secret_bytes })
    }

    /// Lets one member check the client. `turn` is given up if that takes long.
    async fn try_member(
        &mut self,
        found: Found,
        dialogue: &mut Dialogue,
        turn: &mut Option<MutexGuard<'_, ()>>,
    ) -> Result<Accepted, Aborted> {
        let Found { cleared, cluster, target, mut greeted, under_way } = found;
        let login = {
            let mut exchange = Exchange {
                channel: channel(self.visitor, &greeted),
                dialogue,
                client: Side { stream: &mut *self.stream, unread: &mut *self.early },
                member: Side { stream: &mut greeted.stream, unread: &mut greeted.answer },
                lookup: self.visitor.lookup(&self.shared.verifiers, &cluster, &target.member),
                hold: self.shared.options.hold,
            };
            let login = bounded(self.shared, &cluster, &target, exchange.run());
            tokio::pin!(login);
            loop {
                tokio::select! {
                    login = &mut login => break login,
                    () = tokio::time::sleep(TURN_MAX), if turn.is_some() => drop(turn.take()),
                }
            }
        };
        let LoggedIn { greeting, credential } = match login {
            Ok(login) => login,
            Err(why) => {
                // Without a TLS farewell, Postgres would log an error for each client that leaves to ask for its password.
                tokio::spawn(async move { tokio::time::timeout(CLOSE_DEADLINE, greeted.stream.shutdown()).await });
                return Err(why);
            }
        };
        let mut backend = Backend::new(greeted.stream, greeted.answer, target, cluster.route.epoch, &greeting);
        let credential = credential.or((cleared.method() == Method::Cert).then_some(Credential::Certificate));
        let mut oids = None;
        if self.choices.pool == PoolMode::Transaction && credential.is_some() {
            match read_oids(self.shared, &cluster, &mut backend).await {
                Ok(read) => oids = Some(read).filter(|read| !read.has_login_trigger),
                Err(why) => {
                    tokio::spawn(backend.close());
                    return Err(why);
                }
            }
        }
        Ok(Accepted { cleared, cluster, backend, greeting, credential, oids, under_way })
    }

    /// A planned change has stopped waiting for this login, so it may drop the member before the session is probed.
    fn comes_too_late(&self, login: &Accepted) -> bool {
        let target = &login.backend.target;
        let is_left = |now: Arc<Cluster>| now.holds(target, Tick::now()) || !now.still_serves(target);
        login.credential.is_some()
            && login.under_way.is_overdue()
            && self.shared.cluster(self.cluster).is_some_and(is_left)
    }

    /// Lets a member check the client. If that member leaves meanwhile, the login goes on at the next one.
    async fn pass_through(
        &mut self,
        gate: Option<&LoginGate>,
        mut turn: Option<MutexGuard<'_, ()>>,
    ) -> Result<Admitted, NoMember> {
        let (began_at, mut dialogue, mut restarts) = (Tick::now(), Dialogue::default(), 0);
        let Accepted { cleared, cluster, backend, greeting, credential, oids, under_way: _under_way } = loop {
            let found = self.search().await.map_err(|why| match why {
                // The other cluster would ask the client from the beginning.
                NoMember::Moved(_) if restarts > 0 => NoMember::Told(Dialogue::cannot_go_on()),
                why => why,
            })?;
            let login = self.try_member(found, &mut dialogue, &mut turn).await;
            let may_restart = restarts < RESTARTS_MAX && dialogue.rewind();
            match login {
                Ok(login) if may_restart && self.comes_too_late(&login) => drop(tokio::spawn(login.backend.close())),
                Ok(login) => break login,
                Err(why) if may_restart && why.may_be_departure() => {}
                Err(why) => return Err(self.fail(why).await),
            }
            restarts += 1;
        };
        // libpq goes on to its next host only if it is refused before AuthenticationOk.
        if self.access == Access::ReadWrite && backend.parameters.is_standby() {
            let (name, member) = (&cluster.route.name, backend.target.member.endpoint.member);
            tracing::warn!(cluster = %name, %member, "the leader in the routes is a standby");
            backend.close().await;
            return Err(NoMember::Told(leader_is_standby(&cluster)));
        }
        if let (Some(gate), Some(credential), Some(oids)) = (gate, &credential, oids) {
            gate.store(Trusted::new(credential.clone(), oids, &greeting, began_at));
        }
        drop(turn);
        let backend = if oids.is_some() {
            backend.close().await;
            None
        } else {
            Some(backend)
        };
        Ok(Admitted {
            cleared,
            credential,
            oids,
            backend,
            greeting: [AUTHENTICATION_OK, &greeting.notices, greeting.parameters.messages()].concat(),
            secret_bytes: greeting.key.secret.len(),
            parameters: greeting.parameters,
        })
    }

    /// Counts a wrong password, and passes a member's error on unchanged.
    async fn fail(&mut self, why: Aborted) -> NoMember {
        if why.is_wrong_password() {
            self.shared.wrong_passwords.note(self.guesser(), Tick::now());
        }
        let last_words = match why {
            Aborted::Refused(why) => return NoMember::Refused(why),
            Aborted::Denied { before, error } => [before, error.encode()].concat(),
            Aborted::Closed => Vec::new(),
        };
        let _ = tokio::time::timeout(CLOSE_DEADLINE, self.stream.write_all(&last_words)).await;
        client::close(self.stream).await;
        NoMember::ClientLeft
    }
}

fn channel<'a>(visitor: &'a Visitor, greeted: &Greeted) -> Channel<'a> {
    let Some(handshake) = &visitor.handshake else { return Channel::Plain };
    let client = handshake.shown.end_point.as_deref();
    if greeted.certificate() == Some(&handshake.shown.certificate) {
        return Channel::Unchanged(client);
    }
    match (client, greeted.end_point()) {
        (Some(client), Some(member)) => Channel::Rebound { client, member },
        _ => Channel::Unchanged(client),
    }
}

async fn read_oids(shared: &Shared, cluster: &Cluster, backend: &mut Backend) -> Result<Oids, Aborted> {
    let target = backend.target.clone();
    let read = async { state::read_oids(backend).await.map_err(Aborted::Refused) };
    Box::pin(bounded(shared, cluster, &target, read)).await
}

/// Runs a login at a member, until the routes drop that member.
async fn bounded<T>(
    shared: &Shared,
    cluster: &Cluster,
    target: &Target,
    login: impl Future<Output = Result<T, Aborted>>,
) -> Result<T, Aborted> {
    let name = &cluster.route.name;
    tokio::select! {
        biased;
        result = in_time(shared, login) => result,
        () = member_search::until_not(shared, cluster.route.cluster, |cluster| cluster.still_serves(target)) => {
            let is_cut_off = shared.cluster(cluster.route.cluster).is_some_and(|now| now.is_cut_off(target));
            let takes_detour = is_cut_off && target.leads.is_some();
            Err(Aborted::Refused(if takes_detour { ending::line_down(name) } else { ending::deposed(name, target) }))
        }
    }
}

/// Runs a login until its deadline, or until the gateway has to stop.
async fn in_time<T>(shared: &Shared, login: impl Future<Output = Result<T, Aborted>>) -> Result<T, Aborted> {
    let mut stopping = shared.stopping.subscribe();
    tokio::select! {
        biased;
        result = tokio::time::timeout(LOGIN_DEADLINE, login) => result.unwrap_or_else(|_| {
            let text = format!("the login did not finish within {} s", LOGIN_DEADLINE.as_secs());
            Err(Aborted::Refused(Fatal::new("08P01", text)))
        }),
        _ = stopping.wait_for(|stopping| *stopping == Stopping::Now) => Err(Aborted::Refused(ending::stopped())),
    }
}
