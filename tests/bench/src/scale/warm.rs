//! Measures the time from the request to move a standby until its successor answers a read: with a copy, and with a warm standby.

use crate::figures::{ratio, summary};
use anyhow::{Context, ensure};
use pgstead_api::MoveBody;
use pgstead_api::view::MemberView;
use pgstead_cluster_tests::{Setup, Testbed};
use pgstead_types::Tick;
use pgstead_types::record::Standing;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(300);
/// Each row takes a page of its own, so the table has 1 GB and little WAL.
const FILL: &str =
    "CREATE TABLE filler WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 125000)";

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let bed = Testbed::start_with(Setup { nodes: 3, ..Setup::default() }.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let writer = bed.read_write("app").await?.connect().await?;
    writer.batch_execute(FILL).await?;
    let size: String =
        writer.query_one("SELECT pg_size_pretty(pg_database_size(current_database()))", &[]).await?.get(0);
    let (mut copied, mut warm) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let standby = settled_standby(&bed, 2).await?;
        copied.push(time_move(&bed, &standby).await?.0);
        // The new member of a cancelled move stays as the warm standby, which saves the benchmark a copy.
        bed.pgstead(&["cluster", "update", "app", "--warm", "1", "--no-wait"]).await?.output()?;
        bed.pgstead(&["member", "move", &standby.name, "--cancel"]).await?.output()?;
        let (took, operation) = time_move(&bed, &settled_standby(&bed, 3).await?).await?;
        warm.push(took);
        bed.pgstead(&["cluster", "update", "app", "--warm", "0"]).await?.output()?;
        bed.pgstead(&["operation", "wait", &operation]).await?.output()?;
    }
    println!("a copy of {size} until it serves: {} ms", summary(&copied, 0));
    println!("a warm standby until it serves: {} ms, {} of a copy's time", summary(&warm, 0), ratio(&warm, &copied));
    Ok(())
}

/// Waits until the cluster has `count` settled members, and returns the standby of the sync set.
async fn settled_standby(bed: &Testbed, count: usize) -> anyhow::Result<MemberView> {
    let client = bed.client()?;
    let settled = async || {
        let members = client.cluster("app").await.map_err(|error| error.to_string())?.members;
        let is_settled =
            members.len() == count && members.iter().all(|one| one.standing == Standing::Settled && one.is_well());
        if is_settled { Ok(members) } else { Err(format!("{members:?}")) }
    };
    let members = bed.wait_for("the members are settled", DEADLINE, settled).await?;
    members.into_iter().find(|member| member.in_sync_set).context("the sync set is empty")
}

/// Returns the milliseconds until a new session reaches another standby, and the move's operation.
async fn time_move(bed: &Testbed, standby: &MemberView) -> anyhow::Result<(f64, String)> {
    const SERVER: &str = "SELECT pg_postmaster_start_time()::text WHERE pg_is_in_recovery()";
    let (client, target) = (bed.client()?, bed.read_only("app").await?.only(0));
    // This session stays open, so the gateway prefers the other standby as soon as there is one.
    let held = target.connect().await?;
    let old: String = held.query_one(SERVER, &[]).await?.get(0);
    let began = Tick::now();
    let accepted = client.move_member("app", &MoveBody { member: standby.name.clone(), to: None }).await?;
    loop {
        let server = target.connect().await?.query_opt(SERVER, &[]).await?;
        let took = Tick::now().since(began);
        if server.is_some_and(|row| row.get::<_, String>(0) != old) {
            return Ok((took.as_secs_f64() * 1000.0, accepted.operation.to_string()));
        }
        ensure!(took < DEADLINE, "the successor of {} does not serve", standby.name);
        // The logins must not slow the copy down.
        tokio::time::sleep(took / 25).await;
    }
}
