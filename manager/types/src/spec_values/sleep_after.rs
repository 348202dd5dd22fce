//! The idle time after which a cluster is stopped until its next login: `30m`, or `off`.

use super::from_text;
use super::replace_after::ReplaceAfter;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// With `None`, the cluster sleeps only on request. The text has the form and the minimum of [`ReplaceAfter`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SleepAfter(pub Option<Duration>);

/// An invalid value for `sleep_after`. The message is meant for the spec's author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not a valid idle time before sleep; expected `off`, or at least 10s, in s, m, h or d, such as 30m"
)]
pub struct BadSleepAfter {
    text: String,
}

impl SleepAfter {
    pub fn is_off(&self) -> bool {
        self.0.is_none()
    }
}

impl FromStr for SleepAfter {
    type Err = BadSleepAfter;
    fn from_str(text: &str) -> Result<Self, BadSleepAfter> {
        let time = text.parse::<ReplaceAfter>().map_err(|_| BadSleepAfter { text: text.chars().take(80).collect() })?;
        Ok(Self(time.0))
    }
}
impl fmt::Display for SleepAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&ReplaceAfter(self.0), f)
    }
}
impl Serialize for SleepAfter {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for SleepAfter {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = from_text::read(from, "\"off\", or a time with its unit in quotes, such as \"30m\"")?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleep_is_off_by_default_and_needs_ten_seconds() {
        assert_eq!("off".parse(), Ok(SleepAfter::default()));
        assert_eq!("1800s".parse::<SleepAfter>().unwrap().to_string(), "30m");
        for text in ["", "0m", "9s", "30", "-1m", "never"] {
            assert!(text.parse::<SleepAfter>().unwrap_err().to_string().contains("such as 30m"), "{text}");
        }
    }
}
