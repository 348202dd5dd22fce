//! Measures a real controller on one core, with simulated nodes that have 30 members each.

mod cores;
mod saved_routes;

use crate::figures::summary;
use crate::idle_usage;
use anyhow::{Context, ensure};
use cores::Cores;
use pgstead_api::SpecChange;
use pgstead_cluster_tests::Process;
use pgstead_cluster_tests::fleet::{Counts, Fleet};
use pgstead_types::Tick;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use saved_routes::SavedRoutes;
use std::time::Duration;

const CLUSTERS_PER_NODE: usize = 10;
const ROUND: Duration = Duration::from_secs(10);
/// It outlasts the delay after which a finding becomes an event.
const QUIET: Duration = Duration::from_secs(12);
/// In this time the standbys of a lost zone leave their sync sets, which is the next load on the leases. The record does not rest
/// afterwards, because the controller orders base backups for the successors of the lost standbys.
const AFTER_LOSS: Duration = Duration::from_secs(45);
const CHANGES: usize = 300;
const STATUS_REQUESTS: usize = 10;
/// Above this use of their core, the simulated nodes and the other voters delay the figures themselves.
const OTHERS_BUSY_PERCENT_MAX: f64 = 80.0;

struct Bench {
    fleet: Fleet,
    cores: Cores,
    controller: Process,
    rounds: usize,
}

/// The counters at one moment.
struct Reading {
    at: Tick,
    cpu: Duration,
    others_ticks: (u64, u64),
    counts: Counts,
}

/// The difference of two readings.
struct Spent {
    seconds: f64,
    cpu_ms: f64,
    others_percent: f64,
    entries: u64,
    report_bytes: u64,
    stream_bytes: u64,
    failovers: usize,
    ended_leases: usize,
}

impl Spent {
    fn others(&self) -> String {
        let verdict = if self.others_percent > OTHERS_BUSY_PERCENT_MAX { ", which delays this figure" } else { "" };
        format!("the other core was {:.0} % busy{verdict}", self.others_percent)
    }
}

fn row(what: &str, figures: String) {
    println!("  {what:<22} {figures}");
}

pub async fn measure(nodes: usize, rounds: usize) -> anyhow::Result<()> {
    // Each simulated node has two connections. The daemons inherit the limit.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let (cores, mut fleet, clusters) = (Cores::find()?, Fleet::start().await?, nodes * CLUSTERS_PER_NODE);
    println!(
        "{nodes} nodes with {clusters} clusters, {rounds} rounds; the median with the lowest and the highest value:"
    );
    let begun = Tick::now();
    fleet.join(nodes).await?;
    row("all nodes join", format!("{:.0} s", Tick::now().since(begun).as_secs_f64()));
    let begun = Tick::now();
    for first in (0..clusters).step_by(1000) {
        fleet.create(first..clusters.min(first + 1000)).await?;
        eprintln!("  ({} clusters after {:.0} s)", clusters.min(first + 1000), Tick::now().since(begun).as_secs_f64());
    }
    fleet.wait_until_workers_left_the_controller().await?;
    fleet.wait_until_settled(QUIET).await?;
    let controller = cores.divide(&fleet.bed, fleet.controller().await?)?;
    let mut bench = Bench { fleet, cores, controller, rounds };
    let resting_ms_per_s = bench.steady("at rest").await?;
    bench.fleet.set_writing(true);
    bench.steady("all clusters write").await?;
    bench.fleet.set_writing(false);
    bench.requests(resting_ms_per_s).await?;
    bench.fleet.set_writing(true);
    bench.node_dies().await?;
    bench.controller_dies().await?;
    bench.zone_dies().await
}

impl Bench {
    fn read(&self) -> anyhow::Result<Reading> {
        let (cpu, others_ticks) = (idle_usage::cpu_time(self.controller.pid)?, self.cores.others_ticks()?);
        Ok(Reading { at: Tick::now(), cpu, others_ticks, counts: self.fleet.counts() })
    }

    fn since(&self, before: &Reading) -> anyhow::Result<Spent> {
        let now = self.read()?;
        let (busy, total) = (now.others_ticks.0 - before.others_ticks.0, now.others_ticks.1 - before.others_ticks.1);
        Ok(Spent {
            seconds: now.at.since(before.at).as_secs_f64(),
            cpu_ms: (now.cpu - before.cpu).as_secs_f64() * 1000.0,
            others_percent: 100.0 * busy as f64 / total.max(1) as f64,
            entries: now.counts.revision - before.counts.revision,
            report_bytes: now.counts.report_bytes - before.counts.report_bytes,
            stream_bytes: now.counts.stream_bytes - before.counts.stream_bytes,
            failovers: now.counts.confirmations - before.counts.confirmations,
            ended_leases: now.counts.ended_leases - before.counts.ended_leases,
        })
    }

    fn memory(&self) -> anyhow::Result<String> {
        Ok(format!("{:.0} MB", idle_usage::resident_kib(self.controller.pid)? as f64 * 1024.0 / 1e6))
    }

    /// Returns the controller's CPU time per second, in ms.
    async fn steady(&self, what: &str) -> anyhow::Result<f64> {
        let (first, mut percent) = (self.read()?, Vec::new());
        for _ in 0..self.rounds {
            let before = self.read()?;
            tokio::time::sleep(ROUND).await;
            let spent = self.since(&before)?;
            percent.push(spent.cpu_ms / 10.0 / spent.seconds);
        }
        let all = self.since(&first)?;
        let (cpu, reports) = (summary(&percent, 1), all.report_bytes as f64 / 1000.0 / all.seconds);
        let (entries, memory) = (all.entries, self.memory()?);
        row(
            what,
            format!("{entries} entries; {cpu} % of a core; {memory}; {reports:.0} kB/s of reports; {}", all.others()),
        );
        Ok(all.cpu_ms / all.seconds)
    }

    /// The controller's CPU time for requests, less its time at rest.
    async fn requests(&mut self, resting_ms_per_s: f64) -> anyhow::Result<()> {
        let client = self.fleet.client().await?;
        let net_ms = |spent: &Spent| spent.cpu_ms - resting_ms_per_s * spent.seconds;
        let (mut per_change, mut per_entry, mut per_status) = (Vec::new(), Vec::new(), Vec::new());
        for round in 0..self.rounds {
            let (before, change) =
                (self.read()?, SpecChange { weight: Some(2 + round as u16), ..SpecChange::default() });
            let count = CHANGES.min(self.fleet.leaders().values().sum());
            for number in 0..count {
                client.update_cluster(&format!("c{number}"), &change, None).await?;
            }
            self.fleet.wait_until_settled(Duration::from_millis(600)).await?;
            let spent = self.since(&before)?;
            per_change.push(net_ms(&spent) / count as f64);
            per_entry.push(net_ms(&spent) / spent.entries as f64);

            let before = self.read()?;
            for _ in 0..STATUS_REQUESTS {
                client.status().await?;
            }
            per_status.push(net_ms(&self.since(&before)?) / STATUS_REQUESTS as f64);
        }
        let (per_change, per_entry) = (summary(&per_change, 2), summary(&per_entry, 2));
        row("one change of a spec", format!("{per_change} ms of CPU with its request; {per_entry} ms for each entry"));
        row("pgstead status", format!("{} ms of CPU", summary(&per_status, 0)));
        let before = self.read()?;
        self.fleet.join(1).await?;
        self.fleet.wait_until_settled(Duration::from_millis(600)).await?;
        let spent = self.since(&before)?;
        let (entries, cpu_ms, megabytes) = (spent.entries, net_ms(&spent), spent.stream_bytes as f64 / 1e6);
        row("a node joins", format!("{entries} entries; {cpu_ms:.0} ms of CPU; {megabytes:.1} MB to all nodes"));
        Ok(())
    }

    async fn node_dies(&mut self) -> anyhow::Result<()> {
        let voter = self.fleet.bed.node(self.fleet.controller().await? % 3 + 1);
        let path = voter.data_dir().join("gateway/routes.json");
        let (mut workers_ms, mut gateway_ms, mut leaders) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..self.rounds {
            let nearest = self.fleet.leaders().into_iter().min_by_key(|(_, led)| led.abs_diff(CLUSTERS_PER_NODE));
            let (worker, led) = nearest.context("no worker runs")?;
            let mut saved = SavedRoutes::open(path.clone())?;
            let spreads = tokio::select! {
                spreads = self.fleet.kill_and_follow_routes(worker) => spreads?,
                failed = saved.follow() => match failed? {},
            };
            let until = Tick::now() + ROUND;
            while spreads.iter().any(|spread| saved.arrival_of(spread.leader).is_none()) {
                ensure!(Tick::now() < until, "{} lacks a new leader", path.display());
                saved.look().await?;
            }
            let mut delays = Vec::from_iter(
                spreads.iter().flat_map(|spread| spread.arrivals.iter().map(|at| at.0 - spread.confirmed_at.0)),
            );
            delays.sort_unstable();
            workers_ms.push(delays[delays.len() * 99 / 100] as f64);
            let saved_after =
                spreads.iter().filter_map(|spread| Some(saved.arrival_of(spread.leader)?.0 - spread.confirmed_at.0));
            gateway_ms.extend(saved_after.max().map(|slowest| slowest as f64));
            leaders.push(led as f64);
            self.fleet.start_worker(worker);
            self.fleet.wait_until_heard(0).await?;
            self.fleet.wait_until_settled(Duration::from_secs(2)).await?;
        }
        let (leaders, workers, gateway) = (summary(&leaders, 0), summary(&workers_ms, 0), summary(&gateway_ms, 0));
        row(
            "a node dies",
            format!("{leaders} leaders; after the confirmation, 99 % of the nodes know in {workers} ms"),
        );
        row("", format!("a real gateway has saved the slowest route in {gateway} ms"));
        Ok(())
    }

    async fn controller_dies(&mut self) -> anyhow::Result<()> {
        let (old, term, before) = (self.fleet.controller().await?, self.fleet.term(), self.fleet.counts());
        let begun = Tick::now();
        self.fleet.bed.kill_daemon(old)?;
        self.controller = self.cores.divide(&self.fleet.bed, self.fleet.wait_for_controller_after(term).await?)?;
        self.fleet.wait_until_heard(term).await?;
        let seconds = Tick::now().since(begun).as_secs_f64();
        self.fleet.bed.start_daemon(old)?;
        self.fleet.wait_until_workers_left_the_controller().await?;
        self.fleet.wait_until_settled(QUIET).await?;
        let now = self.fleet.counts();
        let (failovers, leases) = (now.confirmations - before.confirmations, now.ended_leases - before.ended_leases);
        row(
            "the controller dies",
            format!("all nodes are heard in {seconds:.1} s; {failovers} failovers; {leases} leases ended"),
        );
        Ok(())
    }

    async fn zone_dies(&mut self) -> anyhow::Result<()> {
        let controller = self.fleet.controller().await?;
        self.controller = self.cores.divide(&self.fleet.bed, controller)?;
        let voter = controller % 3 + 1;
        let (workers, before) = (self.fleet.workers_in_zone_of(voter), self.read()?);
        self.fleet.bed.kill_node(voter)?;
        self.fleet.kill(&workers).await;
        self.fleet.wait_until_serving().await?;
        let spent = self.since(&before)?;
        let (failovers, seconds, entries, memory) = (spent.failovers, spent.seconds, spent.entries, self.memory()?);
        row(
            "a zone dies",
            format!("{failovers} failovers in {seconds:.1} s, with {entries} entries; {memory}; {}", spent.others()),
        );
        row(
            "",
            format!(
                "{:.1} s of CPU; {} leases of running nodes ended meanwhile",
                spent.cpu_ms / 1000.0,
                spent.ended_leases
            ),
        );
        tokio::time::sleep(AFTER_LOSS).await;
        row("", format!("{} leases had ended {AFTER_LOSS:?} later", self.since(&before)?.ended_leases));
        Ok(())
    }
}
