//! Measures pgbench's selects per second on each way to the member, and the CPU time that the proxy spends on one select.

use super::deployment::{Deployment, Way};
use super::proxies::{self, Bouncer};
use crate::figures::{ratio, summary};
use anyhow::Context;
use pgstead_types::Tick;
use std::pin::pin;
use std::time::Duration;

const ROUND_SECONDS: &str = "3";
/// pgbench's time includes the logins, and 256 of them take 7 s on a slow machine.
const ROUND_OF_MANY_SECONDS: &str = "14";
const ROUND_OF_CONNECTS_SECONDS: &str = "8";
/// The proxy's CPU time is read this often, because only pgbench's report says when the logins have ended.
const SAMPLE_EVERY: Duration = Duration::from_millis(25);
/// The table fits into `shared_buffers`, so no disk takes part.
const SCALE: &str = "2";
const FEW: &[&str] = &["-c", "16"];
const MANY: &[&str] = &["-c", "256"];
const MANY_PREPARED: &[&str] = &["-c", "256", "-M", "prepared"];
const MANY_CONNECTING: &[&str] = &["-c", "256", "-C"];

/// One way under one load, with a figure for each round.
struct Series<'a> {
    way: &'a Way,
    load: &'a [&'a str],
    per_second: Vec<f64>,
    cpu_us: Vec<f64>,
}

impl<'a> Series<'a> {
    fn of(way: &'a Way, load: &'a [&'a str]) -> Self {
        Self { way, load, per_second: Vec::new(), cpu_us: Vec::new() }
    }

    async fn run_round(&mut self) -> anyhow::Result<()> {
        let (way, load) = (self.way, self.load);
        let seconds = if load == FEW {
            // pgbench's rate leaves out its logins. A pool would open its backends only afterwards.
            way.pgbench(&[&["-n", "-S", "-j", "2", "-t", "100"], load].concat()).await?;
            ROUND_SECONDS
        } else if load == MANY_CONNECTING {
            ROUND_OF_CONNECTS_SECONDS
        } else {
            ROUND_OF_MANY_SECONDS
        };
        let args = [&["-n", "-S", "-j", "2", "-T", seconds], load].concat();
        let mut running = pin!(way.pgbench(&args));
        let began = Tick::now();
        let mut samples: Vec<(Duration, u64)> = Vec::new();
        let report = loop {
            if let Some(pid) = way.pid {
                samples.push((Tick::now().since(began), cpu_ns(pid)?));
            }
            if let Ok(report) = tokio::time::timeout(SAMPLE_EVERY, running.as_mut()).await {
                break report?;
            }
        };
        let figure = |label: &str| {
            let found =
                report.lines().find_map(|line| line.strip_prefix(label)?.split(' ').next()?.parse::<f64>().ok());
            found.with_context(|| format!("pgbench printed no {label:?}: {report}"))
        };
        self.per_second.push(figure("tps = ")?);
        if let Some(pid) = way.pid {
            let logins_ms = if load == MANY_CONNECTING { 0.0 } else { figure("initial connection time = ")? };
            let first = samples.iter().find(|(at, _)| at.as_secs_f64() * 1000.0 >= logins_ms);
            let (_, before_ns) = first.with_context(|| format!("the logins took the whole round: {report}"))?;
            let used_us = cpu_ns(pid)?.saturating_sub(*before_ns) as f64 / 1000.0;
            self.cpu_us.push(used_us / figure("number of transactions actually processed: ")?);
        }
        Ok(())
    }
}

/// The time that a process's threads have run. `stat` counts only in steps of 10 ms.
fn cpu_ns(pid: i32) -> anyhow::Result<u64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    Ok(stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok()).sum())
}

pub async fn measure(ours: &Deployment, beside: Option<&Deployment>, rounds: usize) -> anyhow::Result<()> {
    for deployment in std::iter::once(ours).chain(beside) {
        deployment.direct().pgbench(&["-i", "-q", "-s", SCALE]).await?;
    }
    let haproxy = proxies::haproxy(ours).await?;
    let bouncer = proxies::pgbouncer(ours, "PgBouncer", Bouncer::SessionOverTls).await?;
    let bouncer_pooled = proxies::pgbouncer(ours, "PgBouncer, pooled", Bouncer::TransactionOverSocket).await?;
    let (direct, gateway, pooled) = (ours.direct(), ours.gateway("gateway")?, ours.pooled("gateway, pooled")?);
    let other = beside.map(|deployment| deployment.gateway("gateway of BESIDE")).transpose()?;
    let other_pooled = beside.map(|deployment| deployment.pooled("gateway of BESIDE, pooled")).transpose()?;
    // Each series runs next to its references, because the speed of a virtual machine changes within seconds.
    let mut all = vec![
        Series::of(&direct, FEW),
        Series::of(&bouncer.way, FEW),
        Series::of(&gateway, FEW),
        Series::of(&haproxy.way, FEW),
        Series::of(&pooled, FEW),
        Series::of(&bouncer_pooled.way, FEW),
        Series::of(&pooled, MANY),
        Series::of(&bouncer_pooled.way, MANY),
        Series::of(&pooled, MANY_PREPARED),
        Series::of(&pooled, MANY_CONNECTING),
        Series::of(&bouncer_pooled.way, MANY_CONNECTING),
    ];
    all.extend(other.iter().map(|way| Series::of(way, FEW)));
    all.extend(other_pooled.iter().flat_map(|way| [FEW, MANY, MANY_PREPARED].map(|load| Series::of(way, load))));
    for round in 1..=rounds {
        eprintln!("selects: round {round} of {rounds}");
        for series in &mut all {
            series.run_round().await?;
        }
    }
    print(&all, rounds);
    Ok(())
}

fn print(all: &[Series<'_>], rounds: usize) {
    println!(
        "\nSelects over TLS: the median of {rounds} rounds of {ROUND_SECONDS} s ({ROUND_OF_MANY_SECONDS} s with 256 clients, {ROUND_OF_CONNECTS_SECONDS} s with `-C`), with the lowest and the highest.\n"
    );
    println!("| through | pgbench | per second | CPU of the proxy, µs each |\n|---|---|--:|--:|");
    for Series { way, load, per_second, cpu_us } in all {
        println!("| {} | `{}` | {} | {} |", way.name, load.join(" "), summary(per_second, 0), summary(cpu_us, 1));
    }
    let [
        _,
        bouncer,
        gateway,
        haproxy,
        pooled,
        bouncer_pooled,
        many,
        bouncer_many,
        prepared,
        connects,
        bouncer_connects,
        beside @ ..,
    ] = all
    else {
        return;
    };
    let rate = |ours: &Series<'_>, theirs: &Series<'_>| ratio(&ours.per_second, &theirs.per_second);
    let cpu = |ours: &Series<'_>, theirs: &Series<'_>| ratio(&ours.cpu_us, &theirs.cpu_us);
    let mut rows = vec![
        ("selects at 16 clients, to HAProxy", rate(gateway, haproxy)),
        ("the same, pooled", rate(pooled, haproxy)),
        ("CPU per select, to HAProxy", cpu(gateway, haproxy)),
        ("CPU per select, to PgBouncer", cpu(gateway, bouncer)),
        ("the same, both pooled", cpu(pooled, bouncer_pooled)),
        ("the same, pooled, to HAProxy", cpu(pooled, haproxy)),
        ("pooled selects at 16 clients, to PgBouncer", rate(pooled, bouncer_pooled)),
        ("pooled selects at 256 clients, to PgBouncer", rate(many, bouncer_many)),
        ("pooled connects at 256 clients, to PgBouncer", rate(connects, bouncer_connects)),
        ("pooled selects, prepared to simple", rate(prepared, many)),
    ];
    if let Some(other) = beside.first() {
        rows.push(("BESIDE: selects at 16 clients, to HAProxy", rate(other, haproxy)));
        rows.push(("BESIDE: CPU per select, to PgBouncer", cpu(other, bouncer)));
    }
    println!("\n| ratio within a round | |\n|---|--:|");
    for (what, figure) in rows {
        println!("| {what} | {figure} |");
    }
}
