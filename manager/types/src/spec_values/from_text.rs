//! Deserialises a spec value that must be a string. For another type, usually a number without its unit, the error shows the expected form.

use serde::Deserializer;
use serde::de::{Error, Visitor};
use std::fmt;

/// Reads a string. In an error message, `form` follows the word "expected".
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
