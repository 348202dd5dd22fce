//! One run of a simulated worker's daemon. It follows a keeper's stream, runs the real agent for its members, reports to the controller,
//! and renews its lease. The intervals and time limits are those of the real daemon.
//!
//! A thousand nodes share one processor. So a node writes a plain heartbeat by itself when the encoder would find nothing else to send,
//! and asks the agent about a steady member only when its cluster has changed.

use super::connection::{Connection, Identity, Keeper};
use super::controller_line::{self, ControllerLine};
use super::host;
use super::report_stream::ReportStream;
use super::world::World;
use anyhow::{Context, ensure};
use http_body_util::BodyExt;
use pgstead_agent::grants::Grants;
use pgstead_agent::lease::leads_under_lease;
use pgstead_agent::renewal::Renewal;
use pgstead_types::record::excerpt::{self, ControllerSeen, FrameKind, FrameReader, OwnChange, Subscription};
use pgstead_types::record::{FORM, Record};
use pgstead_types::report::update::{ReportEncoder, UPDATE_PATH, awaits_positions, calc_gauge_pause};
use pgstead_types::report::{LeaseSeen, MemberReport, NodeReport};
use pgstead_types::resources::NodeUsage;
use pgstead_types::trust::seen::TrustSeen;
use pgstead_types::{ClusterId, MemberId, NodeId, Tick, WallTime};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const HEARTBEAT: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(100);
const SEND_TIMEOUT: Duration = Duration::from_millis(700);
/// A whole report may take this much longer for each node of the deployment.
const WHOLE_TIMEOUT_PER_NODE: Duration = Duration::from_millis(3);
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_millis(2500);
const ON_CONTROLLER_MAX: Duration = Duration::from_secs(30);
const POOL_CHECK_EVERY: Duration = Duration::from_secs(10);
/// The WAL that a writing leader commits between two of its full reports.
const WRITE_BYTES: u64 = 50_000;
const ROUND_TRIP_US: u64 = 200;

pub(super) struct Daemon {
    index: usize,
    identity: Arc<Identity>,
    keepers: Arc<[Keeper]>,
    world: Arc<Mutex<World>>,
    wake: Arc<Notify>,
    line: ControllerLine,
    /// Tells the renewal that the record or the controller has changed.
    renew: Notify,
    session: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Only the own part of the excerpt.
    record: Record,
    /// The node's members, in the record's order.
    held: Vec<Held>,
    node_count: usize,
    controller: ControllerSeen,
    encoder: ReportEncoder,
    sequence: u64,
    lease_end: Option<Tick>,
    granted: Grants,
    renewal: Renewal,
    written_at: Tick,
    written_bytes: u64,
    pool_checked_at: Option<Tick>,
    usage: Option<(Tick, Arc<NodeUsage>)>,
    /// Whether the controller has accepted a request since the last stream began.
    may_stream: bool,
    /// The sequence numbers of the encoder's last message, and of the newest one that the controller has accepted.
    encoded: u64,
    accepted: u64,
    gauges_sent_at: Tick,
    /// Until then nothing in the report is due, unless the node is woken.
    calm_until: Option<Tick>,
}

#[derive(Clone, Copy)]
struct Held {
    cluster: ClusterId,
    member: MemberId,
    needs_lease: bool,
    /// The count of the cluster's changes at which the agent had no action, and no decision waited for the member's positions.
    steady_at: Option<u64>,
}

impl State {
    fn apply_own(&mut self, own: &OwnChange, me: NodeId) {
        self.record.apply_own(own);
        let held = self.record.held_on(me).map(|(cluster, member)| {
            let known = self.held.iter().find(|held| held.member == member.id && held.cluster == cluster.id);
            known.copied().filter(|_| !own.part.clusters.contains_key(&cluster.id)).unwrap_or_else(|| Held {
                cluster: cluster.id,
                member: member.id,
                needs_lease: leads_under_lease(cluster, member.id).is_some(),
                steady_at: None,
            })
        });
        self.held = held.collect();
    }

    fn on_accepted(&mut self, sequence: u64) {
        self.encoder.on_accepted(sequence);
        self.accepted = self.accepted.max(sequence);
    }

    /// Counts a lease that has ended, and takes a granted one.
    fn keep_lease(&mut self, world: &Mutex<World>, now: Tick) {
        let had_lease = self.lease_end.is_some();
        if self.lease_end.take_if(|end| *end <= now).is_some() {
            lock(world).counts.ended_leases += 1;
        }
        let usable = self.granted.usable_at(self.record.revision).end;
        self.lease_end = self.lease_end.max(Some(usable).filter(|end| *end > now));
        if had_lease != self.lease_end.is_some() {
            self.calm_until = None;
        }
    }
}

/// The connection to the controller.
#[derive(Clone)]
struct Link {
    connection: Connection,
    stream: Option<ReportStream>,
}

struct Message {
    json: Vec<u8>,
    sequence: u64,
    term: u64,
    limit: Duration,
    is_encoded: bool,
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().expect("no simulated node panics while it holds a lock")
}

impl Daemon {
    pub fn new(index: usize, identity: Arc<Identity>, keepers: Arc<[Keeper]>, world: Arc<Mutex<World>>) -> Arc<Self> {
        let (wake, session) = (lock(&world).wakers[index].clone(), uuid::Uuid::now_v7().as_u64_pair().1);
        let (line, renew) = (ControllerLine::new(identity.clone()), Notify::new());
        Arc::new(Self { index, identity, keepers, world, wake, line, renew, session, state: Mutex::default() })
    }

    /// Dropping the future closes the node's connections.
    pub async fn run(self: Arc<Self>) -> ! {
        let mut renewing = JoinSet::new();
        renewing.spawn_on(self.clone().keep_renewing(), controller_line::thread());
        tokio::select! {
            never = self.keep_subscribed() => never,
            never = self.keep_reporting() => never,
        }
    }

    async fn keep_renewing(self: Arc<Self>) -> ! {
        let mut requests = JoinSet::new();
        loop {
            while requests.try_join_next().is_some() {}
            let check_every = {
                let (state, sent) = (&mut *lock(&self.state), Tick::now());
                state.keep_lease(&self.world, sent);
                if let Some(to) = self.keepers.iter().find(|keeper| Some(keeper.node) == state.controller.node)
                    && state.renewal.try_ask(&state.record, (self.identity.node, to.node), sent, |_| false)
                {
                    requests.spawn(self.clone().ask_for_lease(to.clone(), sent));
                }
                Renewal::calc_check_every(&state.record)
            };
            let _ = timeout(check_every, self.renew.notified()).await;
        }
    }

    async fn ask_for_lease(self: Arc<Self>, to: Keeper, sent: Tick) {
        let grant = self.line.ask_for_lease(&to).await;
        let mut state = lock(&self.state);
        let Some(grant) = grant else { return state.renewal.on_not_granted(sent) };
        state.granted.add(grant, sent, Tick::now());
        state.keep_lease(&self.world, Tick::now());
        *lock(&self.world).grants.entry(self.index).or_default() += 1;
    }

    async fn keep_subscribed(&self) -> ! {
        loop {
            let controller = lock(&self.state).controller.node;
            let mut keepers = self.keepers.to_vec();
            let is_controller = |keeper: &Keeper| Some(keeper.node) == controller;
            keepers.sort_by_key(is_controller);
            let others = keepers.iter().filter(|keeper| !is_controller(keeper)).count();
            // Neighbouring nodes are in different zones, so the division by three spreads each zone over the keepers.
            keepers[..others].rotate_left(self.index / 3 % others);
            for keeper in &keepers {
                if self.follow(keeper).await.is_ok() {
                    break;
                }
            }
            sleep(RETRY).await;
        }
    }

    /// Returns `Ok` when the node should leave the controller for another keeper.
    async fn follow(&self, keeper: &Keeper) -> anyhow::Result<()> {
        let asked = {
            let record = &lock(&self.state).record;
            let held = (record.revision > 0).then(|| record.clusters.keys().copied().collect());
            Subscription { held, ..Subscription::after(record, None) }
        };
        let subscribe =
            async { self.identity.connect(keeper).await?.post(excerpt::PATH, serde_json::to_vec(&asked)?).await };
        let response = timeout(FIRST_BYTES_TIMEOUT, subscribe).await??;
        ensure!(response.status().is_success(), "the keeper declines");
        lock(&self.world).streams_from.insert(self.index, keeper.node);
        let (mut body, mut frames, mut own) = (response.into_body(), FrameReader::default(), None);
        let (mut limit, mut off_controller_at) = (FIRST_BYTES_TIMEOUT, Tick::now());
        loop {
            let chunk = timeout(limit, body.frame()).await?.context("the stream has ended")??;
            let (Ok(chunk), arrived_at) = (chunk.into_data(), WallTime::now()) else { continue };
            limit = SILENCE_MAX;
            lock(&self.world).counts.stream_bytes += chunk.len() as u64;
            frames.push(&chunk);
            while let Some((kind, payload)) = frames.next_frame()? {
                match kind {
                    FrameKind::Common => {
                        if let Some(arrivals) = &mut lock(&self.world).arrivals {
                            arrivals.note(self.index, payload, arrived_at)?;
                        }
                    }
                    FrameKind::Own => own = Some(serde_json::from_slice(payload)?),
                    FrameKind::Mark => self.apply(own.take(), payload)?,
                }
            }
            if lock(&self.state).controller.node != Some(keeper.node) {
                off_controller_at = Tick::now();
            } else if Tick::now().since(off_controller_at) >= ON_CONTROLLER_MAX {
                return Ok(());
            }
        }
    }

    fn apply(&self, own: Option<OwnChange>, mark: &[u8]) -> anyhow::Result<()> {
        let (mut state, mut world) = (lock(&self.state), lock(&self.world));
        let mark = world.parse_mark(mark)?;
        if mark.revision > world.counts.revision {
            (world.counts.revision, world.changed_at) = (mark.revision, Tick::now());
        }
        (state.record.revision, state.record.next_event, state.node_count) =
            (mark.revision, mark.next_event, mark.nodes);
        if (state.controller.node, state.controller.term) != (mark.controller.node, mark.controller.term) {
            state.encoder.restart();
            state.calm_until = None;
            self.wake.notify_one();
            self.renew.notify_one();
        }
        if mark.controller.node.is_some() && mark.controller.term > world.controller.term {
            world.controller = mark.controller.clone();
        }
        if state.controller != mark.controller {
            state.controller = mark.controller.clone();
        }
        let Some(own) = own else { return Ok(()) };
        state.apply_own(&own, self.identity.node);
        self.renew.notify_one();
        for event in own.part.events.iter().filter(|event| event.kind == "leader_confirmed") {
            let cluster = event.cluster.and_then(|id| state.record.clusters.get(&id));
            let Some((id, leader)) = cluster.and_then(|held| Some((held.id, held.leadership.leader()?))) else {
                continue;
            };
            if world.confirmations.get(&id).is_none_or(|(at, _)| *at < event.at) {
                world.confirmations.insert(id, (event.at, leader));
                world.counts.confirmations += 1;
            }
        }
        self.wake.notify_one();
        Ok(())
    }

    async fn keep_reporting(self: &Arc<Self>) -> ! {
        let (mut link, mut tasks) = (None, JoinSet::new());
        loop {
            while tasks.try_join_next().is_some() {}
            let begun = Tick::now();
            let wait = match self.report(&mut link, &mut tasks).await {
                Ok(()) => (begun + HEARTBEAT).since(Tick::now()),
                Err(_) => RETRY,
            };
            if timeout(wait, self.wake.notified()).await.is_ok() {
                lock(&self.state).calm_until = None;
            }
        }
    }

    async fn report(self: &Arc<Self>, held: &mut Option<Link>, tasks: &mut JoinSet<()>) -> anyhow::Result<()> {
        ensure!(!lock(&self.world).holds.reports, "the reports are held");
        let heartbeat = self.try_heartbeat();
        let controller = lock(&self.state).controller.node;
        let is_linked = held.as_ref().zip(controller).is_some_and(|(link, to)| link.connection.is_open_to(to));
        // The agents also work while no report can be sent.
        if heartbeat.is_none() && !is_linked {
            self.run_agents(None);
        }
        let to =
            self.keepers.iter().find(|keeper| Some(keeper.node) == controller).context("no controller is known")?;
        let mut link = match held.take().filter(|link| link.connection.is_open_to(to.node)) {
            Some(link) => link,
            None => {
                lock(&self.state).may_stream = false;
                Link { connection: self.line.connection(to).await?, stream: None }
            }
        };
        link.stream.take_if(|stream| stream.has_ended());
        if std::mem::take(&mut lock(&self.state).may_stream) && link.stream.is_none() {
            let (stream, reader) = ReportStream::open(link.connection.clone());
            link.stream = Some(stream);
            tasks.spawn(reader);
        }
        let (link, message) =
            (held.insert(link).clone(), heartbeat.map_or_else(|| self.encode(self.observe_members()), Ok)?);
        self.deliver(link, message).await
    }

    async fn deliver(&self, link: Link, message: Message) -> anyhow::Result<()> {
        lock(&self.world).counts.report_bytes += message.json.len() as u64;
        match link.stream {
            Some(stream) => {
                let Some(answered) = stream.send(&message.json, message.sequence)? else { return Ok(()) };
                // The next reports arrive behind this one, so they build on it even if its answer is late.
                let answer = timeout(message.limit, answered).await;
                if answer.is_err() && message.is_encoded {
                    lock(&self.state).on_accepted(message.sequence);
                }
                answer??;
            }
            None => timeout(message.limit, self.post(link.connection, &message)).await??,
        }
        if message.is_encoded {
            lock(&self.state).on_accepted(message.sequence);
        }
        lock(&self.world).heard_in.insert(self.index, (message.term, Tick::now()));
        Ok(())
    }

    async fn post(&self, mut connection: Connection, message: &Message) -> anyhow::Result<()> {
        let (head, body) = connection.post(UPDATE_PATH, message.json.clone()).await?.into_parts();
        body.collect().await?;
        let mut state = lock(&self.state);
        if head.status == hyper::StatusCode::CONFLICT {
            state.encoder.on_refused(message.sequence);
            state.calm_until = None;
        }
        ensure!(head.status.is_success(), "the controller answers {}", head.status);
        state.may_stream = true;
        Ok(())
    }

    /// The message of the encoder for a report in which only paced gauges have changed.
    fn try_heartbeat(&self) -> Option<Message> {
        let (mut state, now) = (lock(&self.state), Tick::now());
        state.calm_until.filter(|until| now < *until && state.accepted == state.encoded)?;
        state.sequence += 1;
        let (session, sequence, base, revision) = (self.session, state.sequence, state.accepted, state.record.revision);
        let clock = WallTime::now().0;
        Some(Message {
            json: format!(r#"{{"head":[{session},{sequence},{base},{revision},{clock},{ROUND_TRIP_US}]}}"#)
                .into_bytes(),
            sequence,
            term: state.controller.term,
            limit: SEND_TIMEOUT,
            is_encoded: false,
        })
    }

    fn observe_members(&self) -> Vec<MemberReport> {
        let mut reports = Vec::with_capacity(lock(&self.state).held.len());
        self.run_agents(Some(&mut reports));
        reports
    }

    /// Brings each member in line with the record, and adds the members' reports to `reports`.
    fn run_agents(&self, mut reports: Option<&mut Vec<MemberReport>>) {
        let (mut state, mut world, now) = (lock(&self.state), lock(&self.world), Tick::now());
        let (state, holds) = (&mut *state, world.holds);
        let writes = world.is_writing && now.since(state.written_at) >= HEARTBEAT / 2;
        if writes {
            (state.written_at, state.written_bytes) = (now, state.written_bytes + WRITE_BYTES);
        }
        for held in &mut state.held {
            let members = world.clusters.entry(held.cluster).or_default();
            let mut changed = Ok(Vec::new());
            if held.steady_at != Some(members.changes())
                && let Some(cluster) = state.record.clusters.get(&held.cluster)
            {
                changed = members.run_agent(self.index, cluster, held.member, holds);
                let is_steady = members.report(held.member).is_some_and(|seen| !awaits_positions(Some(cluster), seen));
                held.steady_at = is_steady.then_some(members.changes());
            }
            if writes {
                members.write(held.member, WRITE_BYTES);
            }
            if let (Some(reports), Some(seen)) = (&mut reports, members.report(held.member)) {
                let lease_end = state.lease_end.filter(|_| held.needs_lease);
                let lease = lease_end.map(|end| LeaseSeen { remaining_ms: end.since(now).as_millis() as u64 });
                let (session, trust_serial) = (self.session, u64::from(u32::MAX));
                reports.push(MemberReport { lease, session, trust_serial, ..seen.clone() });
            }
            match changed {
                Ok(nodes) => world.wake(&Vec::from_iter(nodes.into_iter().filter(|node| *node != self.index))),
                Err(why) => _ = world.failure.get_or_insert(why.to_string()),
            }
        }
        if !state.held.iter().any(|held| held.needs_lease) {
            (state.lease_end, state.granted) = (None, Grants::default());
        }
    }

    fn encode(&self, members: Vec<MemberReport>) -> anyhow::Result<Message> {
        let (mut state, now) = (lock(&self.state), Tick::now());
        let state = &mut *state;
        let is_due = |last: Option<Tick>, every: Duration| last.is_none_or(|at| now.since(at) >= every);
        let every_ms = NodeUsage::calc_every_ms(state.node_count, 0);
        if is_due(state.usage.as_ref().map(|(at, _)| *at), Duration::from_millis(every_ms.into())) {
            state.usage = Some((now, host::usage(members.iter().map(|seen| seen.member), every_ms)));
        }
        let is_pool_due = is_due(state.pool_checked_at, POOL_CHECK_EVERY);
        if is_pool_due {
            state.pool_checked_at = Some(now);
        }
        let awaits =
            |seen: &MemberReport| state.held.iter().any(|held| held.member == seen.member && held.steady_at.is_none());
        let is_awaited = members.iter().any(awaits);
        state.sequence += 1;
        let (pause, serial) = (calc_gauge_pause(members.len()), u64::from(u32::MAX));
        let report = NodeReport {
            node: self.identity.node,
            session: self.session,
            sequence: state.sequence,
            revision: state.record.revision,
            storage: is_pool_due.then(|| host::storage(((members.len() as u64) << 30) + state.written_bytes)),
            members,
            findings: Vec::new(),
            round_trip_us: Some(ROUND_TRIP_US),
            usage: state.usage.as_ref().map(|(_, usage)| usage.clone()),
            version: Some(env!("CARGO_PKG_VERSION").into()),
            started_at: None,
            software: (state.sequence == 1).then(host::software),
            record_form: FORM,
            backups: Default::default(),
            trust: TrustSeen {
                serial,
                gateway_serial: serial,
                clock: Some(WallTime::now()),
                gateway_form: Some(FORM),
                ..TrustSeen::default()
            },
            dns: None,
            parking: Default::default(),
            addresses: Default::default(),
            hooks: Default::default(),
        };
        let update = state.encoder.encode(report, now, pause, awaits);
        if update.is_whole() || is_due(Some(state.gauges_sent_at), pause) {
            state.gauges_sent_at = now;
        }
        let usage_due = state.usage.as_ref().map(|(at, _)| *at + Duration::from_millis(every_ms.into()));
        let due =
            [Some(state.gauges_sent_at + pause), usage_due, state.pool_checked_at.map(|at| at + POOL_CHECK_EVERY)];
        (state.encoded, state.calm_until) = (state.sequence, due.into_iter().flatten().min().filter(|_| !is_awaited));
        let nodes = if update.is_whole() { u32::try_from(state.node_count)? } else { 0 };
        Ok(Message {
            json: serde_json::to_vec(&update)?,
            sequence: state.sequence,
            term: state.controller.term,
            limit: SEND_TIMEOUT + WHOLE_TIMEOUT_PER_NODE * nodes,
            is_encoded: true,
        })
    }
}
