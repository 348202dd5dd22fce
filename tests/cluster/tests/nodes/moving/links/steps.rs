//! A source like a managed service, writers on both sides of a link, and the commands that the tests share.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::ensure;
use pgstead_api::links::LinkView;
use pgstead_cluster_tests::fixtures::{Contents, Pinned, awkward};
use pgstead_cluster_tests::{ForeignPostgres, Setup, Target};
use pgstead_types::Tick;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_postgres::Client;

pub const ORDERS: &str = "CREATE TABLE orders (id bigserial PRIMARY KEY, side int)";
/// Counts the objects of links on a server.
pub const TRACES: &str =
    "(SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical') + (SELECT count(*) FROM pg_publication)
    + (SELECT count(*) FROM pg_subscription) + (SELECT count(*) FROM pg_namespace WHERE nspname ~ '^pgstead')
    + (SELECT count(*) FROM pg_roles WHERE rolname ~ '^pgstead_link_')";

/// Without versions, the nodes use the machine's Postgres.
pub async fn bed(nodes: usize, versions: &[Pinned]) -> anyhow::Result<Bed> {
    let programs = if versions.is_empty() { String::new() } else { Pinned::node_config(versions)? };
    Bed::start_with(Setup { nodes, config: programs, ..Setup::default() }.with_short_waits()).await
}

/// Its ordinary role `postgres` has the rights that providers give to their customers.
pub async fn source(bin: &Path) -> anyhow::Result<ForeignPostgres> {
    let source = ForeignPostgres::start_with(bin, &[], "wal_level = logical").await?;
    session(&source.target("app", "app")).await?.batch_execute(&format!("{}; {ORDERS}", awkward::OBJECTS)).await?;
    source.sql("app", awkward::ROLES).await?;
    let rights = "LOGIN REPLICATION BYPASSRLS CREATEROLE IN ROLE app, pg_signal_backend";
    source.sql("app", &format!("CREATE ROLE postgres {rights} PASSWORD '{}'", ForeignPostgres::PASSWORD)).await?;
    Ok(source)
}

pub fn import_as(role: &str, source: &ForeignPostgres, members: u8) -> anyhow::Result<String> {
    let file = source.address_file(&source.uri("app").replace(ForeignPostgres::SUPERUSER, role))?;
    Ok(format!("cluster import app --logical --members {members} --from-file {file}"))
}

async fn said(bed: &Bed, line: &str, succeeds: bool) -> anyhow::Result<String> {
    let said = bed.pgstead(&Vec::from_iter(line.split_whitespace())).await?;
    let all = format!("{}{}", said.stderr, said.stdout);
    println!("$ {line}\n{all}");
    ensure!(said.succeeded() == succeeds && !all.contains(ForeignPostgres::PASSWORD), "{line}: {all}");
    Ok(all)
}

pub async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    said(bed, line, true).await
}

pub async fn refused(bed: &Bed, line: &str, texts: &[&str]) -> anyhow::Result<String> {
    let all = said(bed, line, false).await?;
    ensure!(texts.iter().all(|text| all.contains(text)), "expected {texts:?}: {all}");
    Ok(all)
}

/// Waits until an expression has the expected value.
pub async fn becomes(bed: &Bed, client: &Client, expression: &str, expected: &str) -> anyhow::Result<()> {
    let has_value = async || {
        let row = client
            .query_one(&format!("SELECT ({expression})::text"), &[])
            .await
            .map_err(|error| format!("{error:?}"))?;
        let found: Option<&str> = row.get(0);
        if found == Some(expected) { Ok(()) } else { Err(format!("it is {found:?}")) }
    };
    bed.wait_for(&format!("{expression} is {expected}"), SOON, has_value).await
}

/// Waits until the only link has a property.
pub async fn link_is(bed: &Bed, holds: impl Fn(&LinkView) -> bool) -> anyhow::Result<LinkView> {
    let client = bed.client_of_any(&Vec::from_iter(1..=bed.nodes().len()))?;
    let look = async || {
        let link = client.links().await.map_err(|error| error.to_string())?.pop().ok_or("there is no link")?;
        if holds(&link) { Ok(link) } else { Err(format!("{link:?}")) }
    };
    bed.wait_for("the link's state", LATER, look).await
}

/// Leaves out the roles that differ by design.
pub async fn contents(client: &Client) -> anyhow::Result<Contents> {
    Ok(Contents::read(client).await?.without("imported_postgres").without("role admin").without("to admin"))
}

pub async fn imported(bed: &Bed) -> anyhow::Result<Target> {
    Ok(bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD))
}

/// One client for each side, which reconnects at once. A sequence gives the ids, so two open sides would repeat one.
pub struct Orders {
    /// The id, the side and the time of each acknowledged insert.
    acknowledged: watch::Sender<Vec<(i64, i32, Tick)>>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Orders {
    pub fn on(target: Target) -> Self {
        let mut orders = Self { acknowledged: Default::default(), stop: Default::default(), tasks: JoinSet::new() };
        orders.add(target);
        orders
    }

    pub fn add(&mut self, target: Target) {
        let (side, acknowledged, stop) = (self.tasks.len() as i32, self.acknowledged.clone(), self.stop.subscribe());
        self.tasks.spawn(async move {
            let mut open = None;
            while !*stop.borrow() {
                let insert = async {
                    let client = match open.take() {
                        Some(client) => client,
                        None => target.connect().await.ok()?,
                    };
                    let row =
                        client.query_one("INSERT INTO orders (side) VALUES ($1) RETURNING id", &[&side]).await.ok()?;
                    acknowledged.send_modify(|all| all.push((row.get(0), side, Tick::now())));
                    Some(client)
                };
                open = tokio::time::timeout(Duration::from_secs(30), insert).await.ok().flatten();
                tokio::time::sleep(Duration::from_millis(if open.is_some() { 30 } else { 100 })).await;
            }
        });
    }

    /// Waits for ten new rows on `side`, and returns the number that other sides took meanwhile.
    pub async fn go_on(&self, side: i32) -> anyhow::Result<usize> {
        let (mut rows, known) = (self.acknowledged.subscribe(), self.acknowledged.borrow().len());
        let enough = rows.wait_for(|all| all[known..].iter().filter(|row| row.1 == side).count() >= 10);
        let all = tokio::time::timeout(SOON, enough).await??;
        Ok(all[known..].iter().filter(|row| row.1 != side).count())
    }

    pub async fn go_only_to(&self, side: i32) -> anyhow::Result<()> {
        ensure!(self.go_on(side).await? == 0, "both sides take writes");
        Ok(())
    }

    /// Stops the clients, and waits until the database has every acknowledged row.
    pub async fn are_all_in(self, bed: &Bed, client: &Client) -> anyhow::Result<()> {
        self.stop.send_replace(true);
        self.tasks.join_all().await;
        let all = self.acknowledged.borrow().clone();
        println!(
            "{} rows; the longest pause was {:?}",
            all.len(),
            all.windows(2).map(|two| two[1].2.since(two[0].2)).max()
        );
        ensure!(BTreeSet::from_iter(all.iter().map(|row| row.0)).len() == all.len(), "an id was given twice");
        let rows: Vec<String> = all.iter().map(|(id, side, _)| format!("({id}, {side})")).collect();
        becomes(
            bed,
            client,
            &format!("ARRAY(SELECT r FROM (VALUES {} EXCEPT SELECT id, side FROM orders) r)", rows.join(",")),
            "{}",
        )
        .await
    }
}
