//! The lines between the regions of a throwaway deployment.

use pgstead_types::survival::Place;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// More is no line that a database could use.
pub const RTT_MAX: Duration = Duration::from_secs(2);
pub const BREAK_MIN: Duration = Duration::from_secs(1);
const LOSS_PERCENT_MAX: f64 = 20.0;

/// The same in both directions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Line {
    pub rtt: Duration,
    /// Of the packets in each direction.
    pub loss_per_million: u32,
    /// Of each direction between two hosts.
    pub bits_per_second: Option<u64>,
    /// Set if the line breaks again and again.
    pub longest_break: Option<Duration>,
}

/// By the names of two regions, in order. A pair without an entry has neither delay nor loss.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Lines(BTreeMap<[String; 2], Line>);

pub fn pair(one: &str, other: &str) -> [String; 2] {
    [one.min(other), one.max(other)].map(String::from)
}

impl Lines {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn have_breaks(&self) -> bool {
        self.0.values().any(|line| line.longest_break.is_some())
    }

    pub fn between(&self, one: &Place, other: &Place) -> Option<Line> {
        self.0.get(&pair(&one.region, &other.region)).copied()
    }

    pub fn change(&mut self, one: &str, other: &str, change: impl FnOnce(&mut Line)) {
        let regions = pair(one, other);
        let mut line = self.0.remove(&regions).unwrap_or_default();
        change(&mut line);
        if line != Line::default() {
            self.0.insert(regions, line);
        }
    }
}

/// From a text such as `0.5%`.
pub fn parse_loss_per_million(text: &str) -> Result<u32, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=LOSS_PERCENT_MAX).contains(percent));
    let why = || format!("{text:?} is no share of lost packets; expected \"0%\" to \"{LOSS_PERCENT_MAX}%\"");
    percent.map(|percent| (percent * 10_000.0).round() as u32).ok_or_else(why)
}

/// From a text such as `20Mbit`.
pub fn parse_bits_per_second(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let in_unit = |(unit, bits): (&str, f64)| {
        Some(lower.trim_end_matches("/s").strip_suffix(unit)?.trim().parse::<f64>().ok()? * bits)
    };
    let bits = [("mbit", 1e6), ("gbit", 1e9)].into_iter().find_map(in_unit).filter(|bits| (1e6..=1e9).contains(bits));
    bits.map(|bits| bits as u64).ok_or_else(|| format!("{text:?} is no rate; expected \"1Mbit\" to \"1Gbit\""))
}

impl fmt::Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, ([one, other], line)) in self.0.iter().enumerate() {
            write!(f, "{}{one} to {other} {} ms", if place > 0 { ", " } else { "" }, line.rtt.as_millis())?;
            if line.loss_per_million > 0 {
                write!(f, " with {} % loss", f64::from(line.loss_per_million) / 10_000.0)?;
            }
            if let Some(rate) = line.bits_per_second {
                write!(f, " at {} Mbit/s", rate as f64 / 1e6)?;
            }
            if let Some(longest) = line.longest_break {
                write!(f, " and breaks of up to {longest:?}")?;
            }
        }
        Ok(())
    }
}
