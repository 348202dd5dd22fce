//! Kills the host of the controller and the leader in each state of a logical import, after the state's work and before its entry.

use super::steps::{Orders, TRACES, becomes, bed, contents, import_as, imported, link_is, run, source};
use crate::support::{Bed, LATER};
use anyhow::ensure;
use pgstead_cluster_tests::{POLL, postgres_bin};
use pgstead_types::Tick;

/// Starts the only host again, so that it dies in `state`.
fn restart(bed: &mut Bed, state: &str) -> anyhow::Result<()> {
    bed.kill_node(1)?;
    bed.start_daemon_with(1, &[("PGSTEAD_TEST_ABORT".to_string(), format!("link:{state}"))])
}

async fn dies(bed: &mut Bed, state: &str) -> anyhow::Result<()> {
    let begun = Tick::now();
    while bed.daemon_runs(1) {
        ensure!(Tick::now().since(begun) < LATER, "the link never was {state}: {}", run(bed, "link show app").await?);
        // A promotion is abandoned if it comes before the restarted cluster is open.
        if state == "fenced" && bed.client()?.link("app").await.is_ok_and(|link| link.state == "following") {
            begin(bed, "cluster promote app").await?;
        }
        tokio::time::sleep(POLL).await;
    }
    ensure!(std::fs::read_to_string(bed.node(1).log())?.contains(&format!("at link:{state}")));
    println!("died while {state}");
    Ok(())
}

/// The host may die before it answers.
async fn begin(bed: &Bed, line: &str) -> anyhow::Result<()> {
    bed.pgstead(&Vec::from_iter(line.split_whitespace().chain(["--no-wait"]))).await.map(drop)
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "restarts a host ten times"]
    async fn a_host_dies_in_each_state_of_a_logical_import() -> anyhow::Result<()> {
        let (mut bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
        let mut orders = Orders::on(source.target("app", "app"));
        restart(&mut bed, "publishing")?;
        bed.wait_reachable(1).await?;
        begin(&bed, &import_as("admin", &source, 1)?).await?;
        for states in ["publishing", "subscribing", "copying", "following", "preparing"].windows(2) {
            dies(&mut bed, states[0]).await?;
            restart(&mut bed, states[1])?;
        }
        source.stop("immediate").await?;
        source.start_again().await?;
        link_is(&bed, |link| link.progress.lag_bytes.is_some()).await?;
        orders.add(imported(&bed).await?);
        begin(&bed, "cluster promote app").await?;
        dies(&mut bed, "preparing").await?;
        orders.go_only_to(0).await?;
        restart(&mut bed, "fenced")?;
        dies(&mut bed, "fenced").await?;
        ensure!(source.target("app", "app").connect().await.is_err(), "the source is fenced");

        restart(&mut bed, "never")?;
        link_is(&bed, |link| link.state == "following" && link.failure.is_some()).await?;
        orders.go_only_to(0).await?;
        // The abandoned cutover had restored the trigger of this table.
        source.sql("app", "INSERT INTO depot.fees VALUES (3, 3)").await?;
        restart(&mut bed, "opening")?;
        link_is(&bed, |link| link.progress.lag_bytes.is_some()).await?;
        bed.health("app", pgstead_api::view::Health::Degraded).await?;
        begin(&bed, "cluster promote app").await?;
        for states in ["opening", "promoted", "removing"].windows(2) {
            dies(&mut bed, states[0]).await?;
            restart(&mut bed, states[1])?;
        }
        orders.go_on(1).await?;
        orders.go_only_to(1).await?;
        let (there, here) = (source.session("app").await?, bed.superuser("app", "app").await?);
        orders.are_all_in(&bed, &here).await?;
        run(&bed, "cluster verify app").await?;
        contents(&there)
            .await?
            .without("orders_id_seq")
            .ensure_kept(&contents(&here).await?.without("orders_id_seq"))?;
        begin(&bed, "link remove app").await?;
        dies(&mut bed, "removing").await?;
        restart(&mut bed, "never")?;
        let client = bed.client()?;
        let is_gone = async || {
            if client.links().await.is_ok_and(|all| all.is_empty()) { Ok(()) } else { Err("it is listed".to_string()) }
        };
        bed.wait_for("the link is removed", LATER, is_gone).await?;
        becomes(&bed, &there, TRACES, "0").await?;
        becomes(&bed, &bed.superuser("app", "app").await?, TRACES, "0").await
    }
}
