//! Walks through the databases for sequences and integer keys near their end, and for invalid indexes.
//! It reads one small page at a time. More databases or sequences make a pass longer, and never make it heavier.

use super::names::plain;
use crate::member::periodic::{Periodic, Turn};
use pgstead_replication::InstanceError;
use pgstead_replication::instance::{CatalogPage, SequenceUse};
use pgstead_types::{Finding, FindingCode};
use std::collections::BTreeMap;
use std::time::Duration;

const PAGE_EVERY: Duration = Duration::from_secs(2);
/// The rest after a pass is this many times the pass, and at least `REST_MIN`.
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_secs(60);
/// Without a new transaction ID, only an unlogged sequence can move.
const IDLE_REST: Duration = Duration::from_secs(3600);
/// A page can fail because a sequence was dropped or locked at that moment.
const ATTEMPTS: u8 = 3;
const WARNING_PERCENT: u8 = 75;
const ERROR_PERCENT: u8 = 95;
const NAMED_MAX: usize = 3;

#[derive(Default)]
pub struct CatalogWatch {
    listing: Periodic<Result<Vec<String>, InstanceError>>,
    reading: Periodic<Result<CatalogPage, InstanceError>>,
    /// The next transaction ID at the start of the last pass.
    begun_at_xid: Option<u32>,
    /// It counts the pages, so that a sleep in the middle of a pass does not lengthen the rest.
    took: Duration,
    /// The databases that this pass has left. It is reading the last one.
    left: Vec<String>,
    /// The sum of that database's pages so far.
    partial: CatalogPage,
    failures: u8,
    /// The last complete result of each database, and whether a later attempt has failed.
    databases: BTreeMap<String, (CatalogPage, bool)>,
    /// The fullest sequence in percent, and the number of invalid indexes. `None` until the first pass has ended.
    pub totals: Option<(u8, u32)>,
    pub findings: Vec<Finding>,
}

impl CatalogWatch {
    pub fn look(&mut self, turn: &Turn, next_xid: u32) {
        if let Some(Ok(mut names)) = self.listing.take() {
            names.sort();
            self.databases.retain(|name, _| names.binary_search(name).is_ok());
            (self.left, self.begun_at_xid, self.took) = (names, Some(next_xid), Duration::ZERO);
        }
        if let Some(read) = self.reading.take() {
            let member = turn.seen.member;
            self.note(read.inspect_err(|error| tracing::debug!(%error, %member, "cannot read a catalog now")).ok());
            self.took += PAGE_EVERY;
        }
        if !turn.may_start {
            return;
        }
        let instance = turn.instance.clone();
        if let Some(database) = self.left.last().filter(|_| self.reading.is_due(PAGE_EVERY)).cloned() {
            let after = self.partial.more_after.unwrap_or(0);
            self.reading.start(None, async move { instance.catalog_page(&database, after).await });
        } else if self.left.is_empty() && self.listing.is_due(self.calc_interval(next_xid)) {
            self.listing.start(None, async move { instance.user_databases().await });
        }
    }

    /// The time from the start of one pass to the start of the next.
    fn calc_interval(&self, next_xid: u32) -> Duration {
        let is_idle = self.findings.is_empty() && self.begun_at_xid == Some(next_xid);
        self.took + (self.took * REST_FACTOR).max(if is_idle { IDLE_REST } else { REST_MIN })
    }

    /// Takes the next page of the current database. `None` if it could not be read.
    fn note(&mut self, page: Option<CatalogPage>) {
        self.failures = if page.is_some() { 0 } else { self.failures + 1 };
        let has_failed = self.failures >= ATTEMPTS;
        match page {
            Some(page) => {
                let sum = &mut self.partial;
                sum.sequences.extend(page.sequences);
                keep_fullest(&mut sum.sequences, |one| one.percent);
                sum.invalid_indexes.extend(page.invalid_indexes);
                (sum.invalid_count, sum.more_after) = (sum.invalid_count + page.invalid_count, page.more_after);
                if sum.more_after.is_some() {
                    return;
                }
            }
            None if has_failed => self.failures = 0,
            None => return,
        }
        let (sum, Some(name)) = (std::mem::take(&mut self.partial), self.left.pop()) else { return };
        let held = self.databases.entry(name).or_default();
        match has_failed {
            true => held.1 = true,
            false => *held = (sum, false),
        }
        self.judge();
    }

    fn judge(&mut self) {
        let all = || self.databases.iter().map(|(name, (found, _))| (name, found));
        let mut sequences =
            Vec::from_iter(all().flat_map(|(name, found)| found.sequences.iter().map(move |one| (name, one))));
        keep_fullest(&mut sequences, |(_, one)| one.percent);
        let fullest = sequences.first().map_or(0, |(_, one)| one.percent);
        let invalid: u32 = all().map(|(_, found)| found.invalid_count).sum();
        let mut findings = Vec::new();
        if fullest >= WARNING_PERCENT {
            let near = sequences.iter().filter(|(_, one)| one.percent >= WARNING_PERCENT);
            let named = Vec::from_iter(near.map(|(name, one)| describe(name, one))).join(". ");
            let text = format!(
                "a sequence is near its end, and inserts fail when it or its column has no value left. {named}"
            );
            findings.push(match fullest >= ERROR_PERCENT {
                true => Finding::error(FindingCode::SequenceNearEnd, text),
                false => Finding::warning(FindingCode::SequenceNearEnd, text),
            });
        }
        if invalid > 0 {
            let each = all().flat_map(|(name, found)| {
                found.invalid_indexes.iter().map(move |index| format!("{} in database {}", plain(index), plain(name)))
            });
            let text = format!(
                "there are invalid indexes ({invalid}): {}. No query uses them, but writes still update them. Rebuild each with \
                 `REINDEX INDEX CONCURRENTLY`. If a unique index failed on duplicates, remove them first, or it fails again. \
                 Drop one whose name ends in _ccnew or _ccold with `DROP INDEX CONCURRENTLY`",
                Vec::from_iter(each.take(NAMED_MAX)).join(", ")
            );
            findings.push(Finding::warning(FindingCode::InvalidIndexes, text));
        }
        let unread = Vec::from_iter(self.databases.iter().filter(|(_, held)| held.1).map(|(name, _)| plain(name)));
        if !unread.is_empty() {
            let (count, named) = (unread.len(), unread[..unread.len().min(NAMED_MAX)].join(", "));
            let text = format!(
                "the sequences and indexes of some databases could not be read ({count}: {named}); pgstead retries"
            );
            findings.push(Finding::info(FindingCode::CatalogUnread, text));
        }
        self.findings = findings;
        if self.left.is_empty() || self.totals.is_some() {
            self.totals = Some((fullest, invalid));
        }
    }
}

fn keep_fullest<T>(all: &mut Vec<T>, percent: fn(&T) -> u8) {
    all.sort_by_key(|one| std::cmp::Reverse(percent(one)));
    all.truncate(NAMED_MAX);
}

fn describe(database: &str, used: &SequenceUse) -> String {
    let (sequence, percent, database) = (plain(&used.sequence), used.percent, plain(database));
    match used.column.as_ref().map(|(table, column)| (plain(table), plain(column))) {
        Some((table, column)) => format!(
            "Column {table}.{column} in database {database} has used {percent} % of its type, from sequence {sequence}: run \
             `ALTER TABLE {table} ALTER {column} TYPE bigint`, which locks and rewrites the table"
        ),
        None => format!(
            "Sequence {sequence} in database {database} has used {percent} % of its range: change its columns to bigint, and \
             run `ALTER SEQUENCE {sequence} AS bigint` or widen its own limit"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Severity;

    fn page(percent: u8, more_after: Option<u32>) -> Option<CatalogPage> {
        let sequences = vec![SequenceUse { percent, sequence: format!("s`{percent}\n"), column: None }];
        Some(CatalogPage { sequences, more_after, ..CatalogPage::default() })
    }

    #[test]
    fn pages_add_up_and_a_database_that_fails_keeps_its_last_result() {
        let mut watch = CatalogWatch { left: vec!["a".into(), "b".into()], ..CatalogWatch::default() };
        for read in [page(96, Some(7)), None, None, page(80, None)] {
            watch.note(read);
        }
        let found = &watch.findings[0];
        assert!(
            found.severity == Severity::Error && found.message.contains("Sequence s?80? in database b"),
            "{found:?}"
        );
        assert_eq!(watch.totals, None);
        watch.note(page(3, None));
        assert_eq!(watch.totals, Some((96, 0)));

        watch.left = vec!["b".into()];
        (0..ATTEMPTS).for_each(|_| watch.note(None));
        let codes = Vec::from_iter(watch.findings.iter().map(|finding| finding.code.as_str()));
        assert_eq!((codes, watch.left.len()), (vec!["sequence_near_end", "catalog_unread"], 0));

        watch.left = vec!["b".into()];
        watch.note(page(74, None));
        assert_eq!((watch.findings.len(), watch.totals), (0, Some((74, 0))));
    }

    #[test]
    fn a_finding_begins_with_its_subject_and_warns_of_duplicates() {
        let mut watch = CatalogWatch { left: vec!["a".into()], ..CatalogWatch::default() };
        watch.note(page(96, None).map(|page| CatalogPage { invalid_count: 1, ..page }));
        let (sequence, index) = (&watch.findings[0].message, &watch.findings[1].message);
        assert!(sequence.starts_with("a sequence is near its end"), "{sequence}");
        assert!(index.starts_with("there are invalid indexes") && index.contains("duplicates"), "{index}");
    }

    #[test]
    fn an_idle_cluster_and_a_long_pass_rest_longer() {
        let mut watch = CatalogWatch { begun_at_xid: Some(7), ..CatalogWatch::default() };
        assert_eq!((watch.calc_interval(7), watch.calc_interval(8)), (IDLE_REST, REST_MIN));
        watch.took = Duration::from_secs(800);
        assert_eq!(watch.calc_interval(8), Duration::from_secs(4000));
    }
}
