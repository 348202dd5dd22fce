//! Tests `backup find` and table recovery after random DDL and DML, across failovers, backups and a major upgrade.
//! The list must have exactly the losses that the test has committed, with the times and positions that `pg_waldump` shows.
//! A recovered table must equal the dump from just before its loss.
//!
//! `HISTORY_SEED` chooses another sequence, and `HISTORY_ROUNDS` makes it longer.

use crate::support::Random;
use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::view::DataLossView;
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::run_with;
use pgstead_types::Lsn;
use pgstead_types::backups::{LossFilter, Moment, ROWS_LEAST};
use std::collections::BTreeSet;
use tokio_postgres::{Client, SimpleQueryMessage};

const STEPS_IN_ROUND: usize = 14;
/// Few names, so that each is used several times.
const NAMES: [&str; 4] = ["public.t0", "public.t1", "side.t2", "side.t3"];

/// In statements, `{t}` is the table, `{s}` its schema, and `{n}` a number that no other step has.
const COLUMNS: &str = "(id serial constraint key{n} primary key, v int constraint sign{n} check (v >= 0), pad text)";
const PARTITIONS: &str = " partition by range (id); create table {s}.low{n} partition of {t} for values from (0) to (500); \
    create table {s}.high{n} partition of {t} default";
const PARTS: &str = "; create index by_v{n} on {t} (v); grant select on {t} to public; comment on table {t} is 'number {n}'; \
    alter table {t} enable row level security; create policy small on {t} using (v < {n}); \
    create trigger quiet before update on {t} for each row execute function suppress_redundant_updates_trigger()";
/// Some values go to the TOAST table, whose rows are not the table's.
const FILL: &str = "insert into {t} (v, pad) select n, case when n % 50 = 0 \
    then (select string_agg(md5((n * m)::text), '') from generate_series(1, 200) m) else md5(n::text) end from generate_series(1, 1200) n";

/// Statements that lose nothing.
const HARMLESS: [&[&str]; 7] = [
    &["begin; drop table {t}; rollback"],
    &[
        "begin; savepoint s; truncate {t}; rollback to s; savepoint s; delete from {t}; rollback to s; comment on table {t} is '{n}'; commit",
    ],
    &["begin; delete from {t}; prepare transaction 'undone'", "rollback prepared 'undone'"],
    &["delete from {t} where id in (select id from {t} limit 3)", "vacuum analyze {t}"],
    &["create temp table scratch as select * from {t}", "drop table scratch", "reindex table {t}"],
    &["reset role", "vacuum full pg_class, pg_namespace, pg_inherits"],
    &["reset role", "checkpoint"],
];

/// The kind of loss, its statement, and the rows that it changes.
const LOSSES: [(&str, &str, &str); 7] = [
    ("drop table", "drop table {t}", ""),
    ("drop table", "drop table {t}", ""),
    ("drop schema", "drop schema side cascade; create schema side", ""),
    ("truncate", "truncate {t}", ""),
    ("rewrite", "alter table {t} add column c{n} float default random()", ""),
    ("delete", "delete from {t} where id % 3 = {n} % 3", "id % 3 = {n} % 3"),
    ("update", "update {t} set v = v + 1 where id % 2 = {n} % 2", "id % 2 = {n} % 2"),
];

/// The text before and after a loss, and the statement that commits it.
const FRAMES: [(&str, &str, &str); 4] = [
    ("", "", "commit"),
    ("savepoint s;", "; release s", "commit"),
    ("savepoint s; delete from {t}; rollback to s; savepoint s;", "; savepoint deeper", "commit"),
    ("", "", "prepare transaction 'loss'"),
];

/// A lost object as one line: kind, name, oid, and the number of rows if they are counted.
type Objects = BTreeSet<String>;

struct Expected {
    xid: u32,
    objects: Objects,
    /// The time and the position of the commit record, by `pg_waldump`.
    commit: (Moment, Lsn),
    /// The table and its partitions, the table first.
    names: Vec<String>,
    oid: String,
    dump: Vec<String>,
}

struct History {
    bed: Bed,
    /// The version that runs now, and the newest one, whose `pg_dump` reads all others.
    versions: (Pinned, Pinned),
    random: Random,
    steps: u64,
    expected: Vec<Expected>,
}

async fn column(session: &Client, sql: &str) -> anyhow::Result<Vec<String>> {
    let value = |message: SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_string),
        _ => None,
    };
    Ok(session.simple_query(sql).await.context(sql.to_string())?.into_iter().filter_map(value).collect())
}

async fn value(session: &Client, sql: &str) -> anyhow::Result<String> {
    column(session, sql).await?.pop().with_context(|| format!("no result of {sql}"))
}

fn objects_of(loss: &DataLossView) -> Objects {
    let lines = loss.objects.iter().map(|object| {
        let rows = Some(object.rows_text()).filter(|rows| rows.parse::<u64>().is_ok()).unwrap_or_default();
        format!("{} {} {} {rows}", object.kind, object.name(), object.oid).trim_end().to_string()
    });
    lines.collect()
}

impl History {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    async fn step(&mut self) -> anyhow::Result<()> {
        self.steps += 1;
        let (table, number, session) =
            (self.pick(&NAMES), self.steps.to_string(), self.bed.superuser("app", "app").await?);
        let schema = table.split('.').next().unwrap_or_default();
        let fill = |sql: &str| sql.replace("{t}", table).replace("{s}", schema).replace("{n}", &number);
        let exists = async |name: &str| {
            anyhow::Ok(value(&session, &format!("select to_regclass('{name}') is not null")).await? == "t")
        };
        column(&session, "set search_path = pg_catalog; set role app").await?;
        if !exists(table).await? {
            let create = ["create table {t} ", COLUMNS, self.pick(&["", "", PARTITIONS]), PARTS].concat();
            column(&session, &fill(&create)).await?;
        }
        column(&session, &fill(FILL)).await?;
        let other = self.pick(&NAMES);
        if other.starts_with(schema) && !exists(other).await? {
            let rename = format!("alter table {table} rename to {}", &other[schema.len() + 1..]);
            return column(&session, &rename).await.map(drop);
        }
        if self.random.below(3) == 0 {
            for statement in self.pick(&HARMLESS) {
                column(&session, &fill(statement)).await?;
            }
            return Ok(());
        }

        let (kind, statement, rows) = match self.pick(&LOSSES) {
            ("drop schema", ..) if schema != "side" => LOSSES[0],
            loss => loss,
        };
        let tree =
            "(select '{t}'::regclass::oid union select inhrelid from pg_inherits where inhparent = '{t}'::regclass)";
        let line = "concat_ws(' ', '{kind}', oid::regclass, oid)";
        let objects = match kind {
            "drop schema" => "select concat_ws(' ', 'drop table', oid::regclass, oid) from pg_class \
                where relnamespace = 'side'::regnamespace and relkind in ('r', 'p') union select 'drop schema side ' || 'side'::regnamespace::oid"
                .to_string(),
            "drop table" => format!("select {line} from pg_class where oid in {tree}"),
            "truncate" | "rewrite" => format!("select {line} from pg_class where oid in {tree} and relkind = 'r'"),
            _ => format!(
                "select {line} || ' ' || count(*) from (select tableoid as oid from {table} where {rows}) changed \
                 group by oid"
            ),
        };
        let objects = Objects::from_iter(column(&session, &fill(&objects.replace("{kind}", kind))).await?);
        let names =
            column(&session, &fill(&format!("select oid::regclass from pg_class where oid in {tree} order by oid")))
                .await?;
        let (oid, dump) =
            (value(&session, &fill("select '{t}'::regclass::oid")).await?, self.dump("app", &names).await?);

        let (before, after, commit) = self.pick(&FRAMES);
        let start = value(&session, "select pg_current_wal_insert_lsn()").await?;
        let work = format!("begin; {before} {statement} {after}; select pg_current_xact_id()");
        let xid = value(&session, &fill(&work)).await?.parse()?;
        column(&session, commit).await?;
        if commit != "commit" {
            column(&session, "commit prepared 'loss'").await?;
        }
        column(&session, "reset role").await?;
        let commit = self.commit_record(&session, &start, xid).await?;
        self.expected.push(Expected { xid, objects, commit, names, oid, dump });
        Ok(())
    }

    async fn commit_record(&self, session: &Client, start: &str, xid: u32) -> anyhow::Result<(Moment, Lsn)> {
        let end = value(session, "select pg_current_wal_flush_lsn()").await?;
        // Without the names of files, `pg_waldump` takes the segment size from any file, and a standby's may be all zeros.
        let files =
            column(session, &format!("values (pg_walfile_name('{start}')), (pg_walfile_name('{end}'))")).await?;
        let wal = value(session, "select current_setting('data_directory') || '/pg_wal'").await?;
        let args = ["-r", "Transaction", "-p", wal.as_str(), "-s", start, "-e", end.as_str(), &files[0], &files[1]];
        let records =
            run_with(&self.versions.0.bin()?.join("pg_waldump"), &args, &[("TZ", "UTC")], "").await?.output()?;
        let (plain, prepared) = (format!("tx: {xid:10},"), format!("desc: COMMIT_PREPARED {xid}: "));
        let found = records.lines().find_map(|line| {
            let (head, time) =
                line.split_once(&prepared).or(line.split_once("desc: COMMIT ").filter(|_| line.contains(&plain)))?;
            Some((time.split(';').next()?.parse().ok()?, head.split_once("lsn: ")?.1.split(',').next()?.parse().ok()?))
        });
        found.with_context(|| format!("pg_waldump shows no commit of {xid}: {records}"))
    }

    /// The lines of a dump, sorted and without the schema's name. WAL has a sequence's value only in steps of 32, so that is left out.
    async fn dump(&self, cluster: &str, names: &[String]) -> anyhow::Result<Vec<String>> {
        let session = self.bed.superuser(cluster, "app").await?;
        let host = value(&session, "show unix_socket_directories").await?;
        let to = format!("host={host} port={} dbname=app user=postgres", value(&session, "show port").await?);
        let args =
            Vec::from_iter(names.iter().flat_map(|name| ["-t", name.as_str()]).chain(["--strict-names", to.as_str()]));
        let text = run_with(&self.versions.1.bin()?.join("pg_dump"), &args, &[], "").await?.output()?;
        let schema = format!("{}.", names[0].split('.').next().unwrap_or_default());
        let is_compared =
            |line: &&str| !["--", "\\", "SELECT pg_catalog.setval"].iter().any(|start| line.starts_with(start));
        let mut lines = Vec::from_iter(text.lines().filter(is_compared).map(|line| line.replace(&schema, "")));
        lines.sort();
        Ok(lines)
    }

    async fn find(&self, table: Option<&str>) -> anyhow::Result<Vec<DataLossView>> {
        let filter =
            LossFilter { table: table.map(str::to_string), rows_min: Some(ROWS_LEAST), ..LossFilter::default() };
        let found = self.bed.client()?.losses("app", None, &filter, 1000).await?;
        ensure!(found.warnings.is_empty() && !found.more, "{:?}", found.warnings);
        Ok(found.losses.into_iter().rev().collect())
    }

    /// Returns the losses, oldest first.
    async fn check_list(&self) -> anyhow::Result<Vec<DataLossView>> {
        let found = self.find(None).await?;
        for (place, expected) in self.expected.iter().enumerate() {
            let loss =
                found.get(place).with_context(|| format!("{} is not listed: {:?}", expected.xid, expected.objects))?;
            let (listed, wanted) = ((loss.transaction, objects_of(loss)), (expected.xid, expected.objects.clone()));
            ensure!(listed == wanted, "expected {wanted:?}, found {listed:?}");
            // The header of a page may lie between the end of one record and the next record.
            let (at, gap) = (loss.at.parse::<Moment>().ok(), expected.commit.1.0.checked_sub(loss.id.0.lsn.0));
            ensure!(
                at == Some(expected.commit.0) && matches!(gap, Some(0 | 24 | 40)),
                "{loss:?} is at {:?}",
                expected.commit
            );
        }
        ensure!(found.len() == self.expected.len(), "the test has not done {:?}", found.last());

        let session = self.bed.superuser("app", "app").await?;
        for name in NAMES {
            let now = column(&session, &format!("select to_regclass('{name}')::oid")).await?;
            let listed = BTreeSet::from_iter(self.find(Some(name)).await?.iter().map(|loss| loss.transaction));
            for expected in self.expected.iter().filter(|it| it.names[0] == name || now.contains(&it.oid)) {
                ensure!(
                    listed.contains(&expected.xid),
                    "the search for {name} lacks {} {:?}",
                    expected.xid,
                    expected.objects
                );
            }
        }
        Ok(found)
    }

    async fn check_dump(&self, cluster: &str, names: &[String], expected: &Expected) -> anyhow::Result<()> {
        let found = self.dump(cluster, names).await?;
        let only_in = |one: &[String], other: &[String]| {
            Vec::from_iter(one.iter().filter(|line| other.binary_search(line).is_err()).take(5).cloned())
        };
        ensure!(
            found == expected.dump,
            "{names:?} from before {:?} lacks {:?}, and has {:?}",
            expected.objects,
            only_in(&expected.dump, &found),
            only_in(&found, &expected.dump)
        );
        Ok(())
    }

    async fn check_recovery(&self, loss: &DataLossView, expected: &Expected, schema: &str) -> anyhow::Result<()> {
        let recover =
            format!("cluster recover app --table {} --before {} --into-schema {schema}", expected.names[0], loss.id);
        self.bed.run_command(&recover).await?;
        let names = expected.names.iter().filter_map(|name| Some(format!("{schema}.{}", name.split_once('.')?.1)));
        let names = Vec::from_iter(names);
        self.check_dump("app", &names, expected).await?;
        // The sequence must be beyond every recovered key.
        self.bed.sql("app", &format!("insert into {} (v) values (1)", names[0])).await.map(drop)
    }
}

/// With two versions, the cluster is upgraded in the middle of the history.
async fn run_history(versions: &[Pinned], compression: &str, seed: u64, rounds: u64) -> anyhow::Result<()> {
    let chosen = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>()).context(name);
    let (random, rounds) = (Random(chosen("HISTORY_SEED", seed)?), chosen("HISTORY_ROUNDS", rounds)?);
    let (first, last) = (versions[0], versions[versions.len() - 1]);
    let options =
        format!("--postgres {} --set wal_compression={compression} --set max_prepared_transactions=2", &first.0[..2]);
    let bed = Bed::with_backups(3, &Pinned::node_config(versions)?, &options).await?;
    bed.sql("app", "create schema if not exists side").await?;
    let mut history = History { bed, versions: (first, last), random, steps: 0, expected: Vec::new() };
    for round in 1..=rounds {
        for _ in 0..STEPS_IN_ROUND {
            history.step().await.with_context(|| format!("step {}", history.steps))?;
        }
        history.check_list().await.with_context(|| format!("round {round}"))?;
        history.bed.wait_healthy("app", LATER).await?;
        if round == rounds {
            break;
        } else if first != last && round == rounds.div_ceil(2) {
            history
                .bed
                .run_command(&format!("cluster upgrade app --to {} --max-pause 10m --yes", &last.0[..2]))
                .await?;
            history.versions.0 = last;
        } else if round % 2 == 1 {
            history.bed.crash_leader("app").await?;
        } else {
            history.bed.take_backup().await?;
        }
        history.bed.wait_healthy("app", LATER).await?;
    }

    let found = history.check_list().await?;
    let place = history.random.below(found.len() as u64) as usize;
    history.bed.run_command(&format!("cluster restore app copy --before {}", found[place].id)).await?;
    // Just before COMMIT PREPARED, the transaction still holds its locks.
    let copy = history.bed.superuser("copy", "app").await?;
    for name in column(&copy, "select gid from pg_prepared_xacts").await? {
        column(&copy, &format!("rollback prepared '{name}'")).await?;
    }
    history.check_dump("copy", &history.expected[place].names, &history.expected[place]).await?;
    history.bed.run_command("cluster delete copy --now --yes").await?;
    // One loss from each part of the history.
    let part = found.len() as u64 / rounds;
    for round in 0..rounds {
        let place = (round * part + history.random.below(part)) as usize;
        history.check_recovery(&found[place], &history.expected[place], &format!("back{round}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losses_are_found_and_recovered_across_a_failover() -> anyhow::Result<()> {
    run_history(&[Pinned::V17], "lz4", 1, 2).await
}

mod long {
    use super::{Pinned, run_history};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a long history with an upgrade"]
    async fn losses_are_found_and_recovered_across_an_upgrade() -> anyhow::Result<()> {
        run_history(&[Pinned::V15, Pinned::V17], "pglz", 2, 4).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a long history"]
    async fn losses_are_found_and_recovered_on_postgres_18() -> anyhow::Result<()> {
        run_history(&[Pinned::V18], "zstd", 3, 4).await
    }
}
