//! A range such as `0..3` or `8GB..32GB`. Both ends belong to it.

use crate::spec_values::from_text;
use crate::text::shortened;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt::{self, Display};
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds<T> {
    pub min: T,
    pub max: T,
}

impl<T: Copy + Ord> Bounds<T> {
    pub fn clamp(self, value: T) -> T {
        value.min(self.max).max(self.min)
    }

    pub fn map<U>(self, convert: impl Fn(T) -> U) -> Bounds<U> {
        Bounds { min: convert(self.min), max: convert(self.max) }
    }
}

impl<T: FromStr<Err: Display> + Display + Ord> FromStr for Bounds<T> {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let refuse = |why: String| {
            format!("{:?} is not a range ({why}); expected LOWEST..HIGHEST, such as 1..3 or 8GB..32GB", shortened(text))
        };
        let (min, max) = text.split_once("..").ok_or_else(|| refuse("it has one end only".into()))?;
        let end = |end: &str| end.trim().parse::<T>().map_err(|error| refuse(error.to_string()));
        let (min, max) = (end(min)?, end(max)?);
        if min > max { Err(refuse(format!("{min} is above {max}"))) } else { Ok(Self { min, max }) }
    }
}

impl<T: Display> Display for Bounds<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.min, self.max)
    }
}

impl<T: Display> Serialize for Bounds<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de, T: FromStr<Err: Display> + Display + Ord> Deserialize<'de> for Bounds<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from_text::read(from, "a range in quotes, such as \"1..3\"")?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_two_ends_in_order() {
        assert_eq!(" 0 .. 3".parse(), Ok(Bounds { min: 0_u8, max: 3 }));
        for bad in ["", "3", "..3", "1..", "3..1", "1...3", "1..2..3", "-1..3", "0..256"] {
            assert!(bad.parse::<Bounds<u8>>().unwrap_err().contains("expected LOWEST..HIGHEST"), "{bad}");
        }
    }
}
