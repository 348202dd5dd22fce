//! Parses and prints sizes such as `200GB`, `1.5 TB`, `20GiB` and `128M`. All units are powers of 1024, as in Postgres.
//! Every option uses this parser, so all of them accept the same spellings.

use super::from_text;
use crate::position::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The units in which sizes are stored. Older builds read no other units, and no fractions.
const WRITTEN: [(&str, u64); 3] = [("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20)];
const MB: u64 = 1 << 20;

/// A requested volume size. An empty Postgres needs about 128 MB for its files and WAL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct VolumeSize(pub Bytes);

pub const VOLUME_SIZE_MIN: Bytes = Bytes(512 << 20);
pub const VOLUME_SIZE_MAX: Bytes = Bytes(1 << 50);

/// An invalid volume size.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadSize {
    #[error("{text:?} is not a size; expected one in MB, GB or TB such as 200GB")]
    Form { text: String },
    #[error("a volume size of {asked} is out of range; expected {VOLUME_SIZE_MIN} to {VOLUME_SIZE_MAX}")]
    Bounds { asked: Bytes },
}

/// Parses a size and rounds it down to whole MB, without checking its range. A number without a unit is refused as ambiguous.
pub fn parse(text: &str) -> Option<Bytes> {
    let text = text.trim();
    let (count, unit) = text.split_at(text.find(|letter: char| letter != '.' && !letter.is_ascii_digit())?);
    let unit = bytes_of(unit.trim_start())?;
    let (whole, part) = count.split_once('.').map_or((count, None), |(whole, part)| (whole, Some(part)));
    let whole: u64 = whole.parse().ok()?;
    // Nine decimal places are enough: the tenth place of a TB is about 100 bytes.
    let part = match part {
        None => 0,
        Some(part) if part.len() <= 9 => {
            let parts: u32 = part.parse().ok()?;
            // Convert the decimal fraction of the size in kB, not in bytes, so that the multiplication fits into 64 bits.
            u64::from(parts) * (unit / 1024) / 10_u64.pow(part.len() as u32) * 1024
        }
        Some(_) => return None,
    };
    let bytes = whole.saturating_mul(unit).saturating_add(part);
    Some(Bytes(bytes / MB * MB))
}

/// The bytes in a unit. It accepts Postgres' spellings and those of other programs, in any case.
fn bytes_of(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    let letter = ["ib", "b", "i"].iter().find_map(|end| unit.strip_suffix(end)).unwrap_or(&unit);
    match letter {
        "" if unit == "b" => Some(1),
        "k" => Some(1 << 10),
        "m" => Some(1 << 20),
        "g" => Some(1 << 30),
        "t" => Some(1 << 40),
        _ => None,
    }
}

pub(crate) fn write(Bytes(bytes): Bytes, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let whole = |(_, unit): &(&str, u64)| bytes % unit == 0;
    let (name, unit) = WRITTEN.into_iter().find(whole).unwrap_or(WRITTEN[2]);
    write!(f, "{}{name}", bytes / unit)
}

impl FromStr for VolumeSize {
    type Err = BadSize;
    fn from_str(text: &str) -> Result<Self, BadSize> {
        let asked = parse(text).ok_or_else(|| BadSize::Form { text: text.chars().take(80).collect() })?;
        match (VOLUME_SIZE_MIN..=VOLUME_SIZE_MAX).contains(&asked) {
            true => Ok(Self(asked)),
            false => Err(BadSize::Bounds { asked }),
        }
    }
}
impl fmt::Display for VolumeSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(self.0, f)
    }
}
impl Serialize for VolumeSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for VolumeSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Deserialising accepts any volume size: a recorded spec must stay readable, even if a later version has other limits.
        let text = from_text::read(deserializer, "a size with its unit in quotes, such as \"200GB\"")?;
        parse(&text).map(Self).ok_or_else(|| serde::de::Error::custom(BadSize::Form { text }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_they_are_written() {
        for text in ["512MB", "200GB", "3TB", "1536GB"] {
            assert_eq!(text.parse::<VolumeSize>().unwrap().to_string(), text);
        }
        assert_eq!("1024MB".parse::<VolumeSize>().unwrap().to_string(), "1GB");
        for bad in [
            "200",
            "GB",
            "-1GB",
            "+1GB",
            "1.GB",
            ".5TB",
            "1.2.3TB",
            "1,5TB",
            "1e3GB",
            "20GBB",
            "20GB more",
            "511MB",
            "9999999TB",
        ] {
            assert!(bad.parse::<VolumeSize>().is_err(), "{bad}");
        }
    }

    #[test]
    fn one_size_has_many_spellings_and_is_written_as_earlier_builds_read_it() {
        for (text, written) in [
            ("20gb", "20GB"),
            ("20GiB", "20GB"),
            ("20 Gi", "20GB"),
            (" 20g ", "20GB"),
            ("20971520kB", "20GB"),
            ("21474836480B", "20GB"),
            ("1.5TB", "1536GB"),
            ("0.5tib", "512GB"),
            ("1024M", "1GB"),
            ("1.3GB", "1331MB"),
            ("1048577kB", "1GB"),
        ] {
            let size = text.parse::<VolumeSize>().unwrap();
            assert_eq!(size.to_string(), written, "{text}");
            assert_eq!(written.parse(), Ok(size), "{text} is the same size once it was recorded");
        }
    }

    #[test]
    fn a_number_is_answered_by_the_form_to_write() {
        let refused = serde_json::from_str::<VolumeSize>("200").unwrap_err().to_string();
        assert!(
            refused.contains("integer `200`, expected a size with its unit in quotes, such as \"200GB\""),
            "{refused}"
        );
    }
}
