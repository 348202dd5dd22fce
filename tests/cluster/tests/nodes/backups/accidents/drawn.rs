//! Runs drawn accidents among other writers, and undoes them. A twin database gets the same writes without the accident.
//! Afterwards both are equal, or the report has named each difference. `ACCIDENT_SEEDS=1..101` chooses the accidents of the long test.

use super::schemas::{CLEAN_DATA, CLEAN_SCHEMA, Drawn, draw};
use super::{column, run_beside, twin, value};
use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::TableRecoveryView;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tokio_postgres::Client;

const EMPTY: &str = "reset role; set client_min_messages = error; select lo_unlink(oid) from pg_largeobject_metadata;
    drop schema if exists util, public cascade; create schema public authorization pg_database_owner;
    grant usage on schema public to public; comment on schema public is 'standard public schema'";
/// `{n}` is a number that no other write has. Each write needs the one before it.
const WRITES: [&str; 4] = [
    "insert into counter values ({n}, 1)",
    "insert into org (id, name) values ({n}, 'new {n}')",
    "insert into member (id, org, mail) overriding system value values ({n}, {n}, 'new{n}@x')",
    "insert into payment (id, day, member) values ({n}, {n} % 30, {n})",
];
const CLASHES: [&str; 3] = [
    "update member set code = 'late' where id = 5",
    "delete from org where id = 9",
    "update payment set sum = 1 where id = 6",
];

struct Scene {
    bed: Bed,
    /// Sessions in the database of the accident: one for the accident, and one for the other writers.
    live: Client,
    writer: Client,
    twin: Client,
    scratch: Client,
    number: AtomicU32,
}

impl Scene {
    async fn start() -> anyhow::Result<Self> {
        let bed = Bed::with_backups(1, "", "").await?;
        let live = bed.superuser("app", "app").await?;
        for statement in ["create role clerk", "create database twin owner app", "create database scratch owner app"] {
            column(&live, statement).await?;
        }
        let (writer, twin) = (bed.superuser("app", "app").await?, bed.superuser("app", "twin").await?);
        let scratch = bed.superuser("app", "scratch").await?;
        for session in [&live, &writer, &twin, &scratch] {
            column(session, "set search_path = public").await?;
        }
        Ok(Self { bed, live, writer, twin, scratch, number: AtomicU32::new(10_000) })
    }

    /// The twin gets only the writes that the application saw succeed.
    async fn write(&self, statement: &str) -> anyhow::Result<bool> {
        let is_done = self.writer.execute(statement, &[]).await.is_ok_and(|rows| rows > 0);
        if is_done {
            self.twin.execute(statement, &[]).await.context(statement.to_string())?;
        }
        Ok(is_done)
    }

    async fn write_round(&self) -> anyhow::Result<()> {
        let number = self.number.fetch_add(1, Ordering::Relaxed).to_string();
        for statement in WRITES {
            if !self.write(&statement.replace("{n}", &number)).await? {
                break;
            }
        }
        Ok(())
    }

    async fn among_writers<T>(&self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let is_done = AtomicBool::new(false);
        let writing = async {
            let mut pace = tokio::time::interval(std::time::Duration::from_millis(40));
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while !is_done.load(Ordering::Relaxed) {
                self.write_round().await?;
                pace.tick().await;
            }
            anyhow::Ok(())
        };
        let (done, written) = tokio::join!(async { (work.await, is_done.store(true, Ordering::Relaxed)).0 }, writing);
        written.and(done)
    }

    /// Returns the options that undo the accident.
    async fn run_accident(&self, Drawn { accident, by_name, .. }: &Drawn) -> anyhow::Result<String> {
        let is_script = [CLEAN_SCHEMA, CLEAN_DATA].contains(accident);
        let mut script = String::new();
        if is_script {
            script = run_beside(&self.live, "pg_dump", &Vec::from_iter(accident.split(' ')), "").await?;
            self.write("update member set price = 1 where id % 50 = 0").await?;
        }
        self.write_round().await?;
        let since = value(&self.live, "select replace(now()::text, ' ', 'T')").await?;
        let mut xid = String::new();
        if is_script {
            self.among_writers(run_beside(&self.live, "psql", &["-Xq", "-f", "-"], &script)).await?;
        }
        for transaction in accident.lines().filter(|_| !is_script) {
            xid = value(&self.live, &format!("{transaction}; select pg_current_xact_id()")).await?;
            self.write_round().await?;
        }
        if !by_name.is_empty() {
            return Ok(by_name.to_string());
        }
        let first = self.bed.find_losses(&format!("--database app --since {since} --limit 1000")).await?.losses.pop();
        Ok(format!("--undo {}", first.map_or(xid, |loss| loss.id.to_string())))
    }

    /// Returns whether the database equals its twin.
    async fn round(&self, drawn: &Drawn) -> anyhow::Result<bool> {
        for session in [&self.live, &self.twin] {
            column(session, &format!("{EMPTY}; {}; analyze org, member, payment, refund; reset role", drawn.schema))
                .await?;
        }
        let options = self.run_accident(drawn).await?;
        for statement in CLASHES.iter().filter(|_| drawn.clashes) {
            self.write(statement).await?;
        }
        let view = self.among_writers(self.bed.recover(&options)).await?;
        let found = twin::differences(&self.live, &self.twin, &self.scratch).await?;
        let unnamed = Vec::from_iter(found.iter().filter(|(name, _)| !is_named(&view, name)));
        // A write to a damaged row may have had other cascades than in the twin. The report cannot know those, but it must warn.
        let has_conflicts = view.rows.iter().any(|rows| rows.conflicts > 0);
        let is_follower = |name: &String| drawn.clashes && view.differs && !name.contains("; Type: ");
        ensure!(unnamed.iter().all(|(name, _)| is_follower(name)), "the report has not named {unnamed:#?}: {view:#?}");
        ensure!(
            !view.differs || !found.is_empty() || has_conflicts,
            "nothing differs, but the report says so: {view:#?}"
        );
        let is_ahead = "select nextval('org_id_seq') > 40 and nextval(pg_get_serial_sequence('member', 'id')) > 100";
        ensure!(value(&self.live, is_ahead).await? == "t", "a sequence would give a key again");
        let listed = Vec::from_iter(view.left_out.iter().map(|one| format!("{} {}", one.kind, one.name)));
        println!("  differs in {:?}; listed {listed:?}; conflicts: {has_conflicts}", Vec::from_iter(found.keys()));
        Ok(found.is_empty())
    }
}

/// `name` is a table, or the heading of an object in a dump.
fn is_named(view: &TableRecoveryView, name: &str) -> bool {
    let own = name.split("; Type: ").next().and_then(|name| name.rsplit([' ', '.']).next()).unwrap_or(name);
    let is_detached = view.left_out.iter().any(|one| one.kind == "table attach");
    let is_listed = view.left_out.iter().any(|one| one.name.contains(own))
        || view.notes.iter().any(|one| one.name.contains(name) && one.name.contains("have missed it"))
        || (is_detached && (name.contains("ATTACH;") || name.starts_with("public.payment_")));
    is_listed || view.rows.iter().any(|rows| rows.table == name && rows.conflicts > 0)
}

/// Returns the number of accidents after which the database has equalled its twin.
async fn undo_accidents(seeds: Range<u64>) -> anyhow::Result<usize> {
    let (scene, mut whole) = (Scene::start().await?, 0);
    for seed in seeds.clone() {
        if (seed - seeds.start).is_multiple_of(4) {
            scene.bed.take_backup().await?;
        }
        let drawn = draw(seed);
        println!(
            "seed {seed}: {:?} {}{}",
            drawn.accident,
            drawn.by_name,
            if drawn.clashes { " with a clash" } else { "" }
        );
        whole += usize::from(scene.round(&drawn).await.with_context(|| format!("seed {seed}: {}", drawn.accident))?);
    }
    Ok(whole)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drawn_drops_and_scripts_are_undone_or_their_differences_are_named() -> anyhow::Result<()> {
    undo_accidents(10..17).await.map(drop)
}

mod long {
    use anyhow::Context;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "takes some seconds for each accident"]
    async fn many_drawn_accidents_are_undone_or_their_differences_are_named() -> anyhow::Result<()> {
        let seeds = std::env::var("ACCIDENT_SEEDS").unwrap_or("1..45".into());
        let (first, end) = seeds.split_once("..").context("expected ACCIDENT_SEEDS such as 1..101")?;
        let seeds = first.parse::<u64>()?..end.parse()?;
        println!("{} of {} accidents were undone whole", super::undo_accidents(seeds.clone()).await?, seeds.count());
        Ok(())
    }
}
