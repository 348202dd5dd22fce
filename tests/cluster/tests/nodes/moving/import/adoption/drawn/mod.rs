//! Adopts drawn Patroni sites under load, and changes nothing in their clients. Each change that a client notices must have been named by
//! the dry run. `ADOPTION_SEEDS=1..101` chooses the sites of the long test.

mod record;
mod site;

use super::super::steps::{bed, caught_up, run, source_says};
use super::Old;
use crate::support::{Bed, LOAD, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::patroni::spawn;
use pgstead_cluster_tests::{ForeignPostgres, Target, Writers, check, postgres_bin};
use pgstead_types::Tick;
use record::{Login, Record, Relays, Way};
use serde_json::Value;
use site::{Front, Site};
use std::collections::BTreeSet;

const CHANGES: &str = "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)";

fn through_front(server: &ForeignPostgres, offset: u16) -> Target {
    let mut config = tokio_postgres::Config::new();
    config
        .host(server.host())
        .port(server.port() + offset)
        .user("app")
        .password(ForeignPostgres::PASSWORD)
        .dbname("app");
    Target::plain(config)
}

/// The differences that the dry run names on any host.
async fn dry_run(old: Old<'_>) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    for index in 0..old.servers.len() {
        let said = old.command(index, &["--dry-run", "--output", "json"], "").await?;
        let plan: Value = serde_json::from_str(&said.stdout).with_context(|| format!("{said:?}"))?;
        all.extend(plan["differences"].as_array().context("no differences")?.iter().cloned());
    }
    Ok(all)
}

/// Waits until the archive has every segment from `first` on, up to the one that the server writes now.
async fn archives_without_gap(bed: &Bed, server: &ForeignPostgres, first: u64) -> anyhow::Result<u64> {
    let number = |name: &str| u64::from_str_radix(name.get(8..).filter(|_| name.len() == 24)?, 16).ok();
    let last = number(&server.sql("app", "SELECT pg_walfile_name(pg_switch_wal())").await?).context("no segment")?;
    let has_all = async || {
        let files = std::fs::read_dir(server.folder().join("archive")).map_err(|why| why.to_string())?;
        let found = BTreeSet::from_iter(files.filter_map(|file| number(file.ok()?.file_name().to_str()?)));
        if (first.min(last)..=last).all(|it| found.contains(&it)) {
            Ok(last)
        } else {
            Err(format!("{found:?} lacks some of {first} to {last}"))
        }
    };
    bed.wait_for("the archive has every segment", SOON, has_all).await
}

/// Returns whether both applications of the site went on without a change.
async fn adopt_site(seed: u64) -> anyhow::Result<bool> {
    let (bed, site) = (bed(3).await?, Site::draw(seed));
    println!("site {seed}: {site:?}");
    let under = site.start(&bed).await?;
    let (old, first) = (Old { bed: &bed, servers: &under.servers }, &under.servers[0]);
    let (_front, relays) = (site.start_front(old.servers).await?, Relays::to(first).await?);
    let target = if site.front == Front::None { old.target() } else { through_front(first, 10) };
    let takes_writes = async || match target.connect().await {
        Ok(client) => {
            client.batch_execute("CREATE TABLE IF NOT EXISTS feed (id int)").await.map_err(|why| format!("{why:?}"))
        }
        Err(why) => Err(why.to_string()),
    };
    for _ in old.servers {
        bed.wait_for("the front leads to the primary", SOON, takes_writes).await?;
    }
    if site.has_consumer {
        first.sql("app", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')").await?;
    }
    let before = Record::take(first, &relays).await?;
    let writers = Writers::start(&target, LOAD).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let mut changes = if site.has_consumer { first.sql("app", CHANGES).await? } else { String::new() };
    let archived = if site.archives { archives_without_gap(&bed, first, u64::MAX).await? } else { 0 };

    let job = Login { role: site.job.0, database: "app", source: site.job.1, sslmode: "prefer" };
    let mut connected = None;
    if before.logins[&job] != Way::Refused {
        let (port, password) = (relays.addresses[job.source].port(), ForeignPostgres::PASSWORD);
        // libpq gives up TLS if its user may not look for a certificate in the home directory, which is root's here.
        let uri = format!(
            "postgresql://{}:{password}@127.0.0.1:{port}/app?application_name=job&sslcert=/dev/null/none",
            job.role
        );
        connected =
            Some(spawn(first, &format!("{}/psql -X {uri} -c SELECT(pg_sleep(600))", postgres_bin()?.display())).await?);
        source_says(&bed, first, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'job'", "1").await?;
    }
    let differences = dry_run(old).await?;
    let names = BTreeSet::from_iter(differences.iter().filter_map(|one| one["name"].as_str()));
    let accepted = Vec::from_iter(names.iter().copied().chain(["postgres"])).join(",");
    let stops = Vec::from_iter(under.patronis.iter().map(|patroni| format!("kill {}", patroni.0.id())));
    let options = |index: usize| ["--accept", &accepted, "--stop-source", &stops[index]];

    // A standby that cannot lead is adopted after one that can, so both then belong to the last step.
    let late: &[usize] = if site.third_tags["nofailover"] == true { &[1, 2] } else { &[1] };
    if late.len() == 1 {
        old.succeeds(2, &options(2)).await?;
        caught_up(&bed, first).await?;
    }
    let (began, of_primary) = (Tick::now(), options(0));
    let last_standbys = async {
        old.last_step_waits(0).await?;
        for index in late {
            old.succeeds(*index, &options(*index)).await?;
        }
        Ok(())
    };
    tokio::try_join!(old.succeeds(0, &of_primary), last_standbys)?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let pause = writers.longest_gap(began).length;
    bed.wait_healthy("app", SOON).await?;
    if site.front != Front::None {
        let reads = async || match through_front(first, 11).connect().await {
            Ok(client) => client.batch_execute("TABLE feed").await.map_err(|why| format!("{why:?}")),
            Err(why) => Err(why.to_string()),
        };
        bed.wait_for("the balancer finds a host for reads", SOON, reads).await?;
    }

    let after = Record::take(first, &relays).await?;
    let mut unnamed = before.unnamed(&after, &differences)?;
    let job_goes_on = connected.is_none() || after.logins[&job] == before.logins[&job];
    if !job_goes_on && !names.contains(format!("client:{}", job.role).as_str()) {
        unnamed.push(format!("the connected {job:?} cannot return"));
    }
    ensure!(unnamed.is_empty(), "site {seed}: the dry run has not named {unnamed:#?}; it named {differences:#?}");
    if site.archives {
        archives_without_gap(&bed, first, archived).await?;
    }
    let acknowledged = writers.stop().await.acknowledged;
    let checked = check(&old.target(), &acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "site {seed}: {checked:?}");
    if site.has_consumer {
        // The site's rules may not admit the consumer's new role, so the manual asks for a rule.
        let rule = bed.folder().join("consumer.toml");
        std::fs::write(&rule, "[clients]\nallow = [{ from = ['127.0.0.1'], roles = ['pgstead_consumer'] }]\n")?;
        run(&bed, &format!("cluster update app --file {}", rule.display())).await?;
        let saved = bed.folder().join("strings");
        let uri =
            run(&bed, &format!("cluster connection app --format uri --endpoint consumers --save {}", saved.display()))
                .await?;
        let psql = postgres_bin()?.join("psql");
        changes += &pgstead_cluster_tests::run(&psql, &["-XAt", "-c", CHANGES, uri.trim()], &[]).await?.output()?;
        let ids = changes
            .split("written: INSERT: id[bigint]:")
            .filter_map(|rest| rest.split_whitespace().next()?.parse::<i64>().ok());
        let ids = BTreeSet::from_iter(ids);
        let missed = Vec::from_iter(acknowledged.iter().map(|row| row.id).filter(|id| !ids.contains(id)));
        ensure!(missed.is_empty(), "site {seed}: the consumer misses {missed:?}");
    }
    println!("site {seed}: paused for {pause:.2?}; its applications go on: {job_goes_on}; named: {names:?}");
    Ok(job_goes_on)
}

mod slow {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_drawn_site_changes_only_as_its_dry_run_says() -> anyhow::Result<()> {
        super::adopt_site(1).await.map(drop)
    }
}

mod long {
    use anyhow::Context;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "takes a minute for each site"]
    async fn many_drawn_sites_change_only_as_their_dry_runs_say() -> anyhow::Result<()> {
        let seeds = std::env::var("ADOPTION_SEEDS").unwrap_or("2..14".into());
        let (first, end) = seeds.split_once("..").context("expected ADOPTION_SEEDS such as 1..101")?;
        let (seeds, mut unchanged) = (first.parse::<u64>()?..end.parse()?, 0);
        for seed in seeds.clone() {
            unchanged += usize::from(super::adopt_site(seed).await?);
        }
        println!("{unchanged} of {} sites needed no change in their applications", seeds.count());
        Ok(())
    }
}
