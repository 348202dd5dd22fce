//! Changes a database with every kind of object during an import. After each change, pgstead must refuse the promotion, or Postgres' own
//! programs must find both sides equal. The judge knows nothing of the link's comparisons.

use super::steps::{ORDERS, Orders, becomes, bed, import_as, run};
use crate::support::{Bed, session};
use anyhow::{bail, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, run as run_program};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

/// A checksum of every relation with rows, and of the large objects.
const CHECKSUMS: &str = "SELECT concat(oid::regclass, ' ', query_to_xml(format(CASE relkind WHEN 'S' THEN 'SELECT last_value, is_called FROM %s'
        ELSE 'SELECT count(*), md5(string_agg(t::text, '''' ORDER BY t::text COLLATE \"C\")) FROM ONLY %s t' END, oid::regclass), true, true, ''))
    FROM pg_class WHERE relkind IN ('r', 'm', 'S') AND oid >= 16384 AND relnamespace::regnamespace::text !~ '^pgstead'
    UNION ALL SELECT concat(oid, ' ', lo_get(oid)) FROM pg_largeobject_metadata";

struct Move {
    bed: Bed,
    source: ForeignPostgres,
    /// The programs of the cluster's version.
    bin: PathBuf,
}

impl Move {
    async fn start(source_bin: &Path, versions: &[Pinned]) -> anyhow::Result<Self> {
        let (bed, source) =
            (bed(1, versions).await?, ForeignPostgres::start_with(source_bin, &[], "wal_level = logical").await?);
        source.sql("app", pgstead_cluster_tests::fixtures::awkward::EVERY_KIND).await?;
        session(&source.target("app", "app")).await?.batch_execute(ORDERS).await?;
        run(&bed, &format!("{} --allow-superuser admin", import_as("admin", &source, 1)?)).await?;
        Ok(Self { bed, source, bin: versions.last().map_or_else(postgres_bin, |version| version.bin())? })
    }

    /// Returns when the superuser's session has ended, because it would block the promotion.
    async fn on_source(&self, sql: &str) -> anyhow::Result<()> {
        let admin = self.source.session("app").await?;
        let pid: i32 = admin.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
        admin.batch_execute(sql).await?;
        drop(admin);
        let outside = self.source.session("postgres").await?;
        becomes(&self.bed, &outside, &format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}"), "0").await
    }

    async fn on_cluster(&self, sql: &str) -> anyhow::Result<()> {
        let sql = format!("SET SESSION AUTHORIZATION admin; {sql}");
        Ok(self.bed.superuser("app", "app").await?.batch_execute(&sql).await?)
    }

    async fn describe(&self, server: &str) -> anyhow::Result<BTreeSet<String>> {
        let output = async |program: &str, args: &[&str]| {
            run_program(
                &self.bin.join(program),
                &[args, &["--dbname", server]].concat(),
                &[("PGPASSWORD", ForeignPostgres::PASSWORD)],
            )
            .await?
            .output()
        };
        let dump =
            output("pg_dumpall", &["--schema-only", "--exclude-database=postgres", "--exclude-database=template1"])
                .await?;
        let lines: Vec<&str> = dump.lines().filter(|line| !line.starts_with(['\\', '-'])).collect();
        // An import takes REPLICATION from every role.
        let dump = lines.join(" ").replace("items.", "").replace(" NOREPLICATION", " REPLICATION");
        let dump = dump.replace(" WITH INHERIT TRUE", "");
        let has_none = |text: &str, parts: &[&str]| !parts.iter().any(|part| text.contains(part));
        let statements = dump.split("; ").filter_map(|statement| statement.split(" GRANTED BY ").next());
        let of_users = statements.filter(|text| has_none(text, &["pgstead_", "ROLE postgres"]));
        // Postgres itself prints the check on `reprinted` differently after a restore. The fence hides the source's limit.
        let parts = of_users.flat_map(|statement| statement.split(", "));
        let parts = parts.filter(|text| has_none(text, &["reprinted", "'b'::character", "CONNECTION LIMIT = "]));
        let mut all = BTreeSet::from_iter(parts.map(|text| text.trim().to_string()));
        let rows = output("psql", &["-XAt0", "--command", CHECKSUMS]).await?;
        all.extend(rows.split('\0').map(str::to_string));
        Ok(all)
    }

    async fn judge(&self) -> anyhow::Result<()> {
        let port = self.bed.client()?.cluster("app").await?.ports.postgres;
        let socket = self.bed.node(1).data_dir().join("run").join(self.bed.member_on("app", 1).await?.id.short());
        let cluster = format!("host={} port={port} user=postgres dbname=app", socket.display());
        let source = self.source.uri("app");
        let (there, here) = tokio::try_join!(self.describe(&source), self.describe(&cluster))?;
        ensure!(there.len() > 150, "the judge has seen too little: {there:?}");
        ensure!(there == here, "only on the source: {:#?}\nonly in the cluster: {:#?}", &there - &here, &here - &there);
        Ok(())
    }

    /// Returns the refusal. After a promotion, the sides are judged, and the source gets the writes back.
    async fn try_promotion(&self) -> anyhow::Result<Option<String>> {
        let said = self.bed.pgstead(&["cluster", "promote", "app"]).await?;
        if !said.succeeded() {
            return Ok(Some(said.stderr));
        }
        self.judge().await?;
        self.on_source("SELECT").await?;
        run(&self.bed, "link hand-back app").await.map(|_| None)
    }

    async fn make_changes(&self, seed: u64, count: usize) -> anyhow::Result<()> {
        let draw = |line: &str| BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, line));
        let mut changes: Vec<&str> =
            include_str!("changes.txt").lines().filter(|line| !line.starts_with('#')).collect();
        changes.sort_by_key(|line| draw(line));
        let orders = Orders::on(self.source.target("app", "app"));
        let mut last_refusal = String::new();
        for line in changes.into_iter().take(count) {
            let (on_cluster, on_source, cluster_repair, source_repair) = match line.split(" | ").collect::<Vec<_>>()[..]
            {
                // A cluster's spec may name extensions that the source lacks.
                ["one", sql] if draw(line) & 1 == 0 || sql.contains("EXTENSION") => ("", sql, sql, ""),
                ["one", sql] => (sql, "", "", sql),
                ["source", sql] => ("", sql, "", ""),
                ["both", sql, repair] => (sql, sql, "", repair),
                ["apart", sql, other, repair] => (other, sql, repair, ""),
                _ => bail!("cannot read: {line}"),
            };
            println!("seed {seed}: {line}");
            self.on_cluster(on_cluster).await?;
            self.on_source(on_source).await?;
            let Some(refusal) = self.try_promotion().await? else { continue };
            println!("{refusal}");
            let reason = refusal.split_once("the writes stay with").map_or("", |(_, reason)| reason);
            ensure!(!line.starts_with("source") && !reason.is_empty(), "a needless refusal: {refusal}");
            ensure!(
                !reason.lines().any(|said| last_refusal.contains(said.trim())),
                "the last repair has not helped: {refusal}"
            );
            last_refusal = reason.to_string();
            self.on_cluster(cluster_repair).await?;
            self.on_source(source_repair).await?;
        }
        run(&self.bed, "cluster promote app --no-way-back").await?;
        orders.are_all_in(&self.bed, &self.bed.superuser("app", "app").await?).await?;
        self.judge().await
    }
}

#[tokio::test]
async fn each_change_during_an_import_is_carried_or_refused() -> anyhow::Result<()> {
    Move::start(&postgres_bin()?, &[]).await?.make_changes(1, 12).await
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "makes every change"]
    async fn every_change_is_carried_or_refused() -> anyhow::Result<()> {
        Move::start(&postgres_bin()?, &[]).await?.make_changes(2, usize::MAX).await
    }

    #[tokio::test]
    #[ignore = "makes every change"]
    async fn every_change_is_carried_or_refused_between_two_versions() -> anyhow::Result<()> {
        Move::start(&Pinned::V15.bin()?, &[Pinned::V17]).await?.make_changes(3, usize::MAX).await
    }

    /// The import is refused if `link/catalogs.rs` has not classified a catalog of this version.
    #[tokio::test]
    #[ignore = "needs the newest Postgres"]
    async fn the_newest_postgres_has_no_unknown_catalog() -> anyhow::Result<()> {
        Move::start(&Pinned::V18.bin()?, &[Pinned::V18]).await?.make_changes(4, 12).await
    }
}
