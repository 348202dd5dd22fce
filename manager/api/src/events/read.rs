//! Reads one page of events, forwards after a cursor or backwards from the newest event.

use super::filter::EventFilter;
use crate::backend::{Backend, Rejected};
use crate::view::{EventPage, EventView, EventsView};
use pgstead_types::WallTime;
use pgstead_types::record::{EVENTS_SKIPPED, EventRecord, Record};

/// One page reads at most about this many events of the journal, so that a search with few matches still answers within a second.
const SCANNED_MAX: usize = 50_000;

/// At most `limit` events after the sequence number `after`, oldest first. It does not wait.
///
/// `next_after` is the next cursor; it also passes the events that the filter has left out. If `more` is set, call again at once.
/// `missed` counts the events between `after` and `next_after` that neither this node nor its peers have.
pub async fn read_after(
    backend: &dyn Backend,
    filter: &EventFilter,
    after: u64,
    limit: usize,
) -> Result<EventsView, Rejected> {
    let mut page = EventPage::new(Some(after), None, limit);
    read_forward(backend, filter, &mut page).await?;
    Ok(page.view)
}

/// The sequence number of the oldest event in the record.
pub(crate) fn oldest_in(record: &Record) -> u64 {
    record.events.front().map_or(record.next_event, |event| event.sequence)
}

/// Continues the page up to the newest event. It reads the journal if the page's cursor is older than the record's events.
pub(crate) async fn read_forward(
    backend: &dyn Backend,
    filter: &EventFilter,
    page: &mut EventPage,
) -> Result<(), Rejected> {
    let record = backend.record();
    let (matcher, oldest) = (filter.at(&record), oldest_in(&record));
    let has_start = page.view.next_after.is_some() || page.since.is_some() || filter.by.is_some();
    let mut scanned = 0;
    while has_start && page.next() < oldest && !page.view.more {
        if scanned >= SCANNED_MAX {
            page.view.more = true;
            break;
        }
        let from = page.next();
        let events = backend.audit().journal(from, page.since.filter(|_| page.view.next_after.is_none())).await?;
        scanned += events.len();
        page.read(&record, events.iter().take_while(|event| event.sequence < oldest), &|event| matcher.wants(event));
        if page.next() == from {
            break;
        }
    }
    page.read_record(&record, &|event| matcher.wants(event));
    page.view.cursor_ahead = page.next() > record.next_event;
    Ok(())
}

/// The newest `count` events before the sequence number `before`, oldest first.
/// Without `before` and `since` it reads only the record, so that a page which asks each second costs no read of the disk.
pub(crate) async fn read_last(
    backend: &dyn Backend,
    filter: &EventFilter,
    count: usize,
    before: Option<u64>,
    since: Option<WallTime>,
) -> Result<EventsView, Rejected> {
    let record = backend.record();
    let matcher = filter.at(&record);
    let start = before.map_or(record.next_event, |before| before.min(record.next_event));
    let mut back = Backwards { found: Vec::new(), count, before: start, since, missed: 0, end: None };
    back.read(&record, record.events.iter().map(|event| &**event), &|event| matcher.wants(event));
    let mut scanned = if before.is_some() || since.is_some() { 0 } else { SCANNED_MAX };
    while back.end.is_none() && back.before > 0 && scanned < SCANNED_MAX {
        let from = back.before;
        let events = backend.audit().journal_before(from).await?;
        scanned += events.len();
        back.read(&record, events.iter(), &|event| matcher.wants(event));
        if back.before == from {
            back.end.get_or_insert(End::NoOlder);
        }
    }
    let mut view = EventPage::new(record.next_event.checked_sub(1), None, count).view;
    let may_have_older = back.end != Some(End::NoOlder) && back.before > 0 && !record.events.is_empty();
    view.next_before = may_have_older.then_some(back.before);
    view.missed = back.missed;
    view.events = back.found.into_iter().rev().collect();
    Ok(view)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The page is full, and an older event matches too.
    Full,
    NoOlder,
}

struct Backwards {
    /// Newest first.
    found: Vec<EventView>,
    count: usize,
    /// All events from this number on have been read.
    before: u64,
    since: Option<WallTime>,
    /// The numbers in the gaps that the read has passed.
    missed: u64,
    end: Option<End>,
}

impl Backwards {
    fn read<'a>(
        &mut self,
        record: &Record,
        events: impl DoubleEndedIterator<Item = &'a EventRecord>,
        wanted: &dyn Fn(&EventRecord) -> bool,
    ) {
        let (before, mut is_recent) = (self.before, true);
        for event in events.rev().filter(|event| event.sequence < before) {
            is_recent = self.since.is_none_or(|since| event.at >= since);
            if is_recent && wanted(event) {
                if self.found.len() == self.count {
                    self.end = Some(End::Full);
                    return;
                }
                self.found.push(EventView::new(record, event));
            }
            // The numbers that a recovery has skipped were never given to events.
            let gap = self.before.saturating_sub(event.sequence + 1);
            self.missed += gap.checked_sub(EVENTS_SKIPPED).unwrap_or(gap);
            self.before = event.sequence;
        }
        // Times are not strictly in order, so only the oldest event of a batch decides whether older batches are read.
        if !is_recent {
            self.end = Some(End::NoOlder);
        }
    }
}
