//! The highest load of a half hour. Forecasts use the peaks of a day and a week ago.

use crate::spec_values::cpus::Cpus;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// The number of half hours since 1970-01-01 UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HalfHour(pub u32);

impl HalfHour {
    pub const DAY: u32 = 48;
    pub const WEEK: u32 = 7 * Self::DAY;
    const MS: i64 = 30 * 60 * 1000;

    pub fn of(time: WallTime) -> Self {
        Self(u32::try_from(time.0 / Self::MS).unwrap_or(0))
    }

    pub fn start(self) -> WallTime {
        WallTime(i64::from(self.0) * Self::MS)
    }

    /// This half hour and the next two, a week and a day ago. A forecast can thus look an hour ahead.
    pub fn precedents(self) -> impl Iterator<Item = Self> {
        let firsts = [Self::WEEK, Self::DAY].into_iter().filter_map(move |ago| self.0.checked_sub(ago));
        firsts.flat_map(|first| first..first + 3).map(Self)
    }
}

/// The highest 5-minute averages of one member in a half hour.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(from = "Row", into = "Row")]
pub struct Peak {
    pub at: HalfHour,
    pub cpu: Option<Cpus>,
    /// The member's `client_cpu` times the standbys that served reads. It estimates their sum, and so outlives readers that were removed.
    /// `None` if the member served no reads as a standby.
    pub standbys_cpu: Option<Cpus>,
    /// Estimated like `standbys_cpu`.
    pub standbys_sessions: Option<u32>,
}

type Row = (HalfHour, Option<u32>, Option<u32>, Option<u32>);

impl From<Row> for Peak {
    fn from((at, cpu, standbys_cpu, standbys_sessions): Row) -> Self {
        Self { at, cpu: cpu.map(Cpus), standbys_cpu: standbys_cpu.map(Cpus), standbys_sessions }
    }
}

impl From<Peak> for Row {
    fn from(peak: Peak) -> Self {
        (peak.at, peak.cpu.map(|cpus| cpus.0), peak.standbys_cpu.map(|cpus| cpus.0), peak.standbys_sessions)
    }
}

impl Peak {
    /// The higher value of each figure, at this peak's time.
    pub fn raised_to(self, other: Self) -> Self {
        Self {
            at: self.at,
            cpu: self.cpu.max(other.cpu),
            standbys_cpu: self.standbys_cpu.max(other.standbys_cpu),
            standbys_sessions: self.standbys_sessions.max(other.standbys_sessions),
        }
    }
}
