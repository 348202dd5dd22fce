//! The gateway's copy of one database's code, kept in pages. It does no IO: it names the next short query, and takes the answer.
//!
//! A pass over a system catalog asks for the version of each page, and reads only the pages that have changed. Any idle backend of the
//! database can take the next step, so no session has to wait for a whole pass.

use super::ask::Row;
use super::catalog::{Catalog, CatalogPart, ROUTINE_SOURCES, Version};
use super::sources::{LAST_SYSTEM_OID, PageSeen, SOURCES, Span, add_rows};
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A system catalog is checked again after this time for each of its pages, and at most once a second. That takes about 5 % of the time.
const REST_PER_PAGE: Duration = Duration::from_millis(50);
const REST_MIN: Duration = Duration::from_secs(1);
/// A system catalog with more pages is large. A session takes one step of its pass, and waits for no more.
const SMALL_PAGES_MAX: usize = 8;
/// A large system catalog is believed for this many rests, unless there is a reason for doubt.
const RESTS_BELIEVED: u32 = 3;
/// A longer pass has been left unfinished in between, so its first pages are old.
const PASS_TIME_MAX: Duration = Duration::from_secs(120);
/// The most pairs of an object and a word in its code. They take 64 MiB.
const USES_MAX: usize = 4 << 20;

/// How far a catalog can be relied on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trust {
    /// A system catalog has not been read to its end, or not lately.
    Unread,
    /// A large system catalog has changed, or may have, and its pass has not ended.
    Doubtful,
    /// A pass over a large system catalog is due.
    Aging,
    Current,
}

#[derive(Clone)]
struct Page {
    /// `None` for the rest of a page that was split.
    version: Option<Version>,
    part: Arc<CatalogPart>,
}

/// A changed page, which may need several queries.
struct Reading {
    page: Span,
    left: Span,
    version: Version,
    part: CatalogPart,
}

/// The copy of one system catalog.
#[derive(Default)]
struct Table {
    /// By their last ids.
    pages: BTreeMap<u32, Page>,
    /// The start of the pass that is under way, and the id up to which it has come.
    pass: Option<(Tick, u32)>,
    reading: Option<Reading>,
    /// The start of the last complete pass.
    checked_at: Option<Tick>,
    /// For a large system catalog this is the end of that pass, which takes long from a distant gateway.
    aged_from: Tick,
    expired_at: Tick,
    /// The pages differ from those in the catalog.
    is_changed: bool,
}

impl Table {
    fn is_small(&self) -> bool {
        self.pages.len() <= SMALL_PAGES_MAX
    }

    /// A pass that has begun after `now` is always enough, so that a stream of DDL keeps no session waiting.
    fn calc_trust(&self, now: Tick) -> Trust {
        let Some(checked_at) = self.checked_at else { return Trust::Unread };
        let (age, rest) = (now.since(self.aged_from), REST_MIN.max(REST_PER_PAGE * self.pages.len() as u32));
        let is_in_doubt = self.is_changed || checked_at <= self.expired_at.min(now);
        match () {
            () if age < rest && !is_in_doubt => Trust::Current,
            () if self.is_small() || age >= rest * RESTS_BELIEVED => Trust::Unread,
            () if is_in_doubt => Trust::Doubtful,
            () => Trust::Aging,
        }
    }

    fn awaits_build(&self) -> bool {
        self.is_changed && self.pass.is_none()
    }

    fn next_span(&self) -> Span {
        let after = self.pass.map_or(LAST_SYSTEM_OID, |(_, after)| after);
        Span { after, upto: self.pages.range(after + 1..).next().map_or(u32::MAX, |(upto, _)| *upto) }
    }

    fn on_version(&mut self, asked_at: Tick, PageSeen { upto, is_empty, version }: PageSeen) -> Option<()> {
        let page = Span { upto, ..self.next_span() };
        if upto <= page.after || upto > self.next_span().upto {
            return None;
        }
        self.pass.get_or_insert((asked_at, page.after));
        if is_empty && upto < u32::MAX {
            self.is_changed |= self.pages.remove(&upto).is_some();
        } else if self.pages.get(&upto).is_some_and(|known| known.version == Some(version)) {
            self.pass_page(upto, asked_at);
        } else if version.rows == 0 {
            self.put_page(upto, version, CatalogPart::default(), asked_at);
        } else {
            self.reading = Some(Reading { page, left: page, version, part: CatalogPart::default() });
        }
        Some(())
    }

    /// The rows come with the page's version in their own snapshot, because another member may have answered the earlier steps.
    fn on_rows(&mut self, asked_at: Tick, rows: &[Row], seen: PageSeen, uses_left: usize) -> Option<()> {
        let mut reading = self.reading.take()?;
        if seen.upto != reading.page.upto || (reading.left != reading.page && seen.version != reading.version) {
            return Some(());
        }
        (reading.version, reading.left.after) = (seen.version, add_rows(&mut reading.part, rows, reading.left)?);
        if reading.part.uses() > uses_left {
            return None;
        }
        if reading.left.after < reading.left.upto {
            self.reading = Some(reading);
        } else {
            self.put_page(reading.page.upto, reading.version, reading.part, asked_at);
        }
        Some(())
    }

    fn put_page(&mut self, upto: u32, version: Version, part: CatalogPart, now: Tick) {
        // The earlier page keeps its code until its rest has been read.
        if let Some((_, earlier)) = self.pages.range_mut(upto..).next() {
            earlier.version = None;
        }
        self.pages.insert(upto, Page { version: Some(version), part: Arc::new(part) });
        self.is_changed = true;
        self.pass_page(upto, now);
    }

    fn pass_page(&mut self, upto: u32, now: Tick) {
        let Some((began, _)) = self.pass.take() else { return };
        if upto < u32::MAX {
            self.pass = Some((began, upto));
        } else {
            self.checked_at = Some(began);
            self.aged_from = if self.is_small() { began } else { now.min(began + PASS_TIME_MAX) };
        }
    }

    fn calc_version(&self) -> Version {
        let add =
            |all: Version, one: Version| Version { rows: all.rows + one.rows, sum: all.sum.wrapping_add(one.sum) };
        self.pages.values().filter_map(|page| page.version).fold(Version::default(), add)
    }
}

pub enum Step {
    /// The versions of the next pages of these sources.
    Versions(Vec<(usize, Span)>),
    /// The unread rows of a source's page.
    Rows { source: usize, page: Span, left: Span },
    /// A new catalog from these parts, with the versions of the routines.
    Build(Vec<Arc<CatalogPart>>, [Version; ROUTINE_SOURCES]),
}

#[derive(Default)]
pub struct Mirror {
    tables: [Table; SOURCES.len()],
    pub catalog: Option<Arc<Catalog>>,
    /// Counts the steps. The answer to a step is void if another one has been taken since it was planned.
    pub steps: u64,
}

impl Mirror {
    /// Judges the first `sources` system catalogs.
    pub fn calc_trust(&self, sources: usize, now: Tick) -> Trust {
        let trust = self.tables[..sources].iter().map(|table| table.calc_trust(now)).min();
        trust.filter(|_| self.catalog.is_some()).unwrap_or(Trust::Unread)
    }

    /// Whether a pass over a large system catalog is due or under way.
    pub fn has_long_pass(&self, now: Tick) -> bool {
        self.tables.iter().any(|table| !table.is_small() && table.calc_trust(now) != Trust::Current)
    }

    /// Whether the catalog has all that the first `sources` system catalogs had at this time.
    pub fn is_checked_since(&self, sources: usize, time: Tick) -> bool {
        self.tables[..sources].iter().all(|table| table.checked_at > Some(time) && !table.is_changed)
    }

    pub fn expire(&mut self, sources: usize, now: Tick) {
        self.tables[..sources].iter_mut().for_each(|table| table.expired_at = now);
    }

    /// The next step for the first `sources` system catalogs, and whether a session should wait for it.
    pub fn plan(&self, sources: usize, now: Tick) -> Option<(Step, bool)> {
        let is_read = self.tables.iter().all(|table| table.checked_at.is_some());
        let tables = || self.tables.iter().enumerate().take(if is_read { sources } else { SOURCES.len() });
        let is_due = |table: &Table| !table.awaits_build() && table.calc_trust(now) != Trust::Current;
        // Before the first catalog, a second pass would only delay it.
        let due = || tables().filter(|(_, table)| is_due(table) && (is_read || table.checked_at.is_none()));
        let is_brief = due().any(|(_, table)| table.is_small());
        if is_read && !is_brief && tables().any(|(_, table)| table.awaits_build()) {
            let parts = self.tables.iter().flat_map(|table| table.pages.values()).map(|page| page.part.clone());
            return Some((
                Step::Build(parts.collect(), std::array::from_fn(|at| self.tables[at].calc_version())),
                true,
            ));
        }
        let chosen = || due().filter(|(_, table)| table.is_small() == is_brief);
        let step = match chosen().find_map(|(at, table)| Some((at, table.reading.as_ref()?))) {
            Some((source, reading)) => Step::Rows { source, page: reading.page, left: reading.left },
            None => Step::Versions(chosen().map(|(at, table)| (at, table.next_span())).collect()),
        };
        chosen().next().map(|_| (step, is_brief))
    }

    /// Takes the answer to a query that was sent at `asked_at`. Returns `None` if it is malformed, or if the code is too large.
    pub fn on_answer(&mut self, step: &Step, rows: &[Row], asked_at: Tick) -> Option<()> {
        self.steps += 1;
        match step {
            Step::Versions(spans) => spans
                .iter()
                .try_for_each(|(at, _)| self.tables[*at].on_version(asked_at, SOURCES[*at].read_page_version(rows)?)),
            Step::Rows { source, .. } => {
                let pages = self.tables.iter().flat_map(|table| table.pages.values());
                let uses_left = USES_MAX.saturating_sub(pages.map(|page| page.part.uses()).sum());
                self.tables[*source].on_rows(asked_at, rows, SOURCES[*source].read_page_version(rows)?, uses_left)
            }
            Step::Build(..) => None,
        }
    }

    pub fn on_built(&mut self, catalog: Arc<Catalog>) {
        (self.steps, self.catalog) = (self.steps + 1, Some(catalog));
        self.tables.iter_mut().for_each(|table| table.is_changed = false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn seen(upto: u32, rows: u64, sum: u64) -> PageSeen {
        PageSeen { upto, is_empty: rows == 0, version: Version { rows, sum } }
    }

    fn routine(id: u32, total: u32) -> [Row; 1] {
        [Row { kind: "vsql".into(), name: "f".into(), value: "select 1".into(), text: format!("{id} {id} {total}") }]
    }

    #[test]
    fn a_page_has_the_version_of_the_snapshot_that_gave_its_rows() {
        let (mut table, now) = (Table::default(), Tick::default() + SECOND);
        table.on_version(now, seen(u32::MAX, 1, 20)).unwrap();
        // A standby that lags answers this step.
        table.on_rows(now, &routine(20_000, 1), seen(u32::MAX, 1, 10), USES_MAX).unwrap();
        assert_eq!(table.calc_version(), Version { rows: 1, sum: 10 });

        table.on_version(now, seen(u32::MAX, 2, 40)).unwrap();
        table.on_rows(now, &routine(20_000, 2), seen(u32::MAX, 2, 40), USES_MAX).unwrap();
        table.on_rows(now, &routine(20_001, 1), seen(u32::MAX, 2, 30), USES_MAX).unwrap();
        assert!(table.reading.is_none() && table.calc_version().sum == 10, "the halves of a page differ");
    }

    #[test]
    fn a_slow_pass_over_a_large_catalog_is_believed_and_emptied_pages_go() {
        let (mut table, mut now) = (Table::default(), Tick::default());
        let ends = Vec::from_iter((20..40).map(|page| page * 1000).chain([u32::MAX]));
        for upto in &ends {
            now = now + SECOND;
            table.on_version(now, PageSeen { is_empty: false, ..seen(*upto, 0, 0) }).unwrap();
        }
        table.is_changed = false;
        assert_eq!(
            [1, 2, 4].map(|after| table.calc_trust(now + SECOND * after)),
            [Trust::Current, Trust::Aging, Trust::Unread]
        );
        ends.iter().for_each(|upto| table.on_version(now, seen(*upto, 0, 0)).unwrap());
        assert_eq!((table.pages.len(), table.pass), (1, None));
    }
}
