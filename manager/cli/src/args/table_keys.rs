//! Options such as `--log KEY=VALUE`, which change single keys of a table whose values are all text.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The table with the keys `held` and the changes `given`. `None` if the option is absent.
pub(super) fn over<T: DeserializeOwned>(
    option: &str,
    given: &[String],
    held: BTreeMap<String, String>,
) -> Result<Option<T>, String> {
    if given.is_empty() {
        return Ok(None);
    }
    let mut keys: Map<String, Value> = held.into_iter().map(|(key, text)| (key, text.into())).collect();
    for given in given {
        match given.split_once('=') {
            Some((key, "none" | "off")) => drop(keys.insert(key.replace('-', "_"), Value::Null)),
            Some((key, text)) => drop(keys.insert(key.replace('-', "_"), text.into())),
            None if given == "off" || given == "none" => keys.clear(),
            None => return Err(format!("{option} {given:?} has no value; expected KEY=VALUE, or off")),
        }
    }
    serde_path_to_error::deserialize(Value::Object(keys)).map(Some).map_err(|error| format!("{option} {error}"))
}
