//! Measures the slowest answers to `select 1` in a database with many tables, while another client changes the schema.

use super::deployment::{Deployment, Way};
use super::memory::open;
use crate::figures::{ratio, summary};
use anyhow::Context;
use pgstead_types::Tick;
use std::time::Duration;
use tokio_postgres::Client;

const TABLES: usize = 20_000;
/// The lock table holds this many new tables.
const TABLES_PER_TRANSACTION: usize = 100;
const CLIENTS: usize = 4;
/// A round has several checks of the whole catalog.
const ROUND: Duration = Duration::from_secs(15);
const DDL_EVERY: Duration = Duration::from_secs(1);
const LOADS: [(&str, &str); 2] = [
    ("a temporary table", "create temp table scratch (id serial); drop table scratch"),
    ("a table", "create table scratch (id serial); drop table scratch"),
];

/// The 99th percentile and the longest of one round's answers, in milliseconds.
#[derive(Clone, Copy)]
struct Slowest {
    p99_ms: f64,
    max_ms: f64,
}

pub async fn measure(ours: &Deployment, beside: Option<&Deployment>, rounds: usize) -> anyhow::Result<()> {
    let mut ways = vec![ours.direct(), ours.pooled("gateway, pooled")?];
    ways.extend(beside.map(|deployment| deployment.pooled("gateway of BESIDE, pooled")).transpose()?);
    for deployment in std::iter::once(ours).chain(beside) {
        create_tables(&deployment.direct().target()?.connect().await?).await?;
    }
    println!(
        "\n`select 1` of {CLIENTS} clients with {TABLES} tables: the median of {rounds} rounds, with the lowest and the highest.\n"
    );
    println!(
        "| each second, another client makes | through | p99, ms | longest, ms | p99 to direct |\n|---|---|--:|--:|--:|"
    );
    for (what, ddl) in LOADS {
        let mut all = vec![Vec::new(); ways.len()];
        for _ in 0..rounds {
            for (way, figures) in ways.iter().zip(&mut all) {
                figures.push(run_round(way, ddl).await.with_context(|| way.name)?);
            }
        }
        let p99 = |rounds: &[Slowest]| Vec::from_iter(rounds.iter().map(|round| round.p99_ms));
        for (way, figures) in ways.iter().zip(&all) {
            let longest = summary(&Vec::from_iter(figures.iter().map(|round| round.max_ms)), 0);
            let to_direct = ratio(&p99(figures), &p99(&all[0]));
            println!("| {what} | {} | {} | {longest} | {to_direct} |", way.name, summary(&p99(figures), 2));
        }
    }
    Ok(())
}

/// Each table has four computed defaults and a cascading key.
async fn create_tables(client: &Client) -> anyhow::Result<()> {
    let table = |n| {
        format!(
            "create table t{n} (id int primary key, parent int references t{n} on delete cascade, a timestamptz default now(), \
             b float default random(), c date default now(), d uuid default gen_random_uuid());"
        )
    };
    for first in (0..TABLES).step_by(TABLES_PER_TRANSACTION) {
        client.batch_execute(&(first..first + TABLES_PER_TRANSACTION).map(table).collect::<String>()).await?;
    }
    // Otherwise autovacuum would work on the catalogs during the first rounds.
    Ok(client
        .batch_execute(
            "vacuum analyze pg_class, pg_attribute, pg_attrdef, pg_constraint, pg_depend, pg_trigger, pg_type",
        )
        .await?)
}

async fn run_round(way: &Way, ddl: &str) -> anyhow::Result<Slowest> {
    let clients = open(&way.target()?, CLIENTS + 1).await?;
    let end = Tick::now() + ROUND;
    let ask = async |client: &Client| {
        let mut times_ms = Vec::new();
        while Tick::now() < end {
            let began = Tick::now();
            client.simple_query("select 1").await?;
            times_ms.push(Tick::now().since(began).as_secs_f64() * 1000.0);
        }
        anyhow::Ok(times_ms)
    };
    let change = async {
        while Tick::now() < end {
            clients[CLIENTS].batch_execute(ddl).await?;
            tokio::time::sleep(DDL_EVERY).await;
        }
        anyhow::Ok(())
    };
    let (times_ms, ()) = tokio::try_join!(futures::future::try_join_all(clients[..CLIENTS].iter().map(ask)), change)?;
    let mut times_ms = times_ms.concat();
    times_ms.sort_by(f64::total_cmp);
    let max_ms = *times_ms.last().context("no request was made")?;
    Ok(Slowest { p99_ms: times_ms[times_ms.len() * 99 / 100], max_ms })
}
