//! The client's side of a session after its login. Both drivers use it: for signals, for holding a request, and for the end.

use super::decision::Keeping;
use super::ending::{Cause, Ending};
use crate::backend::Backend;
use crate::checks::shared_snapshots::Reader;
use crate::connections::client;
use crate::connections::client_stream::ClientStream;
use crate::connections::signals::Raised;
use crate::login::choices::Choices;
use crate::login::credential::Credential;
use crate::login::oids::Oids;
use crate::login::visitor::{Cleared, Visitor};
use crate::pool::{RateLimit, Turn};
use crate::protocol::wire::Fatal;
use crate::registry::{Entry, Standing};
use crate::relay::{self, Relay, Signal, Signals, Waited};
use crate::replicas::Need;
use crate::routing_table::{Access, Cluster};
use crate::shared::{Shared, Stopping};
use crate::tls::server::ServerTls;
use pgstead_types::routes::session_list::{Activity, Obstacle, SessionCounters, SessionSeen, WaitReason};
use pgstead_types::spec::gateway::SessionPolicy;
use pgstead_types::{ClusterId, Tick};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// The facts of a login, which never change. A future that needs them holds its own `Arc`, so it does not borrow the session.
pub struct Login {
    pub shared: Arc<Shared>,
    pub cluster: ClusterId,
    /// The address that the client has connected to, and its kind.
    pub address: String,
    pub access: Access,
    pub from: SocketAddr,
    pub visitor: Visitor,
    pub cleared: Cleared,
    pub credential: Option<Credential>,
    /// Set for a pooled session. All its backends have this role and this database.
    pub oids: Option<Oids>,
}

impl Login {
    pub fn database(&self) -> (ClusterId, &str) {
        (self.cluster, &self.visitor.startup.database)
    }

    pub fn reader(&self) -> Option<Reader> {
        reader(self.cluster, self.access, &self.visitor)
    }
}

/// Set where several members serve: connections that share a snapshot have to find the same one.
pub fn reader(cluster: ClusterId, access: Access, visitor: &Visitor) -> Option<Reader> {
    (access == Access::ReadOnly).then(|| Reader {
        cluster,
        host: visitor.address,
        database: visitor.startup.database.clone(),
    })
}

pub struct Session {
    pub login: Arc<Login>,
    pub stream: ClientStream,
    pub relay: Relay,
    pub signals: Arc<Signals>,
    pub entry: Entry,
    /// The routes as of the last [`Self::take_signals`].
    pub cluster: Arc<Cluster>,
    /// They follow the spec, except for `pool`.
    pub choices: Choices,
    pub is_stopping: bool,
    /// A list waits for [`Self::answer_list`].
    pub is_listed: bool,
    pub moves: u32,
    /// Why a pooled session keeps its backend, for lists.
    pub pinned: Vec<Obstacle>,
    rate_limit: Option<Arc<RateLimit>>,
    held: Option<HeldRequest>,
    /// The CAs that accepted the client's certificate last.
    checked: Weak<ServerTls>,
}

/// What is known of the request that waits at a safe point.
#[derive(Default)]
pub struct HeldRequest {
    /// The relay's count of messages before this request. It tells this request from the next one.
    forwarded: u64,
    turn: Option<Tick>,
    counted: Option<WaitReason>,
    pub need: Option<Need>,
    /// The session's member has not met `need` in time.
    pub found_stale: bool,
}

/// Why [`Session::hold_while`] asks whether to go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Woken {
    /// These signals have been taken.
    Signal(Raised),
    Request,
    /// The held request was cancelled, and the client has its error.
    Cancelled,
}

impl Woken {
    pub fn has(self, signal: Signal) -> bool {
        matches!(self, Self::Signal(raised) if raised.has(signal))
    }
}

/// The rate limit's answer for the held request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    Now,
    /// Hold the request, and ask again at this time. It keeps its turn.
    At(Tick),
    /// The request has failed. The session goes on.
    Refused,
}

impl Session {
    /// The session reads its routes and the order to stop again at its first [`Self::take_signals`], so it misses no change.
    pub fn new(
        login: Login,
        (stream, mut relay, signals): (ClientStream, Relay, Arc<Signals>),
        id: u32,
        cluster: Arc<Cluster>,
        choices: Choices,
    ) -> Self {
        let startup = &login.visitor.startup;
        let seen = SessionSeen {
            id,
            client: login.from,
            role: startup.user.clone(),
            database: startup.database.clone(),
            application: startup.application_name.clone(),
            read_only_port: login.access == Access::ReadOnly,
            pool: choices.pool,
            activity: Activity::Waiting,
            age_ms: 0,
            transaction_age_ms: None,
            backend: None,
            pinned: Vec::new(),
            cannot_move: vec![Obstacle::UnknownState],
            moves: 0,
        };
        let entry = login.shared.registry.enter(login.cluster, signals.clone(), seen);
        relay.set_client_pid(id);
        signals.raise(Signal::Routes);
        signals.raise(Signal::Stop);
        Self {
            login: Arc::new(login),
            stream,
            relay,
            signals,
            entry,
            cluster,
            choices,
            is_stopping: false,
            is_listed: false,
            moves: 0,
            pinned: Vec::new(),
            rate_limit: None,
            held: None,
            checked: Weak::new(),
        }
    }

    /// Takes the raised signals, and does what they mean for every session. It takes no lock if none is raised.
    pub fn take_signals(&mut self) -> Result<Raised, Ending> {
        let raised = self.signals.take();
        self.is_listed |= raised.has(Signal::List);
        if raised.has(Signal::End) {
            return Err(Ending::ByOperator);
        }
        if raised.has(Signal::Routes) {
            self.read_routes()?;
        }
        if raised.has(Signal::Stop) {
            match *self.login.shared.stopping.borrow() {
                Stopping::No => {}
                Stopping::WhenIdle => self.is_stopping = true,
                Stopping::Now => return Err(Ending::Stopped),
            }
        }
        if self.is_stopping && (self.relay.is_safe() || self.relay.is_idle()) {
            Err(Ending::Stopped)
        } else {
            Ok(raised)
        }
    }

    fn read_routes(&mut self) -> Result<(), Ending> {
        let Login { shared, visitor, cleared, access, .. } = &*self.login;
        let cause = if *access == Access::ReadWrite { Cause::LeaderChanged } else { Cause::StandbyLeft };
        self.cluster = shared.cluster(self.login.cluster).ok_or_else(|| cause.ends(None))?;
        if self.cluster.needs_detour(*access) {
            return Err(Cause::LineDown.ends(None));
        }
        visitor.judge_again(*cleared, &self.cluster, &mut self.checked).map_err(Ending::RulesChanged)?;
        let choices = visitor.choose(&self.cluster, *access).map_err(|why| Ending::RulesChanged(why.message))?;
        self.choices = Choices { pool: self.choices.pool, ..choices };
        self.rate_limit = shared.rate_limits.of_role(&self.cluster, &visitor.startup.user);
        Ok(())
    }

    pub fn keeping(&self) -> Keeping {
        if self.cluster.route.sessions.continuity.is_none() {
            Keeping::Off
        } else if self.login.visitor.startup.is_replication {
            Keeping::Barred(Obstacle::Replication)
        } else if self.choices.sessions == SessionPolicy::Cut {
            Keeping::Barred(Obstacle::CutByChoice)
        } else if self.login.credential.is_none() {
            Keeping::Barred(Obstacle::NoLoginKey)
        } else {
            Keeping::On
        }
    }

    /// Runs `work` at a safe point, and meanwhile holds the client's request, answers cancels and takes signals.
    /// Returns `None` as soon as `goes_on` says no.
    pub async fn hold_while<T>(
        &mut self,
        work: impl Future<Output = T>,
        mut goes_on: impl FnMut(&mut Self, Woken) -> bool,
    ) -> Result<Option<T>, Ending> {
        let mut work = pin!(work);
        let mut has_request = self.relay.has_request();
        loop {
            let Self { relay, stream, .. } = &mut *self;
            let client =
                async { if has_request { relay.hold(stream).await } else { relay.wait_for_request(stream).await } };
            let waited = tokio::select! {
                biased;
                waited = client => waited,
                done = &mut work => return Ok(Some(done)),
            };
            let woken = self.on_waited(waited)?;
            has_request = woken == Woken::Request || (has_request && woken != Woken::Cancelled);
            if !goes_on(self, woken) {
                return Ok(None);
            }
        }
    }

    /// Handles the result of the relay's `hold` or `wait_for_request`.
    pub fn on_waited(&mut self, waited: Waited) -> Result<Woken, Ending> {
        match waited {
            Waited::Signal => self.take_signals().map(Woken::Signal),
            Waited::Request => Ok(Woken::Request),
            Waited::Cancelled => {
                self.held = None;
                Ok(Woken::Cancelled)
            }
            Waited::ClientLeft => Err(Ending::ClientLeft),
            Waited::Protocol(why) => Err(Ending::protocol(why)),
        }
    }

    /// The notes on the held request. They are empty for each new request.
    pub fn held(&mut self) -> &mut HeldRequest {
        let forwarded = self.relay.messages_forwarded();
        self.held.take_if(|held| held.forwarded != forwarded);
        self.held.get_or_insert_with(|| HeldRequest { forwarded, ..HeldRequest::default() })
    }

    /// Call it before a run of the relay. A cancel may replace the held request there, and the next request needs newer data.
    pub fn forget_need(&mut self) {
        if let Some(held) = &mut self.held {
            (held.need, held.found_stale) = (None, false);
        }
    }

    pub fn has_rate_limit(&self) -> bool {
        self.rate_limit.is_some()
    }

    /// Asks the role's rate limit about the held request. A request takes only one turn, however often this is called.
    pub fn try_start(&mut self, now: Tick) -> Start {
        let known = self.held().turn;
        let Some(limit) = &self.rate_limit else { return Start::Now };
        let turn = match known {
            Some(turn) => turn,
            None => match limit.take_turn(now, self.cluster.route.sessions.spec.pool_wait.0) {
                Turn::Now => now,
                Turn::After(wait) => now + wait,
                Turn::Refused => {
                    let text = limit.refusal(&self.login.visitor.startup.user);
                    self.refuse_request("53300", &text);
                    return Start::Refused;
                }
            },
        };
        self.held().turn = Some(turn);
        if turn <= now {
            return Start::Now;
        }
        self.note_wait(WaitReason::RateLimit);
        Start::At(turn)
    }

    /// Fails the held request without sending it.
    pub fn refuse_request(&mut self, code: &'static str, text: &str) {
        self.held = None;
        self.relay.refuse_request(&relay::error(code, text));
    }

    /// Counts a wait of the held request, once.
    pub fn note_wait(&mut self, reason: WaitReason) {
        if self.relay.has_request() && self.held().counted.replace(reason) != Some(reason) {
            self.count(|counters| *counters.waits.entry(reason).or_default() += 1);
        }
    }

    pub fn note_move(&mut self) {
        self.moves = self.moves.saturating_add(1);
        self.count(|counters| counters.moves += 1);
    }

    pub fn count(&self, change: impl FnOnce(&mut SessionCounters)) {
        self.login.shared.registry.count(self.login.cluster, change);
    }

    /// How long the present transaction has been open. `None` at a safe point.
    pub fn transaction_age(&self, now: Tick) -> Option<Duration> {
        self.relay.transaction_began().filter(|_| !self.relay.is_safe()).map(|began| now.since(began))
    }

    /// Answers the lists that wait, if any. `obstacles` are those that the driver knows of.
    pub fn answer_list(&mut self, backend: Option<&Backend>, obstacles: &[Obstacle]) {
        if !std::mem::take(&mut self.is_listed) {
            return;
        }
        let activity = match (self.relay.is_safe(), self.relay.has_request()) {
            (false, _) => Activity::InTransaction,
            (true, true) => Activity::Waiting,
            (true, false) => Activity::Idle,
        };
        let mut cannot_move = obstacles.to_vec();
        match self.keeping() {
            Keeping::Off => cannot_move.push(Obstacle::UnknownState),
            Keeping::Barred(obstacle) => cannot_move.push(obstacle),
            Keeping::On => {
                cannot_move.extend((activity == Activity::InTransaction).then_some(Obstacle::OpenTransaction))
            }
        }
        cannot_move.sort_unstable();
        cannot_move.dedup();
        let age = self.transaction_age(Tick::now());
        self.entry.answer(|seen| {
            (seen.activity, seen.cannot_move, seen.moves) = (activity, cannot_move, self.moves);
            seen.transaction_age_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
            seen.backend = backend.map(|backend| (backend.target.member.endpoint.member, backend.key.pid));
            seen.pinned.clone_from(&self.pinned);
        });
    }

    /// Tells the client why the session ends, and closes both connections.
    pub async fn finish(&mut self, ending: Ending, backend: Option<Box<Backend>>) {
        self.entry.report(Standing::default());
        self.log_end(&ending);
        let (is_safe, is_idle) = (self.relay.is_safe(), self.relay.is_idle());
        let flushes = match &ending {
            Ending::ClientLeft => false,
            // The rest of an answer from a deposed leader must not reach the client.
            Ending::Unmoved(unmoved) => is_safe || matches!(unmoved.cause, Cause::LeaderLost | Cause::StandbyLost),
            Ending::RulesChanged(_) | Ending::ByOperator => is_safe,
            Ending::MemberLeft(_) | Ending::Stopped | Ending::Withheld(_) | Ending::Told(_) => true,
        };
        let must_stop = !is_idle && matches!(ending, Ending::RulesChanged(_) | Ending::ByOperator);
        // pg_dump ends within its transaction. Without its Terminate, Postgres would log a lost client.
        let terminates = is_safe || (matches!(ending, Ending::ClientLeft) && self.relay.is_at_terminate());
        let Self { relay, stream, cluster, .. } = self;
        let is_cut_off = backend.as_ref().is_some_and(|backend| cluster.is_cut_off(&backend.target));
        let farewell = async {
            if flushes {
                relay.write_passed(stream).await;
            }
            let last_words = match &ending {
                Ending::MemberLeft(last_words) => last_words.clone(),
                // At a safe point, the client gets the answer to every request that was sent.
                Ending::Unmoved(unmoved) if is_safe => {
                    Some(Fatal { hint: None, ..unmoved.error(&cluster.route.name) }.encode())
                }
                _ => ending.error(&cluster.route.name).map(|error| error.encode()),
            };
            // Never into the middle of a message.
            if let Some(last_words) = last_words.filter(|_| relay.is_between_messages()) {
                let _ = tokio::time::timeout(relay::CLOSE_DEADLINE, stream.write_all(&last_words)).await;
            }
            client::close(stream).await;
        };
        let release = async {
            match backend {
                // After an ordinary close, the kernel would deliver a waiting COMMIT when the line heals, long after the client's error.
                Some(backend) if is_cut_off => backend.stream.reset(),
                // The relay has ended, so the client cannot see a success that follows a cancelled wait for standbys.
                Some(backend) if must_stop => relay::stop_backend(*backend).await,
                Some(backend) if terminates => backend.close().await,
                // A Terminate could become the rest of a half-sent message.
                Some(mut backend) => drop(tokio::time::timeout(relay::CLOSE_DEADLINE, backend.stream.shutdown()).await),
                None => {}
            }
        };
        tokio::join!(farewell, release);
    }

    fn log_end(&self, ending: &Ending) {
        let (cluster, from) = (&self.cluster.route.name, self.login.from);
        match ending {
            Ending::ClientLeft | Ending::MemberLeft(_) | Ending::Stopped => {}
            Ending::Unmoved(unmoved) => {
                tracing::info!(%cluster, %from, cause = ?unmoved.cause, obstacle = ?unmoved.obstacle, "cut a session");
                if let Some(obstacle) = unmoved.obstacle {
                    self.count(|counters| *counters.ends.entry(obstacle).or_default() += 1);
                }
            }
            Ending::RulesChanged(refusal) => tracing::info!(%cluster, %from, refusal, "cut a session"),
            Ending::ByOperator => tracing::info!(%cluster, %from, "an administrator ended a session"),
            Ending::Withheld(why) => {
                tracing::warn!(%cluster, ?why, "withheld a success response: the wait for acknowledgement was cancelled");
            }
            Ending::Told(why) => tracing::warn!(%cluster, why = ?why.to_string(), "ended a session"),
        }
    }
}
