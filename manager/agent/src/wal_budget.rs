//! Calculates how much WAL a replication slot may retain on a member's volume (`max_slot_wal_keep_size`).
//!
//! The leader's free space matters more than any slot. A slot that exceeds the budget loses its WAL, even a standby's slot. The slot
//! that is furthest behind goes first. A member that lacks this WAL is rebuilt. The consumer of a logical slot must start over.

use pgstead_types::Bytes;

/// The space on a member's volume, as its node has measured it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// The free space that Postgres can use.
    pub free: Bytes,
    /// The current size of the WAL. It counts as available space, or a slot that retains more WAL would lower its own budget.
    pub wal: Bytes,
}

/// A slot may retain a quarter of the available space. Several clusters may share a file system, and tables grow too.
const SPACE_DIVISOR: u64 = 4;
/// The smallest budget: twice `wal_keep_size`, which Postgres keeps anyway. With less, no standby could be restarted under load.
const BUDGET_MIN: Bytes = Bytes(512 << 20);
/// The largest budget. Copying a standby again is faster than replaying more WAL than this.
const BUDGET_MAX: Bytes = Bytes(64 << 30);

/// Returns the new WAL budget. The previous budget (`held`) stays if the space has changed only a little, because every change
/// needs a reload, and a lower budget may invalidate a slot.
pub fn calc_wal_budget(space: Space, held: Bytes) -> Bytes {
    let share = Bytes(space.free.0.saturating_add(space.wal.0) / SPACE_DIVISOR).clamp(BUDGET_MIN, BUDGET_MAX);
    let fits = share.0 >= held.0 / 4 * 3 && share.0 < held.0.saturating_mul(2);
    if fits { held } else { step_below(share) }
}

/// Rounds a WAL budget down to a power of two, or 1.5 times one. A small change of the free space then does not change a new budget again.
fn step_below(bytes: Bytes) -> Bytes {
    let power = 1u64 << bytes.0.max(1).ilog2();
    let between = power + power / 2;
    Bytes(if bytes.0 >= between { between } else { power })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn of(free_gib: u64, wal_gib: u64, held_gib: u64) -> u64 {
        let space = Space { free: Bytes(free_gib * GIB), wal: Bytes(wal_gib * GIB) };
        calc_wal_budget(space, Bytes(held_gib * GIB)).0
    }

    #[test]
    fn the_budget_is_a_quarter_of_the_space_rounded_down() {
        assert_eq!(of(100, 1, 4), 24 * GIB);
        assert_eq!(of(20, 0, 1), 4 * GIB);
        assert_eq!(of(0, 0, 4), BUDGET_MIN.0);
        assert_eq!(of(10_000, 0, 4), BUDGET_MAX.0);
    }

    #[test]
    fn wal_that_a_slot_retains_does_not_lower_its_own_budget() {
        assert_eq!(of(96, 4, 4), of(76, 24, 4));
    }

    #[test]
    fn only_a_large_change_of_free_space_changes_the_budget() {
        assert_eq!(of(80, 0, 24), 24 * GIB);
        assert_eq!(of(160, 0, 24), 24 * GIB);
        assert_eq!(of(60, 0, 24), 12 * GIB);
        assert_eq!(of(200, 0, 24), 48 * GIB);
    }

    #[test]
    fn a_new_budget_is_stable_when_it_is_calculated_again() {
        for free in (0..400_000).step_by(997) {
            let space = Space { free: Bytes(free << 20), wal: Bytes(256 << 20) };
            let first = calc_wal_budget(space, Bytes(u64::MAX));
            assert_eq!(calc_wal_budget(space, first), first, "{free}");
            // A tenth more or less free space does not change a budget that was just set.
            for other in [free * 9 / 10, free * 11 / 10] {
                let space = Space { free: Bytes(other << 20), wal: Bytes(256 << 20) };
                assert_eq!(calc_wal_budget(space, first), first, "{free} {other}");
            }
        }
    }
}
