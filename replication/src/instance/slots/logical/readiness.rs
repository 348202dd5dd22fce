//! Decides whether a standby's copy of a logical slot is complete, so that a consumer could continue from it after a failover. No I/O.
//!
//! A logical slot needs catalog rows that the leader may vacuum once its own slots are past them, and Postgres 15 reports no error when
//! they are gone. So a copy is ready only after the leader was observed to retain them, and only under that leader
//! (`docs/decisions/0026-logical-slots.md`).

use pgstead_types::majors;
use pgstead_types::report::Upstream;
use pgstead_types::{Incarnation, Lsn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The content of the tracking file: the logical slots that a member had when it began to follow an upstream, and those copied since.
/// Without the file, the member has not followed since it led, and its slots are valid. Untracked slots were created by users on the
/// standby.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrackedCopies {
    pub life: Incarnation,
    /// The upstream that the standby followed when its slot copies were checked. Another leader may have vacuumed other catalog rows.
    pub of: Option<Upstream>,
    /// Identifies the leader's WAL sender that received this standby's `hot_standby_feedback`. If the sender changes, the leader may have
    /// vacuumed catalog rows in between that the slot copies need.
    #[serde(default)]
    pub stream: Option<String>,
    pub copies: BTreeMap<String, Readiness>,
    /// The member has the directory of an adopted primary, and has followed only a head since. That head has no further WAL, so the slots
    /// are still the originals.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_adopted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Readiness {
    /// True if a consumer could continue from this copy of a logical slot without missing changes, once the copy is at the LSN `passes`.
    pub ready: bool,
    /// True if the slot is left from this member's time as leader, and has not been matched with a slot of the current leader.
    #[serde(default)]
    pub left: bool,
    /// The LSN that a copy of a logical slot must reach before it needs no catalog rows that the leader may have vacuumed. It is 0 if no
    /// needed row can be gone. Otherwise it is the original slot's confirmed position when the leader was first seen to retain catalog rows
    /// for the copy.
    pub passes: Option<Lsn>,
    /// The position up to which this member has decoded the slot's WAL, which proves that it has that WAL.
    #[serde(default)]
    pub read: Option<Lsn>,
}

/// A logical slot from `pg_replication_slots`, on this standby or on the leader.
#[derive(Clone, Debug, Deserialize)]
pub struct Slot {
    pub name: String,
    /// The slot's database, plugin and `two_phase`. Two slots of the same name are the same slot only if these match.
    pub what: (Option<String>, Option<String>, bool),
    pub confirmed: Lsn,
    pub restart: Lsn,
    pub catalog_xmin: u32,
    pub lost: bool,
}

/// The leader's state and its logical slots, as a standby has read them to check its slot copies. The state is queried before the slots.
#[derive(Clone, Debug, Default)]
pub struct Leader {
    /// True if the leader has dropped all possibly incomplete copies of logical slots from its own time as standby.
    pub settled: bool,
    pub version: u32,
    /// The `catalog_xmin` of this member's physical slot on the leader: the oldest transaction whose catalog rows the leader retains for
    /// it.
    pub held: Option<u32>,
    /// Identifies this member's WAL sender on the leader. `None` while the member does not stream.
    pub stream: Option<String>,
    /// The LSN of the last catalog rewrite for which the leader keeps files in `pg_logical/mappings`. A standby keeps those files only if
    /// it had a logical slot at that time.
    pub rewritten: Option<Lsn>,
    pub slots: BTreeMap<String, Slot>,
}

impl Leader {
    /// The leader's logical slot from which the standby's slot `copy` was copied, if it still exists.
    pub fn slot_of(&self, copy: &Slot) -> Option<&Slot> {
        self.slots.get(&copy.name).filter(|original| original.what == copy.what)
    }
}

/// A query that returns each persistent logical slot as a JSON object.
pub fn logical_slots(major: u16) -> String {
    let lost = if majors::STANDBY_DECODING.is_in(major) {
        "wal_status = 'lost' OR coalesce(conflicting, false)"
    } else {
        "wal_status = 'lost'"
    };
    format!(
        "SELECT json_build_object('name', slot_name, 'what', json_build_array(database, plugin, two_phase), \
           'confirmed', coalesce(confirmed_flush_lsn, '0/0')::text, 'restart', coalesce(restart_lsn, '0/0')::text, \
           'catalog_xmin', coalesce(catalog_xmin::text::bigint, 0), 'lost', coalesce({lost}, false)) \
         FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary"
    )
}

/// The newest LSN in the names of mapping files, `map-<database>-<table>-<high>_<low>-<xid>-<xid>`. An unparsable name counts as the newest
/// possible.
pub fn last_rewriting(files: &[String]) -> Option<Lsn> {
    let began = |name: &String| {
        let at = name.strip_prefix("map-").and_then(|rest| rest.split('-').nth(2));
        at.and_then(|at| at.replace('_', "/").parse().ok()).unwrap_or(Lsn(u64::MAX))
    };
    files.iter().map(began).max()
}

/// True if transaction id `one` is not newer than `other`, allowing for wraparound.
fn not_newer(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() <= 0
}

/// Decides whether a standby's copy of a logical slot is ready for a failover. The inputs must have been read in this order: the
/// `catalog_xmin` that the leader retains for the standby, the leader's slots including `original`, and then `copy`.
pub fn calc_readiness(before: Readiness, copy: &Slot, original: &Slot, leader: &Leader) -> Readiness {
    let held = leader.held.filter(|_| leader.settled);
    let kept = held.is_some_and(|held| not_newer(held, copy.catalog_xmin)) && copy.catalog_xmin != 0;
    if !kept || copy.lost || original.lost {
        return Readiness { read: before.read, ..Readiness::default() };
    }
    // If the leader's original slot has a `catalog_xmin` at least as old as the copy's, vacuum has removed no catalog row that the copy
    // needs.
    let nothing_gone = not_newer(original.catalog_xmin, copy.catalog_xmin);
    let passes = if nothing_gone { Lsn(0) } else { before.passes.unwrap_or(original.confirmed) };
    let was_read = before.read.is_some_and(|to| copy.confirmed <= to);
    // A catalog rewrite on the leader, such as `VACUUM FULL`, only keeps a slot copy from becoming ready. A ready copy stays ready, because
    // the standby keeps the `pg_logical/mappings` files of later rewrites.
    let mapped = !before.ready && leader.rewritten.is_some_and(|began| began >= copy.restart);
    let readiness = Readiness { ready: false, left: false, passes: Some(passes), read: before.read };
    // A copy that is ahead of the leader's slot would skip changes that the consumer has not confirmed yet.
    let ready = was_read && !mapped && readiness.has_passed(copy.confirmed) && copy.confirmed <= original.confirmed;
    Readiness { ready, ..readiness }
}

impl Readiness {
    /// True if a consumer would miss no change on this copy of a logical slot at the position `confirmed`. A slot's position reaches disk
    /// only at a checkpoint, so after a crash the slot may be behind the position at which it became ready.
    pub fn is_good_at(&self, confirmed: Lsn) -> bool {
        self.ready && self.has_passed(confirmed)
    }
    fn has_passed(&self, confirmed: Lsn) -> bool {
        self.passes.is_some_and(|passes| confirmed >= passes)
    }
    fn forget(&mut self) {
        (self.ready, self.passes) = (false, None);
    }
    /// True if this slot is dropped when the leader has no such slot. On Postgres 16, a slot left from this member's time as leader may be
    /// the last copy and is kept. On 15 it is dropped too, as a promotion would drop it anyway.
    pub fn is_dropped_without_original(&self, major: u16) -> bool {
        !self.left || !majors::STANDBY_DECODING.is_in(major)
    }
}

impl TrackedCopies {
    /// Starts tracking logical slots that were found on disk without a tracking file. They count as left from the member's time as leader,
    /// and as not ready for a failover.
    pub fn found(life: Incarnation, names: impl IntoIterator<Item = String>) -> Self {
        let left = Readiness { left: true, ..Readiness::default() };
        Self {
            life,
            of: None,
            stream: None,
            copies: names.into_iter().map(|name| (name, left)).collect(),
            is_adopted: false,
        }
    }
    /// Marks all copies of logical slots as not ready for a failover if the standby's upstream, now `of`, has changed since they were
    /// checked.
    pub fn under(self, of: Upstream) -> Self {
        if self.of == Some(of) {
            return self;
        }
        let unknown = |readiness: Readiness| Readiness { left: readiness.left, ..Readiness::default() };
        let copies = self.copies.into_iter().map(|(name, readiness)| (name, unknown(readiness))).collect();
        Self { life: self.life, of: Some(of), stream: None, copies, is_adopted: false }
    }
    /// Marks all copies of logical slots as not ready for a failover if the member's WAL sender on the leader has changed. The LSNs up to
    /// which they were decoded stay valid.
    pub fn note_stream(&mut self, stream: Option<&str>) {
        if stream.is_none() || self.stream.as_deref() == stream {
            return;
        }
        self.stream = stream.map(str::to_string);
        self.copies.values_mut().for_each(Readiness::forget);
    }
    pub fn forget(&mut self) {
        self.copies.values_mut().for_each(Readiness::forget);
    }
    /// True if a consumer of this slot might silently miss changes. Untracked slots belong to users, and are trusted.
    pub fn may_be_incomplete(&self, name: &str, confirmed: Lsn) -> bool {
        self.copies.get(name).is_some_and(|readiness| !readiness.is_good_at(confirmed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{Epoch, MemberId};

    fn slot(confirmed: u64, catalog_xmin: u32) -> Slot {
        let what = (Some("app".to_string()), Some("pgoutput".to_string()), false);
        let (name, confirmed) = ("warehouse".to_string(), Lsn(confirmed));
        Slot { name, what, confirmed, restart: Lsn(50), catalog_xmin, lost: false }
    }

    fn leader(held: Option<u32>) -> Leader {
        Leader { settled: true, version: 150_018, held, ..Leader::default() }
    }

    /// Computes the readiness of a copy whose WAL has been decoded up to its confirmed position.
    fn read(before: Readiness, copy: &Slot, original: &Slot, held: Option<u32>) -> Readiness {
        calc_readiness(Readiness { read: Some(copy.confirmed), ..before }, copy, original, &leader(held))
    }

    fn first(copy: &Slot, original: &Slot, held: Option<u32>) -> Readiness {
        read(Readiness::default(), copy, original, held)
    }

    #[test]
    fn a_copy_is_ready_once_the_leader_was_seen_to_keep_all_that_it_needs() {
        let (copy, original) = (slot(100, 7), slot(100, 7));
        assert!(first(&copy, &original, Some(7)).ready);
        assert!(first(&copy, &original, Some(6)).ready, "for another copy it keeps more");
        assert!(!first(&copy, &original, None).ready, "its feedback has not come");
        assert!(!first(&copy, &original, Some(8)).ready, "it never goes back for a copy that came later");
        assert!(
            !calc_readiness(Readiness::default(), &copy, &original, &leader(Some(7))).ready,
            "its log may not be here"
        );
        assert!(!first(&slot(100, 0), &original, Some(7)).ready);
    }

    #[test]
    fn no_copy_is_ready_under_an_unsettled_leader() {
        let (copy, before) = (slot(100, 7), Readiness { read: Some(Lsn(100)), ..Readiness::default() });
        let unsettled = Leader { settled: false, ..leader(Some(7)) };
        assert_eq!(calc_readiness(before, &copy, &copy, &unsettled), before);
    }

    #[test]
    fn a_copy_that_came_after_rows_were_removed_must_pass_where_the_leader_was_then() {
        let late = first(&slot(100, 7), &slot(200, 9), Some(7));
        assert!(!late.ready);
        let next = read(late, &slot(199, 7), &slot(300, 12), Some(7));
        assert!(!next.ready);
        assert!(read(next, &slot(200, 7), &slot(300, 12), Some(7)).ready);
        // For a while the leader retained no catalog rows for the standby, so the slot copy must reach a later LSN before it is ready.
        let away = read(next, &slot(199, 7), &slot(300, 12), None);
        assert!(!read(away, &slot(200, 7), &slot(300, 12), Some(7)).ready);
    }

    #[test]
    fn a_copy_that_is_back_behind_where_it_was_judged_is_not_ready() {
        let late = first(&slot(100, 7), &slot(200, 9), Some(7));
        let ready = read(late, &slot(200, 7), &slot(300, 12), Some(7));
        assert!(ready.ready && ready.is_good_at(Lsn(200)) && !ready.is_good_at(Lsn(199)));
        assert!(!calc_readiness(ready, &slot(199, 7), &slot(300, 12), &leader(Some(7))).ready);
        // If the leader cannot have vacuumed any catalog row that the slot copy needs, the copy is complete at any LSN.
        let whole = first(&slot(200, 7), &slot(300, 7), Some(7));
        assert!(whole.is_good_at(Lsn(100)));
        assert!(calc_readiness(whole, &slot(100, 7), &slot(300, 9), &leader(Some(7))).ready);
    }

    #[test]
    fn a_slot_that_is_ahead_of_the_leaders_is_never_ready() {
        let ready = first(&slot(100, 7), &slot(100, 7), Some(7));
        assert!(!read(ready, &slot(101, 7), &slot(100, 7), Some(7)).ready);
        assert!(read(ready, &slot(101, 7), &slot(101, 9), Some(7)).ready, "the leader's has come by");
    }

    #[test]
    fn a_copy_stops_being_ready_when_its_wal_or_rows_are_gone() {
        let ready = first(&slot(100, 7), &slot(100, 7), Some(7));
        let stays = |held, copy: &Slot| calc_readiness(ready, copy, &slot(500, 40), &leader(held)).ready;
        assert!(stays(Some(7), &slot(100, 7)), "it stays while rows are kept");
        assert!(!stays(Some(8), &slot(100, 7)));
        assert!(!stays(Some(7), &Slot { lost: true, ..slot(100, 7) }));
        assert!(!stays(Some(7), &slot(101, 7)), "somebody has moved it, and its log may not be here");
    }

    #[test]
    fn a_copy_that_came_after_a_catalog_was_rewritten_waits_until_it_needs_nothing_of_that() {
        let of = |at| Leader { rewritten: Some(Lsn(at)), ..leader(Some(7)) };
        let (copy, before) = (slot(100, 7), Readiness { read: Some(Lsn(100)), ..Readiness::default() });
        assert!(!calc_readiness(before, &copy, &copy, &of(50)).ready);
        let ready = calc_readiness(before, &copy, &copy, &of(49));
        assert!(ready.ready);
        assert!(calc_readiness(ready, &copy, &copy, &of(90)).ready, "it was here by then");
        let files = ["map-4-4eb-1_A0-300-301", "map-0-4ee-0_FFFFFFFF-2-3"].map(str::to_string);
        assert_eq!(last_rewriting(&files), Some(Lsn(0x1_0000_00A0)));
        assert_eq!((last_rewriting(&[]), last_rewriting(&["odd".to_string()])), (None, Some(Lsn(u64::MAX))));
    }

    #[test]
    fn transaction_ids_wrap_around() {
        assert!(not_newer(u32::MAX, 5) && !not_newer(5, u32::MAX) && not_newer(5, 5));
    }

    fn note(readiness: Readiness) -> TrackedCopies {
        let life = Incarnation { member: MemberId::from_u128(2), number: 1 };
        let of = Some(Upstream::of(MemberId::from_u128(1), Epoch(1)));
        let copies = [("warehouse".to_string(), readiness)].into();
        TrackedCopies { life, of, stream: Some("12 1".to_string()), copies, is_adopted: false }
    }

    const READY: Readiness = Readiness { ready: true, left: false, passes: Some(Lsn(0)), read: Some(Lsn(100)) };

    #[test]
    fn a_change_of_upstream_resets_readiness() {
        let note = note(READY);
        let incomplete = |note: &TrackedCopies| note.may_be_incomplete("warehouse", Lsn(100));
        let of = |epoch| Upstream::of(MemberId::from_u128(1), Epoch(epoch));
        assert!(!incomplete(&note));
        assert_eq!(note.clone().under(of(1)), note);
        let next = note.clone().under(of(2));
        assert!(incomplete(&next) && next.stream.is_none());
        let cascaded = Upstream { relay: Some(MemberId::from_u128(3)), ..of(1) };
        assert!(incomplete(&note.under(cascaded)));
    }

    #[test]
    fn a_new_stream_resets_readiness() {
        let mut note = note(READY);
        note.note_stream(None);
        note.note_stream(Some("12 1"));
        assert_eq!(note.copies["warehouse"], READY);
        note.note_stream(Some("13 1"));
        let before = note.copies["warehouse"];
        assert_eq!(before, Readiness { ready: false, passes: None, ..READY });
        // After the standby has reconnected, its slot copy is ready again if the leader's slot has the same `catalog_xmin`, or if the copy
        // has reached that slot's position.
        assert!(calc_readiness(before, &slot(100, 7), &slot(200, 7), &leader(Some(7))).ready);
        assert!(!calc_readiness(before, &slot(100, 7), &slot(200, 9), &leader(Some(7))).ready);
        assert!(calc_readiness(before, &slot(100, 7), &slot(100, 9), &leader(Some(7))).ready);
    }

    #[test]
    fn a_slot_created_on_the_standby_is_not_tracked() {
        let note = TrackedCopies::found(note(READY).life, ["warehouse".to_string()]);
        assert!(note.may_be_incomplete("warehouse", Lsn(100)) && !note.may_be_incomplete("mine", Lsn(100)));
        let left = note.copies["warehouse"];
        assert!(left.is_dropped_without_original(15) && !left.is_dropped_without_original(16));
        assert!(READY.is_dropped_without_original(16));
        let seen = calc_readiness(left, &slot(100, 7), &slot(100, 7), &leader(Some(7)));
        assert!(seen.is_dropped_without_original(16), "a copy since the leader was seen to have it");
    }
}
