//! Runs the copy as a hot standby, and stops its replay just before and just after each commit of the accident. Nothing else commits
//! between the two, so their difference is exactly that transaction's work, whatever other sessions did.

use super::feed::Feed;
use super::spool::{Image, Reading, Sequence, Spool};
use super::tables::{self, Table};
use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::table_recovery::large_objects::{METADATA, PAGES};
use crate::instance::table_recovery::session::{Result, SAME_TEXT, Session, obstacle, oid_array};
use crate::instance::table_recovery::{entries, parts, rows};
use crate::instance::upgrade::private_server::{self, PORT, PrivateServer};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::remote::quote_literal;
use futures::TryStreamExt;
use pgstead_types::backups::{AccidentStep, STANDBY_LIMITS_FILE};
use pgstead_types::{Lsn, Tick, Timeline};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

const FIRST_USER_OID: u32 = 16384;
const TUPLES_IN_QUERY: usize = 50_000;
const CHUNK_BYTES: usize = 4 << 20;
/// The sequence `c` belongs to one of the tables `$1`, or to a table of which that is a partition.
const OWNED: &str =
    "c.oid IN (SELECT objid FROM pg_depend WHERE classid = 1259 AND refclassid = 1259 AND deptype IN ('a', 'i')
    AND refobjid IN (SELECT coalesce(pg_partition_root(one), one) FROM unnest($1) one))";
/// One record may take long, such as the copy of a database.
const STALL_TIME_MAX: Duration = Duration::from_mins(30);

/// Postgres would log each look for more WAL. A constraint's expression is not planned without `constraint_exclusion`.
const STANDBY: &str =
    "hot_standby = on\nwal_retrieve_retry_interval = 5ms\nlog_min_messages = fatal\nconstraint_exclusion = off\n";

impl Instance {
    /// Replays this restored copy through an accident, and stores what [`Self::load_objects`] needs to undo it. The WAL must have no locks.
    /// Returns false if a table needs one of the `absent` files. Afterwards the copy cannot be replayed again.
    pub async fn read_accident(
        &self,
        (database, xid): (&str, u32),
        (steps, timeline): (&[AccidentStep], Timeline),
        written_beside: Vec<String>,
        absent: &BTreeSet<String>,
        progress: CloneProgress<'_>,
    ) -> Result<bool> {
        let config = InstanceConfig { port: PORT, ..(*self.config()).clone() };
        let first = steps.first().ok_or_else(|| obstacle("the accident has no transaction".into()))?.begin;
        let control = ControlData::read(&config).await?;
        private_server::configure(&config, &control).await?;
        let (data_dir, owner) = (config.data_dir.clone(), config.owner());
        on_disk("configure", &config.data_dir, move || {
            // Without this file, an interrupted restore is not resumed on WAL that is held back.
            atomic_files::remove(&data_dir.join("recovery.signal"))?;
            let settings =
                format!("{STANDBY}recovery_target_timeline = '{}'\ninclude '{STANDBY_LIMITS_FILE}'\n", timeline.0);
            atomic_files::replace(
                &data_dir.join("postgresql.auto.conf"),
                settings.as_bytes(),
                owner,
                Survives::Processes,
            )?;
            atomic_files::replace(&data_dir.join("standby.signal"), &[], owner, Survives::PowerLoss)
        })
        .await?;
        let feed = Feed::withhold(&config, first, control.segment_bytes).await?;
        // Dropping the server ends it at once. Its files are of no more use.
        let _server = PrivateServer::start(&config, "").await.map_err(|error| InstanceError::SingleUserMode {
            doing: "replay the WAL".into(),
            why: error.to_string(),
        })?;
        // The database may be created, renamed or opened in the WAL before the accident.
        let outside = Sql::connect(&config).await?;
        let (spool, reading) = (Spool::create(&config)?, Reading { xid, written_beside, ..Reading::default() });
        let mut reader =
            Reader { copy: Session::Copy(outside.client()), feed, spool, reading, earlier_objects: BTreeSet::new() };
        reader.replay_until(first).await?;
        let inside = Sql::try_connect_to(&config, database).await?;
        reader.copy = Session::Copy(inside.client());
        let is_whole = Box::pin(reader.read_all(&config, database, steps, absent, progress)).await?;
        if is_whole {
            reader.reading.save(&config).await?;
        }
        Ok(is_whole)
    }
}

struct Reader<'a> {
    copy: Session<'a>,
    feed: Feed,
    spool: Spool,
    reading: Reading,
    /// The large objects that a step has removed, or given another owner or grant.
    earlier_objects: BTreeSet<u32>,
}

fn with_numbers(oids: impl IntoIterator<Item = u32>, files: impl IntoIterator<Item = u32>) -> String {
    let [oids, files] = [Vec::from_iter(oids), Vec::from_iter(files)].map(|numbers| oid_array(&numbers));
    format!("c.oid = ANY ({oids}) OR relfilenode = ANY ({files})")
}

/// The conditions that find these row versions, or all rows.
fn conditions(tuples: Option<&[(u32, u16)]>) -> Vec<String> {
    let Some(tuples) = tuples else { return vec!["true".into()] };
    let listed = |some: &[&(u32, u16)]| {
        let all = Vec::from_iter(some.iter().map(|(block, line)| format!("\"({block},{line})\"")));
        format!("ctid = ANY ('{{{}}}'::tid[])", all.join(","))
    };
    let mut tuples = Vec::from_iter(tuples);
    tuples.sort_unstable();
    tuples.dedup();
    tuples.chunks(TUPLES_IN_QUERY).map(listed).collect()
}

/// Reads `(block,line)` from the front of a row.
fn split_ctid(row: &[u8]) -> Option<(u32, u16, &[u8])> {
    let end = row.iter().position(|byte| *byte == b')')?;
    let (block, line) = std::str::from_utf8(row.get(1..end)?).ok()?.split_once(',')?;
    Some((block.parse().ok()?, line.parse().ok()?, &row[end + 1..]))
}

impl Reader<'_> {
    async fn read_all(
        &mut self,
        config: &InstanceConfig,
        database: &str,
        steps: &[AccidentStep],
        absent: &BTreeSet<String>,
        progress: CloneProgress<'_>,
    ) -> Result<bool> {
        let (copy, doing) = (self.copy, "prepare the copy");
        self.reading.encoding = copy.run(doing, &format!("{SAME_TEXT}; SELECT getdatabaseencoding()")).await?.concat();
        let defined = BTreeSet::from_iter(steps.iter().flat_map(|step| step.defined.iter().copied()));
        let files = BTreeSet::from_iter(steps.iter().flat_map(|step| step.tuples.keys().copied()));
        self.reading.tables =
            tables::describe(copy, &with_numbers(defined.iter().copied(), files.iter().copied())).await?;
        let oids = oid_array(&Vec::from_iter(self.reading.tables.iter().map(|table| table.oid)));
        for sequence in tables::describe(
            copy,
            &format!("relkind = 'S' AND relpersistence = 'p' AND {}", OWNED.replace("$1", &oids)),
        )
        .await?
        {
            self.read_sequence(sequence, false).await?;
        }
        for step in steps {
            let is_changed =
                |table: &&Table| step.defined.contains(&table.oid) || step.tuples.contains_key(&table.file);
            let names = self
                .reading
                .tables
                .iter()
                .filter(is_changed)
                .filter(|table| table.kind == 'r')
                .map(|table| table.name.clone());
            self.reading.transactions.push((step.xid, names.collect()));
        }
        // Only a change of the catalogs, whose files have the low numbers, changes a definition.
        let has_definitions =
            !defined.is_empty() || files.iter().any(|file| *file < FIRST_USER_OID && ![PAGES, METADATA].contains(file));
        if has_definitions {
            let mut before = entries::read(config, copy, database).await?;
            let changed =
                Vec::from_iter(before.iter().filter(|entry| entry.is_relation() && defined.contains(&entry.oid)));
            self.reading.defined = changed.iter().map(|entry| entry.key()).collect();
            let views =
                Vec::from_iter(changed.iter().filter(|entry| entry.kind == "MATERIALIZED VIEW").map(|entry| entry.oid));
            self.reading.materialized_views = rows::list(copy, &views, &[]).await?;
            parts::add(copy, &mut before, |table| defined.contains(&table.oid)).await?;
            self.reading.before = before;
        }
        for (number, step) in steps.iter().enumerate() {
            progress((100 * number / steps.len()) as u8);
            let has_rows = step.tuples.keys().any(|file| *file >= FIRST_USER_OID || [PAGES, METADATA].contains(file));
            if (has_rows || !step.replaced.is_empty()) && !self.read_step(number, step, absent).await? {
                return Ok(false);
            }
        }
        if let Some(last) = steps.last().filter(|_| has_definitions) {
            self.replay_until(last.end).await?;
            let (mut after, keys) = (entries::read(config, copy, database).await?, &self.reading.defined);
            parts::add(copy, &mut after, |table| keys.contains(&table.key())).await?;
            self.reading.after = after;
        }
        Ok(true)
    }

    async fn replay_until(&mut self, end: Lsn) -> Result {
        self.feed.give_until(end).await?;
        let mut last = (Lsn(0), Tick::now());
        loop {
            let replayed = self.copy.run("follow the replay", "SELECT pg_last_wal_replay_lsn()").await?.concat();
            match replayed.parse().unwrap_or_default() {
                found if found == end => return Ok(()),
                found if found < end && found != last.0 => last = (found, Tick::now()),
                found if found < end && Tick::now().since(last.1) < STALL_TIME_MAX => {}
                found => return Err(InstanceError::RestoredElsewhere { found, expected: end }),
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    }

    async fn read_step(&mut self, number: usize, step: &AccidentStep, absent: &BTreeSet<String>) -> Result<bool> {
        self.replay_until(step.begin).await?;
        let touched = with_numbers(step.replaced.iter().copied(), step.tuples.keys().copied());
        let mut listed = BTreeMap::new();
        for table in tables::describe(self.copy, &touched).await? {
            if table.is_unlogged {
                self.reading.unlogged.extend((table.kind == 'r').then_some(table.name));
                continue;
            }
            if table.paths.iter().any(|path| absent.contains(path)) {
                return Ok(false);
            }
            // `COPY` of a whole table plans nothing, so no user's function runs as the superuser.
            let is_whole = step.replaced.contains(&table.oid) || table.plans_with_code;
            let tuples = step.tuples.get(&table.file).and_then(Option::as_ref).filter(|_| !is_whole);
            listed.insert(table.oid, tuples);
            let removed = tuples.map(|tuples| tuples.removed.as_slice());
            match (table.kind, table.oid) {
                ('S', _) => self.read_sequence(table, true).await?,
                (_, METADATA) => {
                    for condition in conditions(removed) {
                        self.reading.removed_objects.add(self.copy, &condition).await?;
                        let oids = self.list_large_objects(&condition).await?;
                        self.earlier_objects.extend(oids);
                    }
                }
                _ => {
                    self.read_image(Image { table, step: number, is_old: true, chunks: Vec::new() }, step, removed)
                        .await?
                }
            }
        }
        self.replay_until(step.end).await?;
        for table in tables::describe(self.copy, &touched).await? {
            let added = listed.get(&table.oid).copied().flatten().map(|tuples| tuples.added.as_slice());
            if table.oid == METADATA {
                for condition in added.map(|added| conditions(Some(added))).unwrap_or_default() {
                    let oids = self.list_large_objects(&condition).await?;
                    self.reading
                        .added_objects
                        .extend(oids.into_iter().filter(|oid| !self.earlier_objects.contains(oid)));
                }
            } else if table.kind == 'r' && !table.is_unlogged {
                self.read_image(Image { table, step: number, is_old: false, chunks: Vec::new() }, step, added).await?;
            }
        }
        Ok(true)
    }

    async fn list_large_objects(&self, condition: &str) -> Result<Vec<u32>> {
        let query = format!("SELECT oid FROM pg_largeobject_metadata WHERE {condition}");
        Ok(self.copy.run("list the large objects", &query).await?.iter().filter_map(|oid| oid.parse().ok()).collect())
    }

    async fn read_sequence(&mut self, sequence: Table, is_replaced: bool) -> Result {
        let read = format!("SELECT json_build_array(last_value, is_called) FROM {}", sequence.name);
        let value =
            serde_json::from_slice::<(i64, bool)>(self.copy.run("read a sequence", &read).await?.concat().as_bytes());
        let name = sequence.name;
        self.reading.sequences.extend(value.ok().map(|(last_value, is_called)| Sequence {
            name,
            last_value,
            is_called,
            is_replaced,
        }));
        Ok(())
    }

    /// Reads these row versions if they are visible, or else the whole table.
    async fn read_image(&mut self, mut image: Image, step: &AccidentStep, tuples: Option<&[(u32, u16)]>) -> Result {
        let (copy, Table { name, columns, .. }) = (self.copy, &image.table);
        let doing = format!("read the rows of {name}");
        let (unread, names) = (
            |error| copy.failed(&doing, error),
            Vec::from_iter(columns.iter().map(|one| one.name.as_str())).join(", "),
        );
        let (prefix, file) = (format!("{}\t{}\t", image.step, image.is_old), image.table.file);
        // A whole table has no `ctid`s. If it has updates, all its rows count as versions of one.
        let has_updates = step.tuples.get(&file) == Some(&None)
            || step.origins.range((file, 0, 0)..(file + 1, 0, 0)).next().is_some();
        let shared = if has_updates && !step.replaced.contains(&image.table.oid) { "all" } else { "\\N" };
        let tab = if columns.is_empty() { "" } else { "\t" };
        let mut rows = Vec::new();
        copy.run(&doing, "SET enable_seqscan = off").await?;
        for condition in conditions(tuples) {
            let source = match tuples {
                Some(_) if columns.is_empty() => format!("(SELECT ctid FROM ONLY {name} WHERE {condition})"),
                Some(_) => format!("(SELECT ctid, {names} FROM ONLY {name} WHERE {condition})"),
                None if columns.is_empty() => name.clone(),
                None => format!("{name} ({names})"),
            };
            let read = format!("COPY {source} TO STDOUT (ENCODING {})", quote_literal(&self.reading.encoding));
            let mut source = pin!(copy.client().copy_out(read.as_str()).await.map_err(unread)?);
            // Postgres sends each row in a message of its own.
            while let Some(row) = source.try_next().await.map_err(unread)? {
                let (origin, values) = match tuples.and_then(|_| split_ctid(&row)) {
                    Some((block, line, values)) => match step.origins.get(&(file, block, line)) {
                        Some((file, block, line)) => (format!("{file} {block} {line}"), values),
                        None => ("\\N".to_string(), values),
                    },
                    None => (format!("{shared}{tab}"), &row[..]),
                };
                [prefix.as_bytes(), origin.as_bytes(), values].iter().for_each(|part| rows.extend_from_slice(part));
                if rows.len() >= CHUNK_BYTES {
                    image.chunks.push(self.spool.append(std::mem::take(&mut rows)).await?);
                }
            }
        }
        copy.run(&doing, "RESET enable_seqscan").await?;
        if !rows.is_empty() {
            image.chunks.push(self.spool.append(rows).await?);
        }
        self.reading.images.push(image);
        Ok(())
    }
}
