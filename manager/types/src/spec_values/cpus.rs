//! An amount of CPU, such as `2` or `0.25`, held in thousandths of a CPU.

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The kernel's smallest quota is 1 ms in 100 ms.
pub const CPUS_MIN: Cpus = Cpus(10);
/// A higher number is refused as a typing error.
pub const CPUS_MAX: Cpus = Cpus(4_096_000);

/// Thousandths of a CPU. A CPU is what `nproc` counts. Files and the API write whole CPUs, with up to three decimals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Cpus(pub u32);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadCpus {
    #[error("{text:?} is not a number of CPUs; expected one such as 2 or 0.5, with at most three decimals")]
    Form { text: String },
    #[error("{asked} CPUs are out of range; expected {CPUS_MIN} to {CPUS_MAX}")]
    Bounds { asked: Cpus },
}

impl Cpus {
    pub const fn whole(count: u32) -> Self {
        Self(count.saturating_mul(1000))
    }

    /// Saturates at the largest amount.
    pub fn from_thousandths(thousandths: u64) -> Self {
        Self(u32::try_from(thousandths).unwrap_or(u32::MAX))
    }

    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / 1000.0
    }

    /// Parses a number without checking its range.
    pub fn parse_any(text: &str) -> Result<Self, BadCpus> {
        let (whole, part) = text.trim().split_once('.').unwrap_or((text.trim(), "0"));
        let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        let thousandths = format!("{whole}{part:0<3}").parse().ok();
        let thousandths = thousandths.filter(|_| is_number(whole) && is_number(part) && part.len() <= 3);
        thousandths.map(Self).ok_or_else(|| BadCpus::Form { text: text.chars().take(40).collect() })
    }
}

impl FromStr for Cpus {
    type Err = BadCpus;
    fn from_str(text: &str) -> Result<Self, BadCpus> {
        let asked = Self::parse_any(text)?;
        if (CPUS_MIN..=CPUS_MAX).contains(&asked) { Ok(asked) } else { Err(BadCpus::Bounds { asked }) }
    }
}

impl fmt::Display for Cpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:03}", self.0 / 1000, self.0 % 1000);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

impl Serialize for Cpus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1000 {
            0 => serializer.serialize_u32(self.0 / 1000),
            _ => serializer.serialize_f64(self.as_f64()),
        }
    }
}

/// Accepts any amount, because a recorded spec must stay readable. A query string has the number as text.
impl<'de> Deserialize<'de> for Cpus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = deserializer.deserialize_any(NumberAsText)?;
        Self::parse_any(&text).map_err(D::Error::custom)
    }
}

struct NumberAsText;

impl Visitor<'_> for NumberAsText {
    type Value = String;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of CPUs, such as 2 or 0.5")
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_string())
    }
    fn visit_u64<E: Error>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }
    fn visit_i64<E: Error>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }
    fn visit_f64<E: Error>(self, number: f64) -> Result<String, E> {
        Ok(number.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_amount_survives_json_and_text() {
        for cpus in (10..20_000).chain([100_000, 4_095_999]).map(Cpus) {
            assert_eq!(serde_json::from_str::<Cpus>(&serde_json::to_string(&cpus).unwrap()).unwrap(), cpus);
            assert_eq!(cpus.to_string().parse(), Ok(cpus));
        }
        assert_eq!(serde_json::to_string(&[Cpus(0), Cpus(250), Cpus(10_000)]).unwrap(), "[0,0.25,10]");
    }

    #[test]
    fn other_forms_and_amounts_out_of_range_are_refused() {
        for bad in ["", "0", "0.009", "-1", "+1", "1.", ".5", "1.2345", "500m", "NaN", "4097", "99999999999"] {
            assert!(bad.parse::<Cpus>().is_err(), "{bad}");
        }
    }
}
