//! Reads a value of a spec that is written as text. To what else stands there, mostly a number without its unit, the answer is the form to
//! write.

use serde::Deserializer;
use serde::de::{Error, Visitor};
use std::fmt;

/// `form` follows the word "expected".
pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D, form: &'static str) -> Result<String, D::Error> {
    deserializer.deserialize_string(Text(form))
}

struct Text(&'static str);

impl Visitor<'_> for Text {
    type Value = String;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_string())
    }
    fn visit_string<E: Error>(self, text: String) -> Result<String, E> {
        Ok(text)
    }
}
