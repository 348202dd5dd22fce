//! The ranges from which clusters get their ports.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The second range of a new deployment, enough for 2,000 clusters. It lies below Linux's ephemeral ports and Kubernetes' node ports.
pub const MORE_PORTS_DEFAULT: PortRange = PortRange { first: 20_000, last: 25_999 };

/// Both ends belong to the range.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    pub fn ports(self) -> std::ops::RangeInclusive<u16> {
        self.first..=self.last
    }

    pub fn contains(self, port: u16) -> bool {
        self.ports().contains(&port)
    }

    /// Postgres does not run as root, so it cannot listen below 1024.
    pub fn check(self) -> Result<(), String> {
        if self.first >= 1024 && self.ports().len() >= 3 {
            return Ok(());
        }
        Err(format!(
            "{self} is no range for clusters; expected three or more ports from 1024 on, such as {MORE_PORTS_DEFAULT}"
        ))
    }

    /// Sorts the ranges, and joins those that overlap or touch.
    pub fn merge(mut ranges: Vec<Self>) -> Vec<Self> {
        ranges.sort_unstable();
        let mut merged: Vec<Self> = Vec::new();
        for range in ranges {
            match merged.last_mut().filter(|before| range.first <= before.last.saturating_add(1)) {
                Some(before) => before.last = before.last.max(range.last),
                None => merged.push(range),
            }
        }
        merged
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}-{}", self.first, self.last)
    }
}

/// Reads `FIRST-LAST`, or a single port.
impl std::str::FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.trim().parse().ok().zip(last.trim().parse().ok());
        ends.map(|(first, last)| Self { first, last })
            .ok_or_else(|| format!("expected FIRST-LAST up to 65535, such as {MORE_PORTS_DEFAULT}"))
    }
}
