//! The order of an undo in the running cluster: first everything that needs no lock, and then one transaction.

use super::changes::{self, Changes};
use super::shadow::Shadows;
use super::spool::{Reading, Sequence, Spool};
use super::target::{self, Target};
use super::{apply, foreign_keys, moved_rows, samples};
use crate::instance::InstanceConfig;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::table_recovery::definitions::{Builder, Phase};
use crate::instance::table_recovery::dump::whole;
use crate::instance::table_recovery::session::{Result, Session, obstacle};
use crate::instance::table_recovery::waits::Waits;
use crate::instance::table_recovery::{as_owner, entries, parts, plan};
use crate::remote::quote_literal;
use pgstead_types::Bytes;
use pgstead_types::backups::{LeftOut, RecoveryReport, Returned};
use pgstead_types::server_address::ServerAddress;
use std::collections::BTreeSet;

/// A row is written to the leader's disk about this often: twice into temporary tables, into its table, and into the WAL.
const COPIES: u64 = 5;
/// Each round finds the rows that refer to those of the round before. A longer chain is a table that refers to itself.
const ROUNDS_MAX: u32 = 32;
/// Of a run.
const TRANSACTIONS_SHOWN: usize = 30;
/// Of one transaction, and of the other work during a run.
const TABLES_SHOWN: usize = 8;

pub(in crate::instance::table_recovery) struct Undoing<'a> {
    waits: Waits<'a>,
    work: Work<'a>,
}

struct Work<'a> {
    cluster: Session<'a>,
    reading: Reading,
    changes: Changes,
    targets: Vec<Target>,
    /// As far as it is known before the transaction.
    report: RecoveryReport,
}

fn listed(kind: &str, name: String) -> LeftOut {
    LeftOut { kind: kind.into(), name, sql: String::new() }
}

fn some_of(names: &[String]) -> String {
    match names.split_at(names.len().min(TABLES_SHOWN)) {
        (shown, []) => shown.join(", "),
        (shown, others) => format!("{}, and {} more", shown.join(", "), others.len()),
    }
}

impl<'a> Undoing<'a> {
    /// `cluster` is a session in the database at `address`. This changes only temporary tables.
    pub async fn prepare(
        config: &InstanceConfig,
        cluster: Session<'a>,
        address: &ServerAddress,
        room: Option<Bytes>,
        progress: CloneProgress<'_>,
    ) -> Result<Self> {
        let (mut reading, mut waits) = (Reading::load(config).await?, Waits::new(cluster, address).await?);
        let size = Bytes(reading.images.iter().flat_map(|image| &image.chunks).map(|chunk| chunk.bytes as u64).sum());
        if let Some(free) = room.filter(|free| free.0 < size.0.saturating_mul(COPIES)) {
            let needed = Bytes(size.0.saturating_mul(COPIES));
            return Err(obstacle(format!(
                "the undo needs up to {needed}, and a member's pool can spare only {free}; make room first"
            )));
        }
        let mut live = Vec::new();
        if !reading.before.is_empty() {
            live = entries::read_live(config, cluster, address).await?;
            parts::add(cluster, &mut live, |table| reading.defined.contains(&table.key())).await?;
        }
        let mut changes = changes::plan(std::mem::take(&mut reading.before), &reading.after, &live, &reading.defined);
        // A materialized view that the accident has created again has the rows of the damaged tables.
        let remaining =
            BTreeSet::from_iter(reading.after.iter().filter(|entry| entry.is_relation()).map(|entry| entry.oid));
        let present = BTreeSet::from_iter(live.iter().filter(|entry| entry.is_relation()).map(|entry| entry.names().1));
        let replaced = changes
            .plan
            .entries
            .iter()
            .filter(|entry| entry.kind == "MATERIALIZED VIEW" && !remaining.contains(&entry.oid));
        let replaced = &BTreeSet::from_iter(replaced.map(|entry| entry.names().1)) & &present;
        let taken = || changes.plan.taken.iter().map(|at| &changes.plan.entries[*at]);
        let created = BTreeSet::from_iter(taken().filter(|entry| entry.is_relation()).map(|entry| entry.names().1));
        changes.plan.relations.extend(
            reading
                .materialized_views
                .drain(..)
                .filter(|view| created.contains(&view.name) || replaced.contains(&view.name)),
        );
        let mut report = RecoveryReport { size, ..plan::describe(&changes.plan, &changes.left_out, false) };
        report.left_out.extend(reading.unlogged.iter().map(|name| listed("rows of unlogged table", name.clone())));
        report
            .removed
            .extend(changes.removed.iter().map(|entry| entry.names()).map(|(kind, name)| Returned { kind, name }));
        cluster.run("prepare the undo", &format!("{}; {}", as_owner::FUNCTIONS, target::FUNCTIONS)).await?;
        let (spool, left_out) = (Spool::open(config)?, &mut report.left_out);
        let targets = Shadows { cluster, waits: &mut waits, reading: &reading, spool, left_out }
            .make_all(&created, progress)
            .await?;
        let mut work = Work { cluster, reading, changes, targets, report };
        work.list_unfilled_columns();
        work.add_notes();
        work.keep_moved_rows().await?;
        Ok(Self { waits, work })
    }

    /// The report of a dry run. It does not know the rows and the objects that Postgres would refuse.
    pub async fn describe(&self) -> Result<RecoveryReport> {
        let (mut report, plan) = (self.work.report.clone(), &self.work.changes.plan);
        let Work { reading, changes, .. } = &self.work;
        // A foreign key locks both of its tables.
        let keys = plan.taken.iter().map(|at| &plan.entries[*at]).filter(|entry| entry.kind == "FK CONSTRAINT");
        let changed = plan.taken.iter().chain(keys.flat_map(|key| &key.needs)).map(|at| whole(&plan.entries, *at));
        let changed = changed.filter(|table| !plan.taken.contains(table)).map(|table| &plan.entries[table]);
        let dropped =
            changes.removed.iter().filter_map(|entry| Some(&reading.after[whole(&reading.after, entry.home?)]));
        let tables = BTreeSet::from_iter(
            changed.chain(dropped).filter(|entry| entry.kind == "TABLE").map(|table| table.names().1),
        );
        let why = "a definition changes, so other sessions may wait until the undo commits";
        report.notes.extend(tables.iter().map(|table| listed("lock on table", format!("{table} ({why})"))));
        self.work.add_rows(&mut report).await?;
        Ok(report)
    }

    /// Makes all changes, and leaves the transaction open.
    pub async fn run(&mut self, config: &InstanceConfig, database: &str) -> Result<RecoveryReport> {
        let begin = "BEGIN; SET CONSTRAINTS ALL IMMEDIATE; SELECT pg_current_xact_id()";
        let transaction = self.work.cluster.run("begin the undo", begin).await?.concat().parse().ok();
        let report = loop {
            if let Some(report) = self.waits.attempt(Box::pin(self.work.change_all())).await? {
                break RecoveryReport { transaction, ..report };
            }
        };
        std::mem::take(&mut self.work.changes.expected).save(config, database, &report).await?;
        Ok(report)
    }
}

impl Work<'_> {
    /// A column can come back without its values: its table is unlogged, or has no key.
    fn list_unfilled_columns(&mut self) {
        let filled = self.targets.iter().flat_map(|target| target.filled.iter().map(|at| &target.columns[*at].name));
        let filled = BTreeSet::from_iter(filled.map(|name| format!(".{name}")));
        for entry in self.changes.plan.taken.iter().map(|at| &self.changes.plan.entries[*at]) {
            let has_values = !entry.exists && entry.part.as_ref().is_some_and(|part| part.stored.is_some());
            if has_values && !filled.iter().any(|name| entry.tag.ends_with(name)) {
                self.report.left_out.push(listed("values of column", entry.tag.clone()));
            }
        }
    }

    fn add_notes(&mut self) {
        let Self { reading, changes: Changes { plan, .. }, report, .. } = self;
        if !reading.added_objects.is_empty() {
            let name = format!("{} of them (the accident has made them, and they stay)", reading.added_objects.len());
            report.left_out.push(listed("large objects", name));
        }
        for at in plan.taken.iter().filter(|at| !plan.taken.contains(&whole(&plan.entries, **at))) {
            let (kind, name) = plan.entries[*at].names();
            if ["DEFAULT", "TRIGGER", "RULE"].contains(&plan.entries[*at].kind.as_str()) {
                report
                    .notes
                    .push(listed(&kind, format!("{name} (rows that were written since the accident have missed it)")));
            }
        }
        // Only time has put these together, so the user must be able to see a stranger among them.
        if reading.transactions.len() > 1 {
            let named = reading.transactions.iter().filter(|(_, tables)| !tables.is_empty());
            let mut others = reading.transactions.len();
            for (xid, tables) in named.take(TRANSACTIONS_SHOWN) {
                report.notes.push(listed("transaction", format!("{xid} is part of the run ({})", some_of(tables))));
                others -= 1;
            }
            let more = format!("not listed here: {others} of the run");
            report.notes.extend((others > 0).then(|| listed("transactions", more)));
        }
        if !reading.written_beside.is_empty() {
            let why = "other transactions have deleted or updated rows there during the run, and that stays. \
                If the script has done it, `backup find` lists them with --table, --since and --min-rows 1";
            report.notes.push(listed("tables", format!("{} ({why})", some_of(&reading.written_beside))));
        }
    }

    async fn keep_moved_rows(&self) -> Result {
        for _ in 0..ROUNDS_MAX {
            match moved_rows::check(self.cluster, &self.targets).await? {
                conflicts if conflicts.is_empty() => return Ok(()),
                conflicts => self.cluster.run("match the rows whose key has changed", &conflicts).await?,
            };
        }
        Err(obstacle("the accident has shifted keys onto each other, and later work has touched them; recover the tables with --as".into()))
    }

    async fn add_rows(&self, report: &mut RecoveryReport) -> Result {
        for target in self.targets.iter().filter(|target| target.copy.is_none()) {
            samples::add(self.cluster, target, report).await?;
        }
        Ok(())
    }

    async fn change_all(&self) -> Result<RecoveryReport> {
        let (cluster, mut report) = (self.cluster, self.report.clone());
        let mut builder = Builder { plan: &self.changes.plan, cluster, report: &mut report };
        let mut in_use = Vec::new();
        for entry in &self.changes.removed {
            in_use.extend(builder.attempt("drop it", &entry.drop).await?.map(|_| entry));
        }
        for (name, statement) in &self.changes.owners {
            builder.run_or_leave_out("owner of", name, statement).await?;
        }
        builder.create_phases(Phase::Schemas, Phase::Defaults).await?;
        builder.create_large_objects(&self.reading.removed_objects).await?;
        self.change_rows().await?;
        for target in &self.targets {
            let Some((table, copy)) = target.live.as_ref().zip(target.copy.as_ref()) else { continue };
            if let Some(why) =
                builder.attempt("create it", &apply::copy_statement(cluster, target, table, copy).await?).await?
            {
                builder.report.left_out.push(listed("table", format!("{copy} ({why})")));
            }
        }
        builder.create_phases(Phase::AfterRows, Phase::OnOtherTables).await?;
        builder.refresh_views().await?;
        // An object that the accident has changed may have used these.
        for entry in in_use {
            if builder.attempt("drop it", &entry.drop).await?.is_some() {
                builder.report.removed.retain(|one| (one.kind.clone(), one.name.clone()) != entry.names());
            }
        }
        for Sequence { name, last_value, is_called, is_replaced } in &self.reading.sequences {
            // A sequence never goes back. The WAL has a value that is up to 32 and a cache ahead, which is no sign of a reset.
            let ahead = if *is_replaced { "0" } else { "seqcache + 32" };
            let advance = format!(
                "SELECT setval(seqrelid, {last_value}, {is_called}) FROM pg_sequence WHERE seqrelid = to_regclass({})
                   AND coalesce(({last_value}::numeric - pg_sequence_last_value(seqrelid)) / seqincrement > {ahead}, {is_called} OR {is_replaced})",
                quote_literal(name)
            );
            builder.run_or_leave_out("value of sequence", name, &advance).await?;
        }
        self.add_rows(&mut report).await?;
        Ok(report)
    }

    /// Changes the rows again and again, each time without those that have broken a foreign key.
    async fn change_rows(&self) -> Result {
        let (cluster, doing) = (self.cluster, "change the rows");
        let tables = apply::find_tables(cluster, &self.targets).await?;
        for _ in 0..ROUNDS_MAX {
            cluster.run(doing, "SAVEPOINT rows").await?;
            apply::apply_all(cluster, &tables).await?;
            let conflicts =
                foreign_keys::check(cluster, &tables).await? + &moved_rows::check(cluster, &self.targets).await?;
            if conflicts.is_empty() {
                return cluster.run(doing, "RELEASE rows").await.map(drop);
            }
            cluster.run(doing, &format!("ROLLBACK TO rows; RELEASE rows; {conflicts}")).await?;
        }
        Err(obstacle(format!(
            "a chain of over {ROUNDS_MAX} restored rows refers to a row that was deleted since; undo that deletion first"
        )))
    }
}
