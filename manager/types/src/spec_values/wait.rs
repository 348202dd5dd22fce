//! A short time in a spec or a connection string: `0`, `250ms`, `10s` or `5m`.

use super::from_text;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// No client waits longer than this, so a larger value is a mistake in its unit.
const MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Wait(pub Duration);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid time; expected 0, or a whole number with ms, s or m, such as 10s, and at most 60m")]
pub struct BadWait {
    text: String,
}

impl FromStr for Wait {
    type Err = BadWait;
    fn from_str(text: &str) -> Result<Self, BadWait> {
        let (count, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
        let found = count.parse::<u32>().ok().map(u64::from).and_then(|count| match unit.trim_start() {
            "" if count == 0 => Some(Duration::ZERO),
            "ms" => Some(Duration::from_millis(count)),
            "s" => Some(Duration::from_secs(count)),
            "m" | "min" => Some(Duration::from_secs(count * 60)),
            _ => None,
        });
        found.filter(|found| *found <= MAX).map(Self).ok_or_else(|| BadWait { text: text.chars().take(80).collect() })
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.subsec_millis() {
            0 => write!(f, "{}s", self.0.as_secs()),
            _ => write!(f, "{}ms", self.0.as_millis()),
        }
    }
}

impl Serialize for Wait {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Wait {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = from_text::read(deserializer, "a time with its unit in quotes, such as \"10s\"")?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_unit_and_reads_back_as_written() {
        for (text, ms) in [("0", 0), ("250ms", 250), ("10s", 10_000), ("2 min", 120_000), ("60m", 3_600_000)] {
            let wait: Wait = text.parse().unwrap();
            assert_eq!(wait.0, Duration::from_millis(ms));
            assert_eq!(wait.to_string().parse(), Ok(wait));
        }
        for text in ["", "10", "-1s", "1.5s", "61m", "s", "99999999999s", "1h"] {
            assert!(text.parse::<Wait>().is_err(), "{text}");
        }
    }
}
