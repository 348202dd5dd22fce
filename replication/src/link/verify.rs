//! Compares one table on two servers at one moment. Writers of that table wait until both sides have their snapshots, and not for the hash.

use super::error::{LinkError, Result, obstacle, refuse_any};
use super::marker::await_marker_of;
use super::session::{SAME_TEXT, SLOW_TIME_MAX, Session};
use super::sides::Sides;
use super::tables::{Choice, STORED, Table, linked};
use crate::instance::LocalSql;
use crate::remote::quote_literal;
use crate::{InstanceConfig, InstanceError};
use pgstead_types::Tick;
use pgstead_types::links::Purpose;
use pgstead_types::server_address::ServerAddress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const DOING: &str = "compare a table";
/// The wait for the other side before the table is locked, and while it is.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(60);
const LOCKED_TIME_MAX: Duration = Duration::from_secs(5);
const TRIES: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compared {
    pub source_rows: u64,
    pub rows: u64,
    pub is_equal: bool,
}

impl Compared {
    fn of(source: &str, copy: &str) -> Self {
        let rows = |hash: &str| hash.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or_default();
        Self { source_rows: rows(source), rows: rows(copy), is_equal: !source.is_empty() && source == copy }
    }
}

/// The server ends the session if the controller stops, so the lock cannot stay.
fn lock(table: &str) -> String {
    format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '15s'; LOCK TABLE ONLY {table} IN SHARE MODE")
}

/// Also holds the table against `TRUNCATE`, which ignores snapshots. It fails for a view, whose functions would run in this session.
fn snapshot(table: &str) -> String {
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; LOCK TABLE ONLY {table} IN ACCESS SHARE MODE;
         SELECT 1 / count(*) FROM pg_class WHERE oid = {}::regclass AND relkind = 'r'",
        quote_literal(table)
    )
}

/// The query for the number of rows and the sum of their hashes. Neither the order of the rows nor that of the columns matters.
async fn hash_query(source: &Session, table: &str) -> Result<String> {
    let columns = format!(
        "SELECT string_agg(format('t.%I', attname), ', ' ORDER BY attnum) FROM pg_attribute
         WHERE attrelid = {}::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'",
        quote_literal(table)
    );
    let [columns] = source.row(DOING, &columns).await?;
    Ok(format!(
        "SELECT concat(count(*), ' ', sum(('x' || left(md5(convert_to(ROW({columns})::text,
           CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::name)), 16))::bit(64)::int8)) FROM ONLY {table} t"
    ))
}

async fn hash(session: &Session, query: &str) -> Result<String> {
    Ok(session.rows_within::<1>(DOING, query, SLOW_TIME_MAX).await?.concat().concat())
}

/// The sessions for comparing the tables of one database. The writer's come first.
pub struct Comparison {
    readers: [Session; 2],
    /// One for each side that takes writes.
    lockers: Vec<Session>,
}

impl Sides {
    /// The writer's linked tables, for each database. A move fails here if the reader lacks any other table that stores rows.
    pub async fn tables(&self) -> Result<Vec<Vec<Table>>> {
        let mut all = Vec::new();
        for database in self.databases() {
            let writer = self.visit(self.link.writer, database).await?;
            if self.link.purpose.moves() {
                let (reader, stored) = (self.visit(self.link.writer.other(), database).await?, format!("{STORED} c"));
                let missing = &writer.names(&stored).await? - &reader.names(&stored).await?;
                refuse_any(
                    missing.iter().map(|table| format!("table {table} is missing on the subscriber")).collect(),
                )?;
            }
            all.push(writer.tables(&linked(Choice::of(&self.link))).await?);
        }
        Ok(all)
    }

    pub async fn comparison(&self, database: usize) -> Result<Comparison> {
        let (writer, reader) = (self.link.writer, self.link.writer.other());
        let mut lockers = vec![self.visit(writer, database).await?];
        if self.link.purpose == Purpose::TwoWay {
            lockers.push(self.visit(reader, database).await?);
        }
        Ok(Comparison { readers: [self.visit(writer, database).await?, self.visit(reader, database).await?], lockers })
    }
}

impl Comparison {
    pub async fn compare(&self, table: &str) -> Result<Compared> {
        let [source, copy] = &self.readers;
        let query = hash_query(source, table).await?;
        for session in &self.readers {
            session.allow_reading(&BTreeSet::from([table.to_string()])).await?;
        }
        // In a two-way link, a lock also stops the apply worker. A row that is on its way then holds the marker back.
        let (tries, wait) =
            if self.lockers.len() == 1 { (TRIES, LOCKED_TIME_MAX) } else { (10 * TRIES, LOCKED_TIME_MAX / 5) };
        for tried in 1.. {
            self.catch_up(table, CATCH_UP_TIME_MAX).await?;
            let taken = self.take_snapshots(table, wait, tried as usize).await;
            for session in self.lockers.iter().chain(self.readers.iter().filter(|_| taken.is_err())) {
                session.run(DOING, "ROLLBACK").await?;
            }
            match taken {
                Ok(()) => break,
                Err(error) if tried == tries => return Err(error),
                Err(_) => {}
            }
        }
        let query = [query];
        let (wanted, held) = tokio::try_join!(source.read_and_roll_back(&query), copy.read_and_roll_back(&query))?;
        Ok(Compared::of(&wanted.concat(), &held.concat()))
    }

    async fn catch_up(&self, table: &str, time: Duration) -> Result<()> {
        for side in 0..self.lockers.len() {
            await_marker_of(table, &self.readers[side], &self.readers[1 - side], time).await?;
        }
        Ok(())
    }

    /// The sides take turns at being locked first, because only the first may be busy.
    async fn take_snapshots(&self, table: &str, wait: Duration, turn: usize) -> Result<()> {
        for side in (0..self.lockers.len()).map(|side| (side + turn) % self.lockers.len()) {
            self.lockers[side].run("lock a table", &lock(table)).await?;
            await_marker_of(table, &self.readers[side], &self.readers[1 - side], wait).await?;
        }
        for session in &self.readers {
            session.run(DOING, &snapshot(table)).await?;
        }
        Ok(())
    }
}

/// Compares a table of two sides that take no writes.
pub async fn compare_at_rest(source: &Session, copy: &Session, table: &str) -> Result<Compared> {
    let (tables, query) = ([table.to_string()], [hash_query(source, table).await?]);
    let (wanted, held) = tokio::try_join!(source.read(&tables, &query), copy.read(&tables, &query))?;
    Ok(Compared::of(&wanted.concat(), &held.concat()))
}

/// The tables of all databases of a server.
pub async fn tables_of_server(address: &ServerAddress) -> Result<Vec<Table>> {
    let databases = "SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1";
    let (mut all, logged) = (Vec::new(), format!("(SELECT * FROM {STORED} c WHERE relpersistence = 'p')"));
    for database in Session::open(address, "").await?.values("list the databases", databases).await? {
        all.extend(Session::open(&address.with_database(&database), "").await?.tables(&logged).await?);
    }
    Ok(all)
}

/// Compares a table of a physical standby on this node with its source.
pub async fn compare_with_standby(config: &InstanceConfig, address: &ServerAddress, table: &Table) -> Result<Compared> {
    let address = address.with_database(&table.database);
    let (source, locker) = tokio::try_join!(Session::open(&address, ""), Session::open(&address, ""))?;
    let standby = LocalSql::try_connect_to(config, &table.database).await.map_err(InstanceError::from)?;
    standby.values(DOING, SAME_TEXT).await?;
    let query = hash_query(&source, &table.name).await?;
    await_replay(&source, &standby, CATCH_UP_TIME_MAX).await?;
    locker.run("lock a table", &lock(&table.name)).await?;
    await_replay(&source, &standby, LOCKED_TIME_MAX).await?;
    source.run(DOING, &snapshot(&table.name)).await?;
    standby.values(DOING, &snapshot(&table.name)).await?;
    locker.run(DOING, "ROLLBACK").await?;
    let held = async { standby.values_within(DOING, &query, SLOW_TIME_MAX).await.map_err(LinkError::from) };
    // The source keeps its snapshot to the end, so that no vacuum there cancels the standby's query.
    let (wanted, held) = tokio::try_join!(hash(&source, &query), held)?;
    Ok(Compared::of(&wanted, &held.into_iter().flatten().collect::<String>()))
}

/// The marker is the commit of an empty transaction, which follows all earlier commits in the WAL.
async fn await_replay(source: &Session, standby: &LocalSql, time: Duration) -> Result<()> {
    let [position] = source.row(DOING, "SELECT pg_current_wal_insert_lsn(), txid_current()").await?;
    let (replayed, begun) = (format!("SELECT pg_last_wal_replay_lsn() >= {}", quote_literal(&position)), Tick::now());
    while standby.value(DOING, &replayed).await?.as_deref() != Some("t") {
        if Tick::now().since(begun) > time {
            return Err(obstacle(format!("the standby has not caught up within {} s", time.as_secs())));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}
