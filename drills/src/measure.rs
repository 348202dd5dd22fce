//! What a drill measures, and the limits that can be expected of it.

use pgstead_api::parse_duration;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    WriteGap,
    ClientGap,
    RowsLost,
    Anomalies,
    Errors,
    Recovery,
    LeaderChanges,
    Restore,
    CommandFailures,
    Outage,
    FalseHealthy,
}

impl Measure {
    pub const ALL: [Self; 11] = [
        Self::WriteGap,
        Self::ClientGap,
        Self::RowsLost,
        Self::Anomalies,
        Self::Errors,
        Self::Recovery,
        Self::LeaderChanges,
        Self::Restore,
        Self::CommandFailures,
        Self::Outage,
        Self::FalseHealthy,
    ];

    /// Its key, and what it means.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::WriteGap => ("write_gap", "Longest write gap"),
            Self::ClientGap => ("client_gap", "Longest gap of a single client"),
            Self::RowsLost => ("rows_lost", "Acknowledged rows lost"),
            Self::Anomalies => ("anomalies", "Anomalies in the history"),
            Self::Errors => ("errors", "Errors seen by clients"),
            Self::Recovery => ("recovery", "Time until all members are back"),
            Self::LeaderChanges => ("leader_changes", "Changes of leader"),
            Self::Restore => ("restore", "Time to restore"),
            Self::CommandFailures => ("command_failures", "Failed runs of the command"),
            Self::Outage => ("outage", "Longest outage with a safe way to write"),
            Self::FalseHealthy => ("false_healthy", "Longest time healthy while new clients failed"),
        }
    }
    pub const fn key(self) -> &'static str {
        self.words().0
    }
    pub const fn title(self) -> &'static str {
        self.words().1
    }
}

/// A time or a count. Only amounts of one measure are compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    Ms(u64),
    Count(u64),
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<Duration> for Amount {
    fn from(time: Duration) -> Self {
        Self::Ms(millis(time))
    }
}

impl From<usize> for Amount {
    fn from(count: usize) -> Self {
        Self::Count(count as u64)
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Ms(ms) if ms % 1000 == 0 => write!(f, "{} s", ms / 1000),
            // Rounded up, so that a time above its limit does not look equal to it.
            Self::Ms(ms) => write!(f, "{}.{:02} s", ms.div_ceil(10) / 100, ms.div_ceil(10) % 100),
        }
    }
}

/// The most that is expected of one measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    pub measure: Measure,
    pub most: Amount,
}

impl Limit {
    pub fn parse(key: &str, value: &str) -> Result<Self, String> {
        let measure = Measure::ALL.into_iter().find(|measure| measure.key() == key).ok_or_else(|| {
            format!("{key:?} is not measured; expected one of {}", Measure::ALL.map(Measure::key).join(", "))
        })?;
        let most = match measure {
            Measure::WriteGap
            | Measure::ClientGap
            | Measure::Recovery
            | Measure::Restore
            | Measure::Outage
            | Measure::FalseHealthy => parse_duration(value)?.into(),
            _ => {
                Amount::Count(value.parse().map_err(|_| format!("{key} is {value:?}; expected a whole number from 0"))?)
            }
        };
        Ok(Self { measure, most })
    }
}

impl FromStr for Limit {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected NAME=LIMIT, such as write_gap=10s")?;
        Self::parse(key.trim(), value.trim())
    }
}
