//! `make bench-failover` measures how long writes stop when the leader dies, how many rows are lost, and what pgstead costs when idle.
//! The reference is a plain pair of Postgres servers whose standby is promoted the instant the primary dies.
//! `FAULTS` chooses faults, and leaves out the cost at rest. `node_cut_off` runs only if named, because it needs root for its network.
//! `BESIDE` names another pgstead binary, which gets each fault after this build.

mod report;

use crate::figures::{binaries, rounds_or};
use crate::idle_usage;
use crate::outage::{
    ATTEMPTS, BEFORE, CLUSTER, Fault, PATIENCE, delete_others, measure_pgstead, measure_reference, warm_up, wind_down,
};
use anyhow::bail;
use pgstead_cluster_tests::{Lab, Load, Reference, Setup, Testbed, check, pgstead_binary};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use report::{Proof, Report, Round, Subject, ms};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const IDLE: Duration = Duration::from_secs(30);
/// The benchmark measures pgstead's idle memory and CPU use a second time with this many clusters.
const MANY: usize = 5;
/// Size of each round's range of row ids, so that ids of different rounds never collide.
const IDS_PER_ROUND: i64 = 1_000_000;

pub fn main() -> anyhow::Result<()> {
    let rounds = rounds_or(20)?;
    let named = std::env::var("FAULTS").ok().filter(|text| !text.is_empty());
    let idle = named.is_none().then_some(IDLE);
    let faults = match named {
        Some(text) => text.split(',').map(Fault::parse).collect::<anyhow::Result<Vec<_>>>()?,
        None => Fault::ALL.into_iter().filter(|fault| *fault != Fault::NodeCutOff).collect(),
    };
    let needs_lab = faults.contains(&Fault::NodeCutOff);
    if let Some(why) = Lab::missing().filter(|_| needs_lab) {
        bail!("the fault node_cut_off cannot be measured here: {why}");
    }
    // The runtime's threads must start in the lab's network.
    let lab = needs_lab.then(|| Lab::enter(3)).transpose()?;
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(async {
        tokio::select! {
            result = bench(rounds, &faults, idle, lab) => result,
            // Cancelling the benchmark drops the testbed and the plain Postgres pair, which kills all their processes.
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
        }
    })
}

async fn start(binary: &Path, lab: Option<Arc<Lab>>) -> anyhow::Result<Testbed> {
    let bed = Testbed::start_of(binary, Setup { nodes: 3, lab, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec::named(CLUSTER)).await?;
    // It is fixed, so that one round does not lengthen the wait for the next. An older build has no patience.
    if bed.client()?.patience().await.is_ok() {
        let wait = std::env::var("PATIENCE").ok().filter(|text| !text.is_empty()).unwrap_or("3s".into());
        bed.pgstead(&["patience", &wait, "--fixed"]).await?.output()?;
    }
    Ok(bed)
}

async fn bench(rounds: usize, faults: &[Fault], idle: Option<Duration>, lab: Option<Arc<Lab>>) -> anyhow::Result<()> {
    let begun = Tick::now();
    let load = Load::default();
    let mut bed = start(&pgstead_binary()?, lab.clone()).await?;
    let (mut idle_fresh, mut idle_many, mut idle_after_rounds) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(idle) = idle {
        println!("Three nodes with a cluster of three members; measuring them at rest for {} s.", idle.as_secs());
        idle_fresh = idle_usage::measure(&bed, idle).await?;
        idle_many = with_many(&mut bed).await?;
    }
    let mut beside = match binaries()?.get(1) {
        Some(binary) => Some(start(binary, lab).await?),
        None => None,
    };
    let mut reference = Reference::start().await?;
    println!("{rounds} rounds of {} faults, pgstead and the reference in turn:", faults.len());
    let mut results = Vec::new();
    let mut first_id = 0;
    for round in 1..=rounds {
        for fault in faults.iter().copied() {
            first_id += IDS_PER_ROUND;
            let Some(outage) = measure_pgstead(&mut bed, fault, load, first_id).await? else {
                println!(
                    "  {round}  {fault} is left out: the controller did not stay where it needs it, {ATTEMPTS} times"
                );
                continue;
            };
            results.push(Round::of(Subject::Pgstead, fault, round, outage));
            println!("{}", results[results.len() - 1].line());
            if let Some(beside) = &mut beside
                && let Some(outage) = measure_pgstead(beside, fault, load, first_id).await?
            {
                results.push(Round::of(Subject::Beside, fault, round, outage));
                println!("{}", results[results.len() - 1].line());
            }
            let outage = measure_reference(&mut reference, fault, load, first_id).await?;
            results.push(Round::of(Subject::Reference, fault, round, outage));
            println!("{}", results[results.len() - 1].line());
        }
    }
    let proof = prove_the_check(&mut reference, load, first_id + IDS_PER_ROUND).await?;
    drop((reference, beside));
    if let Some(idle) = idle {
        idle_after_rounds = idle_usage::measure(&bed, idle).await?;
    }
    let report = Report {
        rounds,
        release: !cfg!(debug_assertions),
        clients: load.clients,
        writes_per_second: load.per_second,
        retry_ms: ms(load.retry),
        results,
        proof,
        idle_seconds: IDLE.as_secs(),
        idle_fresh,
        idle_many,
        idle_after_rounds,
        elapsed_seconds: Tick::now().since(begun).as_secs(),
    };
    println!("{report}");
    std::fs::create_dir_all("target/bench")?;
    std::fs::write("target/bench/failover.json", serde_json::to_vec_pretty(&report)?)?;
    println!("Everything measured is in target/bench/failover.json.");
    if report.proof.lost == 0 {
        bail!("the check found no loss where one was made on purpose, so it proves nothing");
    }
    let unmeasured = faults.iter().find(|fault| report.results.iter().all(|round| round.fault != **fault));
    match (report.lost(Subject::Pgstead), unmeasured) {
        (0, None) => Ok(()),
        (0, Some(fault)) => bail!("the fault \"{fault}\" was left out in every round"),
        (lost, _) => bail!("{lost} acknowledged rows were lost"),
    }
}

/// Measures each node's idle memory and CPU use with `MANY` clusters, and then deletes the clusters that it added for this.
async fn with_many(bed: &mut Testbed) -> anyhow::Result<Vec<idle_usage::Usage>> {
    println!("The same with {MANY} clusters.");
    let others: Vec<String> = (2..=MANY).map(|number| format!("{CLUSTER}{number}")).collect();
    for name in &others {
        bed.create_cluster(&ClusterSpec::named(name)).await?;
    }
    let usages = idle_usage::measure(bed, IDLE).await?;
    delete_others(bed, &others).await?;
    Ok(usages)
}

/// Loses rows on purpose, to prove that the check detects a loss: clients use `synchronous_commit = off`, and a lagging standby is
/// promoted.
async fn prove_the_check(reference: &mut Reference, load: Load, first_id: i64) -> anyhow::Result<Proof> {
    let target = reference.read_write();
    let careless = target.clone().with_options("-c synchronous_commit=off");
    let writers = warm_up(&careless, load, first_id).await?;
    reference.cut_standby().await?;
    let cut = Tick::now();
    writers.all_write_again(cut, PATIENCE).await?;
    tokio::time::sleep(BEFORE).await;
    let standby = reference.standby_session().await?;
    reference.kill_all_and_promote(&standby).await?;
    let written = wind_down(writers).await?;
    let checked = check(&target, &written.acknowledged).await?;
    Ok(Proof { acknowledged: checked.acknowledged, lost: checked.lost.len() })
}
