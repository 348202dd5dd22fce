//! A point in time with microsecond precision, like the commit timestamps of Postgres.

use crate::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Microseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Moment(pub i64);

impl Moment {
    /// The time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0).try_into().unwrap_or(0))
    }

    /// The absolute difference between two times, so that a timestamp from a clock that ran ahead does not look recent forever.
    pub fn distance(self, other: Self) -> Duration {
        Duration::from_micros(self.0.abs_diff(other.0))
    }
}

impl From<WallTime> for Moment {
    fn from(time: WallTime) -> Self {
        Self(time.0.saturating_mul(1000))
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let written = text.trim().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
        written.parse::<jiff::Timestamp>().map(|time| Self(time.as_microsecond())).map_err(|_| {
            let text: String = text.chars().take(60).collect();
            format!(
                "{text:?} is not a time; expected a date and a time with an offset, such as \"2026-12-15 14:03:20+01\""
            )
        })
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_microsecond(self.0) {
            Ok(time) => write!(f, "{time}"),
            Err(_) => write!(f, "{} µs", self.0),
        }
    }
}

/// A range of time in which every moment can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restorable {
    pub from: Moment,
    pub until: Moment,
}

impl fmt::Display for Restorable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.from, self.until)
    }
}
