//! Parses LVM's JSON reports. A column may be missing in an older LVM, empty if it does not apply, or `-1` if it is unknown.
//! In the `json_std` format it may be a number, a list or `null`. Each accessor says which forms it accepts, and any other form is an error
//! that names the column.

use crate::valid_names::Tag;
use pgstead_types::Bytes;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fmt;

/// An LVM report that does not have the expected format.
#[derive(Debug, thiserror::Error)]
pub enum BadReport {
    #[error("LVM's report is not JSON ({why}); it begins with {begins:?}")]
    NotJson { why: String, begins: String },
    #[error("LVM's report has no rows of {kind:?}; it begins with {begins:?}")]
    NoRows { kind: &'static str, begins: String },
    #[error("column {column} of LVM's report is {value}, expected {expected}")]
    Column { column: &'static str, value: String, expected: &'static str },
}

/// A percentage in hundredths of a percent, which is the precision of LVM's reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Percent(u32);

impl Percent {
    pub const fn whole(percent: u32) -> Self {
        Self(percent * 100)
    }
    pub const fn hundredths(self) -> u32 {
        self.0
    }
    /// Returns this percentage of a size, rounded up so that used space is never understated.
    pub fn of(self, whole: Bytes) -> Bytes {
        let part = (u128::from(whole.0) * u128::from(self.0)).div_ceil(10_000);
        Bytes(u64::try_from(part).unwrap_or(u64::MAX))
    }
    fn parse(text: &str) -> Option<Self> {
        let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
        let part = format!("{part:0<2}");
        let hundredths: u32 = part.get(..2)?.parse().ok()?;
        whole.parse::<u32>().ok()?.checked_mul(100)?.checked_add(hundredths).map(Self)
    }
}
impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:02} %", self.0 / 100, self.0 % 100)
    }
}

/// One row of an LVM report.
#[derive(Clone, Debug)]
pub struct Row(Map<String, Value>);

/// Returns a report's rows of one kind (`vg`, `lv` or `pv`). Accepts the formats `json` and `json_std`.
pub fn rows(text: &str, kind: &'static str) -> Result<Vec<Row>, BadReport> {
    let begins = || text.chars().take(120).collect::<String>();
    // Some LVM versions print one or two lines before the JSON.
    let json = text.find('{').map_or("", |at| &text[at..]);
    let whole: Value =
        serde_json::from_str(json).map_err(|error| BadReport::NotJson { why: error.to_string(), begins: begins() })?;
    let Some(reports) = whole.get("report").and_then(Value::as_array) else {
        return Err(BadReport::NoRows { kind, begins: begins() });
    };
    let mut found = Vec::new();
    for report in reports {
        let Some(rows) = report.get(kind).and_then(Value::as_array) else {
            return Err(BadReport::NoRows { kind, begins: begins() });
        };
        for row in rows {
            let Value::Object(row) = row else { return Err(BadReport::NoRows { kind, begins: begins() }) };
            found.push(Row(row.clone()));
        }
    }
    Ok(found)
}

impl Row {
    /// Returns the text of a column in this row of an LVM report, or `None` if the column is empty or missing.
    pub fn text(&self, column: &'static str) -> Option<&str> {
        self.0.get(column).and_then(Value::as_str).map(str::trim).filter(|text| !text.is_empty())
    }

    pub fn required(&self, column: &'static str) -> Result<&str, BadReport> {
        self.text(column).ok_or_else(|| self.bad(column, "some text"))
    }

    /// Returns the number in a column of this row, or `None` if the column is empty, missing, or `-1`, which LVM prints for an unknown
    /// value.
    pub fn number(&self, column: &'static str) -> Result<Option<u64>, BadReport> {
        match self.0.get(column) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Number(number)) if number.as_i64() == Some(-1) => Ok(None),
            Some(Value::Number(number)) => number.as_u64().map(Some).ok_or_else(|| self.bad(column, "a whole number")),
            Some(Value::String(text)) => match text.trim() {
                "" | "-1" => Ok(None),
                // Some LVM versions print the unit `B` in spite of `--nosuffix`.
                text => text.trim_end_matches('B').parse().map(Some).map_err(|_| self.bad(column, "a whole number")),
            },
            Some(_) => Err(self.bad(column, "a whole number")),
        }
    }

    pub fn bytes(&self, column: &'static str) -> Result<Bytes, BadReport> {
        self.number(column)?.map(Bytes).ok_or_else(|| self.bad(column, "a size in bytes"))
    }

    pub fn percent(&self, column: &'static str) -> Result<Option<Percent>, BadReport> {
        let text = match self.0.get(column) {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::Number(number)) => number.to_string(),
            Some(Value::String(text)) => text.trim().to_string(),
            Some(_) => return Err(self.bad(column, "a percentage")),
        };
        match text.as_str() {
            "" | "-1" | "-1.00" => Ok(None),
            text => Percent::parse(text).map(Some).ok_or_else(|| self.bad(column, "a percentage")),
        }
    }

    /// Reads a list column, which is either comma-separated text or a JSON array.
    pub fn words(&self, column: &'static str) -> Result<Vec<String>, BadReport> {
        match self.0.get(column) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::String(text)) => {
                Ok(text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_string).collect())
            }
            Some(Value::Array(words)) => words
                .iter()
                .map(|word| word.as_str().map(str::to_string).ok_or_else(|| self.bad(column, "words")))
                .collect(),
            Some(_) => Err(self.bad(column, "words")),
        }
    }

    /// Reads a column of tags. Tags of other software may contain characters that [`Tag`] refuses, and are left out.
    pub fn tags(&self, column: &'static str) -> Result<BTreeSet<Tag>, BadReport> {
        Ok(self.words(column)?.iter().filter_map(|word| word.parse().ok()).collect())
    }

    /// Reads a boolean column. LVM prints true as a word (`open`, `missing`) or as 1, and false as 0 or an empty string.
    pub fn is_set(&self, column: &'static str) -> bool {
        match self.0.get(column) {
            Some(Value::Number(number)) => number.as_i64() == Some(1),
            Some(Value::String(text)) => !matches!(text.trim(), "" | "unknown" | "-1" | "0"),
            _ => false,
        }
    }

    fn bad(&self, column: &'static str, expected: &'static str) -> BadReport {
        let value = self.0.get(column).map_or_else(|| "not there".to_string(), Value::to_string);
        BadReport::Column { column, value: value.chars().take(120).collect(), expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(json: &str) -> Row {
        rows(&format!("{{\"report\":[{{\"lv\":[{json}]}}]}}"), "lv").unwrap().remove(0)
    }

    #[test]
    fn an_empty_or_unknown_column_is_none() {
        let row = row(r#"{"a":"","b":"-1","c":" 4096 ","d":"4096B","e":null,"f":7,"g":"x","h":-1,"i":"-5"}"#);
        assert_eq!(row.number("a").unwrap(), None);
        assert_eq!(row.number("b").unwrap(), None);
        assert_eq!(row.number("c").unwrap(), Some(4096));
        assert_eq!(row.number("d").unwrap(), Some(4096));
        assert_eq!(row.number("e").unwrap(), None);
        assert_eq!(row.number("f").unwrap(), Some(7));
        assert_eq!(row.number("h").unwrap(), None);
        assert_eq!(row.number("none").unwrap(), None);
        let text = row.number("g").unwrap_err().to_string();
        assert!(text.contains("column g") && text.contains("\"x\""), "{text}");
        assert!(row.number("i").is_err());
        assert!(row.bytes("a").is_err(), "a size that must be there");
    }

    #[test]
    fn percentages_are_exact() {
        let row = row(r#"{"a":"13.23","b":"100.00","c":3.3,"d":"","e":"-1.00","f":"0.00","g":"7"}"#);
        assert_eq!(row.percent("a").unwrap(), Some(Percent(1323)));
        assert_eq!(row.percent("b").unwrap(), Some(Percent::whole(100)));
        assert_eq!(row.percent("c").unwrap(), Some(Percent(330)));
        assert_eq!(row.percent("d").unwrap(), None);
        assert_eq!(row.percent("e").unwrap(), None);
        assert_eq!(row.percent("f").unwrap(), Some(Percent(0)));
        assert_eq!(row.percent("g").unwrap(), Some(Percent(700)));
        assert_eq!(Percent(1).of(Bytes(100)), Bytes(1), "rounded up");
        assert_eq!(Percent::whole(100).of(Bytes(u64::MAX)), Bytes(u64::MAX));
    }

    #[test]
    fn lists_and_words_with_commas_are_the_same() {
        let row = row(r#"{"a":"x,y=1","b":["x","y=1"],"c":"","d":[],"e":null,"f":"ok,ä"}"#);
        assert_eq!(row.words("a").unwrap(), row.words("b").unwrap());
        assert!(row.words("c").unwrap().is_empty() && row.words("d").unwrap().is_empty());
        assert_eq!(row.tags("f").unwrap().len(), 1);
    }

    #[test]
    fn text_that_is_not_a_report_is_an_error() {
        for bad in ["", "nonsense", "{}", "{\"report\":{}}", "{\"report\":[{}]}", "{\"report\":[{\"lv\":[1]}]}"] {
            assert!(rows(bad, "lv").is_err(), "{bad:?}");
        }
        assert!(rows("{\"report\":[{\"lv\":[]}]}", "lv").unwrap().is_empty());
        assert_eq!(rows("  WARNING: something\n{\"report\":[{\"lv\":[{}]}]}", "lv").unwrap().len(), 1);
    }

    proptest::proptest! {
        #[test]
        fn no_text_makes_a_reader_panic(text in "\\PC{0,200}") {
            let _ = rows(&text, "lv");
        }
    }
}
