//! Tests failover, rejoin with and without `pg_rewind`, switchover and restart on the newer major versions of Postgres.

use super::{Clients, LabSetup, another_leads, diverge_leader_and_kill_all, in_lab};
use crate::support::{LATER, newer_postgres, session};
use anyhow::ensure;
use pgstead_cluster_tests::Setup;
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_types::Tick;
use std::fs;
use std::path::Path;

#[test]
fn a_newer_postgres_fails_over_rewinds_and_switches_over_like_the_oldest() -> anyhow::Result<()> {
    fail_over_rewind_and_switch_over(&newer_postgres()?, 17)
}

#[test]
fn postgres_16_fails_over_rewinds_and_switches_over() -> anyhow::Result<()> {
    fail_over_rewind_and_switch_over(&Pinned::V16.bin()?, 16)
}

#[test]
fn postgres_18_fails_over_rewinds_and_switches_over() -> anyhow::Result<()> {
    fail_over_rewind_and_switch_over(&Pinned::V18.bin()?, 18)
}

fn fail_over_rewind_and_switch_over(bin: &Path, major: u32) -> anyhow::Result<()> {
    let setup = Setup { config: format!("postgres_bin = [{bin:?}]\n"), ..Setup::default() };
    in_lab(LabSetup { setup, ..LabSetup::default() }, async |bed| {
        let clients = Clients::start(bed).await?;
        let asking = session(&bed.read_write("app").await?).await?;
        let version: String = asking.query_one("show server_version_num", &[]).await?.get(0);
        println!("on Postgres {version}");
        ensure!(version.parse::<u32>()? >= major * 10_000, "it runs on {version}");
        if major >= 17 {
            let alter: String = asking.query_one("show allow_alter_system", &[]).await?.get(0);
            ensure!(alter == "off", "settings can be changed behind the record's back");
        }
        drop(asking);

        let leader = bed.leader_node("app").await?;
        bed.kill_node(leader)?;
        let others = bed.others(leader);
        another_leads(bed, leader, &others).await?;
        clients.all_write_through(bed, &others, Tick::now()).await?;
        bed.start_daemon(leader)?;
        bed.wait_healthy("app", LATER).await?;

        let leader = bed.leader_node("app").await?;
        diverge_leader_and_kill_all(bed, leader).await?;
        let others = bed.others(leader);
        for other in &others {
            bed.start_daemon(*other)?;
        }
        another_leads(bed, leader, &others).await?;
        bed.start_daemon(leader)?;
        bed.wait_healthy("app", LATER).await?;
        let log = fs::read_to_string(bed.node(leader).log())?;
        let rewound = log.lines().any(|line| line.contains("action=rewind") && line.contains(" done "));
        ensure!(rewound, "the old leader was not rewound: {}", bed.describe().await);

        for node in [1, 2, 3] {
            bed.lead_from(node).await?;
        }
        bed.run_command("cluster restart app").await?;
        clients.verify(bed).await.map(drop)
    })
}
