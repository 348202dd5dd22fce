//! How near a leader's Postgres is to the limits at which it refuses writes. No decision reads these figures.

use serde::{Deserialize, Serialize};

/// At this age, Postgres refuses new transaction IDs or multixacts: 3 million before a wraparound (its manual, "Routine Vacuuming").
pub const AGE_MAX: u32 = (1 << 31) - 1 - 3_000_000;

/// The leader's node reads the ages every minute, and the catalogs more slowly.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitsSeen {
    pub xids: AgeSeen,
    pub multixacts: AgeSeen,
    /// The age of the oldest transaction ID that a session, a prepared transaction, a slot or a standby keeps from vacuum.
    pub held_back_xids: u32,
    /// The largest share of its range that a sequence or an integer key has used. `None` until every database was read.
    pub sequence_percent: Option<u8>,
    /// `None` until every database was read.
    pub invalid_indexes: Option<u32>,
}

/// The age of the oldest transaction ID or multixact in any database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AgeSeen {
    pub age: u32,
    /// How many are used in a day, at the rate of the last hour. 0 until there are two readings.
    pub per_day: u64,
}

impl AgeSeen {
    pub fn is_exhausted(self) -> bool {
        self.age >= AGE_MAX
    }

    /// The time until Postgres refuses writes, if vacuum makes no progress. `None` while none are used.
    pub fn seconds_left(self) -> Option<u64> {
        match self.is_exhausted() {
            true => Some(0),
            false => (u64::from(AGE_MAX - self.age) * 86_400).checked_div(self.per_day),
        }
    }
}

/// A time that is left, rounded down: `3 days`.
pub fn time_in_words(seconds: u64) -> String {
    match (seconds / 3600, seconds / 86_400) {
        (0..2, _) => "less than 2 hours".to_string(),
        (hours @ 2..48, _) => format!("{hours} hours"),
        (_, days @ 0..3650) => format!("{days} days"),
        _ => "over 10 years".to_string(),
    }
}
