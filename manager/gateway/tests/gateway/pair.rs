//! A primary and a streaming standby behind a gateway that keeps sessions. The test plays the controller, phase by phase.
//!
//! The roles are those of [`OwnLeaves`]. `app` logs in by SCRAM, and may create objects in the schema `public`.

use crate::own_leaves::{Authority, Connected, OwnLeaves};
use crate::postgres::{PASSWORD, Postgres};
use crate::raw::Raw;
use crate::world::{World, eventually, soon};
use pgstead_gateway::GatewayOptions;
use pgstead_types::Epoch;
use pgstead_types::position::Timeline;
use pgstead_types::routes::ClusterRoute;
use pgstead_types::routes::sessions::{Continuity, LeaderPhase, ParkReport, PlannedChange};
use rustix::process::Signal;
use std::time::Duration;
use tokio_postgres::SimpleQueryMessage;

/// Small servers start and stop sooner. Autovacuum would take transaction ids at random moments.
const SETTINGS: [&str; 3] = ["shared_buffers=16MB", "autovacuum=off", "wal_keep_size=128MB"];

/// Less than the gateway's longest hold, so that the sessions are still held when the next phase begins.
const PARKING_PATIENCE: Duration = Duration::from_millis(1500);

pub struct Pair {
    pub world: World,
    /// A switchover or failover swaps the two servers.
    pub leader: Postgres,
    pub standby: Postgres,
    pub ca: Authority,
    /// The root of the node whose signer the gateway has.
    pub root_pem: String,
    step: u64,
}

impl Pair {
    pub async fn start() -> Self {
        Self::start_with(&[], |_| {}).await
    }

    /// With more settings for both servers, each `name=value`.
    pub async fn start_with(settings: &[&str], adjust: impl FnOnce(&mut GatewayOptions)) -> Self {
        let OwnLeaves { mut world, postgres: leader, ca, root_pem, .. } =
            OwnLeaves::start_with(&[&SETTINGS[..], settings].concat(), adjust).await;
        leader.sql("grant all on schema public to app").await;
        let standby = leader.start_copy().await;
        world
            .push(|route| {
                route.replicas = vec![standby.endpoint()];
                route.sessions.continuity = Some(Continuity { acknowledged_since: Epoch(1), complete_since: Epoch(1) });
                route.sessions.timeline = Some(Timeline(1));
            })
            .await;
        Self { world, leader, standby, ca, root_pem, step: 0 }
    }

    /// A tokio-postgres client of the read-write port, as `app`.
    pub async fn connect(&self) -> Connected {
        self.try_connect(&self.world.read_write(), "app", "").await.unwrap()
    }

    /// `options` is the start-up parameter, such as `-c pgstead.pool=transaction`.
    pub async fn try_connect(
        &self,
        address: &str,
        user: &str,
        options: &str,
    ) -> Result<Connected, tokio_postgres::Error> {
        let (host, port) = address.rsplit_once(':').unwrap();
        let mut config = tokio_postgres::Config::new();
        config.host(host).port(port.parse().unwrap()).user(user).dbname("postgres").password(PASSWORD);
        config.ssl_mode(tokio_postgres::config::SslMode::Require);
        if !options.is_empty() {
            config.options(options);
        }
        let (client, connection) = config.connect(self.world.tls()).await?;
        Ok((client, tokio::spawn(connection)))
    }

    /// A raw client of the read-write port, as `app`.
    pub async fn raw(&self) -> Raw {
        self.raw_at(&self.world.read_write(), "").await
    }

    pub async fn raw_at(&self, address: &str, options: &str) -> Raw {
        Raw::log_in(&self.world, address, &[("user", "app"), ("database", "postgres"), ("options", options)]).await
    }

    /// Waits until the standby has replayed all that the leader has flushed.
    pub async fn catch_up(&self) {
        let lsn = self.leader.sql("select pg_current_wal_flush_lsn()").await;
        let has_replayed = format!("select pg_last_wal_replay_lsn() >= '{lsn}'");
        eventually("the standby has caught up", async || self.standby.sql(&has_replayed).await == "t").await;
    }

    /// Publishes the next step of a planned change. The standby is leaving while the routes list it.
    pub async fn set_phase(&mut self, leader: Option<LeaderPhase>, change: impl FnOnce(&mut ClusterRoute)) {
        self.step += 1;
        let step = self.step;
        self.world
            .push(|route| {
                change(route);
                let leaving = route.replicas.iter().map(|replica| replica.member).collect();
                route.sessions.change = Some(PlannedChange { step, leader, leaving });
            })
            .await;
    }

    /// Waits for a report of the present step that meets the condition.
    pub async fn until_report(&self, what: &str, holds: impl Fn(&ParkReport) -> bool) -> ParkReport {
        let mut report = ParkReport::default();
        eventually(what, async || {
            let heard = self.world.daemon.as_ref().unwrap().heard.lock().unwrap();
            let last = heard.iter().rev().find_map(|line| line.get("parking"));
            let of_cluster = last.and_then(|reports| reports.as_object()?.values().next().cloned());
            report = of_cluster.map(|found| serde_json::from_value(found).unwrap()).unwrap_or_default();
            report.step == self.step && holds(&report)
        })
        .await;
        report
    }

    /// Announces the change, and waits until no transaction is long and the movable sessions have left the standby.
    pub async fn announce(&mut self) {
        self.set_phase(Some(LeaderPhase::Announced), |_| {}).await;
        self.until_report("the gateway is ready to park", |report| report.long_transactions + report.on_leaving == 0)
            .await;
    }

    /// Returns when all sessions are parked. The gateway holds them for 2 s at most, and their probes can take longer on a loaded machine.
    /// Like the controller, this then goes back to the announcement.
    pub async fn park(&mut self) -> ParkReport {
        let attempts = async {
            loop {
                self.set_phase(Some(LeaderPhase::Parking), |_| {}).await;
                match self.try_await_parked().await {
                    Some(report) => return report,
                    None => self.announce().await,
                }
            }
        };
        soon("all sessions are parked", attempts).await
    }

    async fn try_await_parked(&self) -> Option<ParkReport> {
        let parked = self.until_report("all sessions are parked", |report| report.unparked == 0);
        tokio::time::timeout(PARKING_PATIENCE, parked).await.ok()
    }

    /// Takes the leader out of the routes. If there are listeners, it waits until the gateway has closed its idle backends.
    pub async fn drain(&mut self, parked: ParkReport) {
        self.set_phase(Some(LeaderPhase::Draining), |route| route.leader = None).await;
        let open = "select count(*) from pg_stat_activity join pg_stat_ssl using (pid) \
                    where client_dn is not null and state = 'idle' and usename <> 'pgstead_gateway'";
        if parked.listeners > 0 {
            eventually("the gateway has left the old leader", async || self.leader.sql(open).await == "0").await;
        }
    }

    /// Publishes `self.leader` in a new epoch, first for listeners if there are any, and ends the change.
    pub async fn publish(&mut self, parked: ParkReport) {
        let leader = self.leader.endpoint();
        let newest_segment = self.leader.sql("select pg_walfile_name(pg_current_wal_lsn())").await;
        let timeline = Timeline(u32::from_str_radix(&newest_segment[..8], 16).unwrap());
        let epoch = self.world.routes.clusters[0].epoch.next();
        let lead = |route: &mut ClusterRoute| {
            route.replicas.retain(|replica| *replica != leader);
            (route.epoch, route.leader, route.sessions.timeline) = (epoch, Some(leader.clone()), Some(timeline));
        };
        if parked.listeners > 0 {
            self.set_phase(Some(LeaderPhase::ListenersFirst), &lead).await;
            self.until_report("the listeners have attached", |report| report.listeners == 0).await;
        }
        self.world
            .push(|route| {
                lead(route);
                route.sessions.change = None;
            })
            .await;
    }

    /// Stops the leader with this signal, promotes the standby, and swaps the two. The routes do not change.
    pub async fn swap_servers(&mut self, signal: Signal) {
        self.catch_up().await;
        self.leader.stop(signal).await;
        assert_eq!(self.standby.sql("select pg_promote()").await, "t");
        std::mem::swap(&mut self.leader, &mut self.standby);
    }

    /// Starts the stopped standby, and lists it in the routes once it has caught up.
    pub async fn start_standby(&mut self) {
        self.standby.start_again(Some(&self.leader)).await;
        self.catch_up().await;
        let standby = self.standby.endpoint();
        self.world.push(|route| route.replicas = vec![standby]).await;
    }

    /// A whole switchover. The old leader is the standby afterwards.
    pub async fn switch_over(&mut self) {
        self.announce().await;
        let parked = self.park().await;
        self.finish_switchover(parked).await;
    }

    /// The part of a switchover that follows the parking. With a default report, it cuts open transactions.
    pub async fn finish_switchover(&mut self, parked: ParkReport) {
        self.drain(parked).await;
        self.swap_servers(Signal::INT).await;
        self.publish(parked).await;
        self.start_standby().await;
    }

    /// Runs all phases of a switchover, but the same server leads the next epoch. Every session gets a new backend within some 50 ms.
    pub async fn move_sessions(&mut self) {
        self.announce().await;
        let parked = self.park().await;
        self.drain(parked).await;
        self.publish(parked).await;
    }

    /// The leader crashes, and the standby leads the next epoch with all acknowledged commits. The old leader stays down.
    pub async fn fail_over(&mut self) {
        self.swap_servers(Signal::QUIT).await;
        self.world
            .push(|route| {
                route.leader = None;
                if let Some(continuity) = &mut route.sessions.continuity {
                    continuity.complete_since = route.epoch.next();
                }
            })
            .await;
        self.publish(ParkReport::default()).await;
    }

    /// Waits until every idle session on the leader is probed, as it would be after a second or two without a request.
    pub async fn probe_idle_sessions(&mut self) {
        let attempts = async {
            loop {
                self.step += 1;
                let (step, leader) = (self.step, Some(LeaderPhase::Parking));
                let change = PlannedChange { step, leader, leaving: Default::default() };
                self.world.push(|route| route.sessions.change = Some(change)).await;
                let parked = self.try_await_parked().await;
                self.world.push(|route| route.sessions.change = None).await;
                if parked.is_some() {
                    return;
                }
            }
        };
        soon("all sessions are probed", attempts).await;
    }
}

/// The first value that a simple query returns. NULL is empty.
pub async fn value(client: &tokio_postgres::Client, sql: &str) -> Result<String, tokio_postgres::Error> {
    let first = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or_default().to_string()),
        _ => None,
    };
    Ok(client.simple_query(sql).await?.iter().find_map(first).unwrap_or_default())
}
