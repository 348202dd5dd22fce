//! Keeps a link's subscriptions running, and reads their state.

use super::error::Result;
use super::fence::Fence;
use super::logins::{Login, keyed_hash};
use super::session::Session;
use super::sides::{Progress, Sides};
use super::subscription::row_of;
use super::tables::{Choice, linked};
use super::{checks, sequences, shape, suspension, take_back};
use crate::remote::quote_literal;
use pgstead_types::links::{LinkSeen, LinkState, Purpose};
use pgstead_types::majors;
use pgstead_types::{Bytes, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Reading a large schema takes a good part of a second.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
/// The progress of a copy needs the size of every table on both sides. It is measured again after this many times its duration.
const PROGRESS_EVERY: u32 = 20;
const DOING: &str = "read the state of the link";

impl Sides {
    pub async fn watch(&mut self) -> Result<LinkSeen> {
        if self.compared.as_ref().is_none_or(|(at, _)| Tick::now().since(*at) > COMPARE_EVERY) {
            let mut differences = Vec::new();
            for database in self.databases() {
                self.maintain(database).await?;
                differences.extend(self.align(database).await?);
            }
            self.compared = Some((Tick::now(), differences));
        }
        let mut seen = LinkSeen {
            differences: self.compared.clone().map(|(_, found)| found).unwrap_or_default(),
            ..LinkSeen::default()
        };
        for database in self.databases() {
            for side in self.publishers() {
                let (publisher, subscriber) = self.pair(side, database).await?;
                observe(&publisher, &subscriber, &self.slot(database), self.link.databases.len(), &mut seen).await?;
            }
            let reader = self.session(self.link.writer.other(), database).await?;
            if self.link.purpose.moves() && !reader.is_fenced().await? {
                seen.unfenced.push(reader.database.clone());
            }
        }
        if self.link.state == LinkState::Copying && self.link.purpose.copies() {
            let Progress { size, copied, .. } = self.observe_copy().await?;
            (seen.size, seen.copied) = (size, copied);
        }
        if self.unfenced != seen.unfenced {
            (self.unfenced, self.compared) = (seen.unfenced.clone(), None);
        }
        Ok(seen)
    }

    async fn observe_copy(&mut self) -> Result<Progress> {
        let begun = Tick::now();
        if let Some(last) = self.progress.filter(|last| begun.since(last.begun) < last.took * PROGRESS_EVERY) {
            return Ok(last);
        }
        let query = "SELECT srrelid::regclass, CASE WHEN srsubstate IN ('i', 'd') THEN pg_table_size(srrelid) END FROM pg_subscription_rel";
        let (mut size, mut copied) = (Bytes(0), Bytes(0));
        for database in self.databases() {
            let (writer, reader) = self.pair(self.link.writer, database).await?;
            let arrived: BTreeMap<String, String> =
                reader.rows(DOING, query).await?.into_iter().map(|[name, size]| (name, size)).collect();
            for table in writer.tables(&linked(Choice::of(&self.link))).await? {
                size.0 += table.size.0;
                copied.0 +=
                    arrived.get(&table.name).and_then(|size| size.parse().ok()).unwrap_or(u64::MAX).min(table.size.0);
            }
        }
        Ok(*self.progress.insert(Progress { begun, took: Tick::now().since(begun), size, copied }))
    }

    /// Also completes a cutover, or undoes the rest of an abandoned one.
    pub(super) async fn maintain(&mut self, database: usize) -> Result<()> {
        let slot = self.slot(database);
        if self.link.purpose.moves() {
            let (writer, reader) = self.pair(self.link.writer, database).await?;
            reader.drop_slots(&slot).await?;
            let limit = self.link.databases[database].connection_limit;
            for (session, replaced_limit) in [(&writer, None), (&reader, (!self.link.was_forced).then_some(limit))] {
                if session.fence_noted().await? == Fence::Unnoted {
                    take_back::ensure_function(session).await?;
                    session.note_fence(replaced_limit).await?;
                }
            }
            if !reader.is_fenced().await? {
                // Somebody has let clients in, and they must not find the tables without their triggers, checks and row security.
                reader.disable_subscription(&slot).await?;
                return suspension::restore(&reader).await;
            }
            reader.reject_superusers().await?;
            if self.link.streams {
                suspension::suspend(&reader).await?;
            }
        }
        for side in self.publishers() {
            let subscriber = self.session(side.other(), database).await?;
            // Members move to other hosts. Only a superuser can read a subscription's connection string.
            let conninfo = self.conninfo(side, database, subscriber.major)?;
            let hash = keyed_hash(&self.link, conninfo.expose());
            if subscriber.notes("conninfo").await?.get(&slot) != Some(&hash) {
                let alter = format!("ALTER SUBSCRIPTION {slot} CONNECTION {}", quote_literal(conninfo.expose()));
                subscriber
                    .run_all("update the subscription", &[alter, subscriber.noting("conninfo", &slot, &hash)])
                    .await?;
            }
            subscriber.enable_subscription(&slot).await?;
        }
        Ok(())
    }

    /// Adds the new tables that both sides have, and returns the differences that are left.
    pub(super) async fn align(&mut self, database: usize) -> Result<Vec<String>> {
        if !self.link.streams {
            return Ok(Vec::new());
        }
        let (writer, reader) = self.pair(self.link.writer, database).await?;
        let mut found = Vec::new();
        if self.link.purpose.moves() {
            // Clients may use this side, so its sequences are its own.
            if !reader.is_fenced().await? {
                return Ok(found);
            }
            suspension::follow(&writer, &reader).await?;
            found = shape::differences(&self.link, &writer, &reader).await?;
            if !found.is_empty() {
                return Ok(found);
            }
            // A forced promotion cannot read the sequences any more.
            sequences::copy(&writer, &reader).await?;
        }
        for table in self.unlinked(database).await? {
            found.extend(self.try_add(database, table).await?);
        }
        Ok(found)
    }

    /// The writer's tables whose changes do not reach the reader.
    pub(super) async fn unlinked(&mut self, database: usize) -> Result<BTreeSet<String>> {
        let (writer, reader) = self.pair(self.link.writer, database).await?;
        let carried = &writer.published().await? & &reader.subscribed(&self.slot(database)).await?;
        Ok(&writer.names(&format!("{} c", linked(Choice::of(&self.link)))).await? - &carried)
    }

    /// Returns the reason if the table cannot be added.
    async fn try_add(&mut self, database: usize, table: String) -> Result<Option<String>> {
        let (side, slot, doing) = (self.link.writer, self.slot(database), "add a table to the link");
        let (writer, reader) = self.pair(side, database).await?;
        if self.link.purpose == Purpose::TwoWay {
            return Ok(Some(format!("table {table} is newer than this two-way link, and needs a link of its own")));
        }
        let there = format!("pg_class WHERE oid = to_regclass({}) AND relkind = 'r'", quote_literal(&table));
        if !reader.exists(doing, &there).await? || reader.has_rows(&table).await? {
            return Ok(Some(format!("table {table} is new, and needs an empty table on the subscriber")));
        }
        let tables = BTreeSet::from([table]);
        if let Some(obstacle) = checks::of_tables(&writer, Choice::Named(&tables)).await?.pop() {
            return Ok(Some(obstacle));
        }
        if self.is_cluster(side) {
            writer.grant("SELECT", &tables, &Login::Reader.role(&writer.link)).await?;
        }
        // The first refresh forgets a dropped table of the same name. Postgres would not copy the new one otherwise.
        let refresh = format!("ALTER SUBSCRIPTION {slot} REFRESH PUBLICATION");
        reader.run(doing, &refresh).await?;
        writer.publish(&tables).await?;
        if self.is_cluster(side.other()) {
            reader.let_applier_write(&tables).await?;
        }
        reader.run(doing, &refresh).await?;
        Ok(None)
    }
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_default()
}

async fn observe(
    publisher: &Session,
    subscriber: &Session,
    slot: &str,
    databases: usize,
    seen: &mut LinkSeen,
) -> Result<()> {
    let errors = match majors::SUBSCRIPTION_STATISTICS.is_in(subscriber.major) {
        false => "0".to_string(),
        true => format!(
            "SELECT sum(apply_error_count + sync_error_count) FROM pg_stat_subscription_stats WHERE subname = '{slot}'"
        ),
    };
    let state = format!(
        "SELECT count(*) - 1, count(*) FILTER (WHERE srsubstate <> 'r'), ({errors}), current_setting('max_logical_replication_workers')
         FROM pg_subscription_rel WHERE srsubid = (SELECT oid FROM {})",
        row_of(slot)
    );
    let [tables, copying, errors, workers] = subscriber.row(DOING, &state).await?.map(|text| number(&text));
    seen.tables += tables;
    seen.tables_ready += tables.saturating_sub(copying);
    seen.errors += errors;
    let state = format!(
        "SELECT active, pg_current_wal_lsn() - confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '{slot}' AND restart_lsn IS NOT NULL"
    );
    let found = publisher.rows::<2>(DOING, &state).await?.pop();
    seen.lag = seen.lag.max(Bytes(found.as_ref().map_or(0, |[_, lag]| number(lag))));
    seen.is_disconnected |= found.as_ref().is_none_or(|[active, _]| active != "t");
    let why = match found {
        None => {
            "the publisher has lost the slot, by a failover or its limit for WAL. Changes are missing, so the link must be made again".to_string()
        }
        Some(_) if workers < databases as u64 => format!(
            "the subscriber has max_logical_replication_workers = {workers}; set it to {}, and restart the cluster",
            databases + 3
        ),
        Some(_) => return Ok(()),
    };
    seen.stopped = Some(why);
    Ok(())
}
