//! Decides which former members' files go. Pure.

use pgstead_types::{MemberId, WallTime};
use std::cmp::Reverse;

const KEPT_MS: i64 = 7 * 24 * 3_600_000;
pub const BYTES_MAX: u64 = 1 << 30;
/// The limit while the disk is nearly full. It still holds the logs of the last few members.
pub const BYTES_MAX_WHEN_FULL: u64 = 64 << 20;
/// A pipeline that forks for every test leaves many small directories. Each has an entry in memory.
const COUNT_MAX: usize = 5000;

pub struct Retired {
    pub member: MemberId,
    pub at: WallTime,
    pub bytes: u64,
}

/// The members that retired first go first.
pub fn choose_expired(mut all: Vec<Retired>, bytes_max: u64, now: WallTime) -> Vec<MemberId> {
    all.sort_by_key(|one| Reverse(one.at));
    let mut bytes = 0_u64;
    let is_kept = |one: &&Retired| {
        bytes = bytes.saturating_add(one.bytes);
        bytes <= bytes_max && now.0.saturating_sub(one.at.0) <= KEPT_MS
    };
    let kept = all.iter().take(COUNT_MAX).take_while(is_kept).count();
    all[kept..].iter().map(|one| one.member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expired(days_ago: &[i64], bytes: u64) -> Vec<MemberId> {
        let retired = |days: &i64| Retired {
            member: MemberId::from_u128(*days as u128),
            at: WallTime(-days * 86_400_000),
            bytes,
        };
        choose_expired(days_ago.iter().map(retired).collect(), BYTES_MAX, WallTime(0))
    }

    #[test]
    fn the_oldest_go_for_their_age_their_size_or_their_number() {
        assert_eq!(expired(&[8, 1, 7], 1), [MemberId::from_u128(8)]);
        assert_eq!(expired(&[3, 1, 2], BYTES_MAX / 2), [MemberId::from_u128(3)]);
        assert_eq!(expired(&[1; COUNT_MAX + 2], 1).len(), 2);
    }
}
