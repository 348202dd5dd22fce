//! Conversions between our types and JSON values that go through JSON text.
//!
//! serde compiles a type's decoder again for each kind of deserializer, and its encoder for each kind of serializer. For the record that is
//! a megabyte of machine code each time. These functions reuse the code of `serde_json::from_slice` and `serde_json::to_vec`.

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Value};

/// Like `serde_json::from_value`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    serde_json::from_slice(&bytes_of(value)).map_err(|error| Error::custom(without_position(&error.to_string())))
}

/// Like `serde_json::to_value`.
pub fn to_value<T: Serialize + ?Sized>(of: &T) -> Result<Value, Error> {
    serde_json::from_slice(&serde_json::to_vec(of)?)
}

pub fn bytes_of(value: &Value) -> Vec<u8> {
    serde_json::to_vec(value).expect("a JSON value has string keys")
}

/// The message of a decoder without its line and column. They would point into a text that the user has never seen.
pub fn without_position(message: &str) -> &str {
    match message.rsplit_once(" at line 1 column ") {
        Some((start, column)) if column.parse::<u64>().is_ok() => start,
        _ => message,
    }
}

/// Rewrites a decoder's message about a value of the wrong kind, such as `invalid type: string "1", expected u8`. The rest of the
/// message stays. It serves TOML as well as JSON.
pub fn for_people(message: &str) -> String {
    let parts = message.split_once("invalid type: ").or_else(|| message.split_once("invalid value: "));
    let Some((start, rest)) = parts else { return message.to_string() };
    let Some((found, rest)) = rest.rsplit_once(", expected ") else { return message.to_string() };
    let (expected, end) = rest.split_at(rest.find('\n').or_else(|| rest.find(" at line ")).unwrap_or(rest.len()));
    let is_whole = expected.strip_prefix(['u', 'i']).is_some_and(|bits| bits == "size" || bits.parse::<u8>().is_ok());
    let wanted = match expected {
        _ if is_whole && found.starts_with("string ") => "a whole number without quotes",
        _ if is_whole && found.starts_with("integer `-") && expected.starts_with('u') => "a whole number from 0 up",
        _ if is_whole && found.starts_with("integer ") => "a smaller number",
        _ if is_whole => "a whole number",
        "f32" | "f64" => "a number",
        "a boolean" => "true or false, without quotes",
        "a string" | "path string" => "text in quotes",
        "a sequence" => "a list in square brackets",
        _ if expected == "a map" || expected.starts_with("struct ") => "a table of keys",
        other => other,
    };
    let value = |kind: &str| found.strip_prefix(kind).map(|value| value.trim_matches('`'));
    let found = match (found, value("string "), value("integer ").or(value("floating point "))) {
        (_, Some(text), _) => format!("the text {text}"),
        (_, _, Some(number)) => format!("the number {number}"),
        ("sequence", ..) => "a list".to_string(),
        ("map", ..) => "a table".to_string(),
        _ => value("boolean ").unwrap_or(found).to_string(),
    };
    format!("{start}the value is {found}; expected {wanted}{end}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::ClusterSpec;
    use serde_json::json;

    #[test]
    fn a_value_of_the_wrong_kind_is_told_without_the_names_of_types() {
        for (key, value, expected) in [
            ("members", json!("1"), "the text \"1\"; expected a whole number without quotes"),
            ("members", json!(300), "the number 300; expected a smaller number"),
            ("members", json!(-1), "the number -1; expected a whole number from 0 up"),
            ("postgres", json!(17.2), "the number 17.2; expected a whole number"),
            ("logical_replication", json!("yes"), "the text \"yes\"; expected true or false, without quotes"),
            ("owner", json!(true), "true; expected text in quotes"),
            ("regions", json!({}), "a table; expected a list in square brackets"),
            ("settings", json!([]), "a list; expected a table of keys"),
            ("gateway", json!(1), "the number 1; expected a table of keys"),
        ] {
            let refused = from_value::<ClusterSpec>(&json!({ "name": "app", key: value })).unwrap_err();
            assert_eq!(for_people(&refused.to_string()), format!("the value is {expected}"));
        }
        let placed = for_people("port: invalid type: null, expected u16 at line 2 column 7");
        assert_eq!(placed, "port: the value is null; expected a whole number at line 2 column 7");
        assert_eq!(for_people("unknown field `a`, expected `b`"), "unknown field `a`, expected `b`");
    }

    #[test]
    fn results_and_messages_are_those_of_the_direct_conversions() {
        let spec = ClusterSpec::named("app");
        assert_eq!(to_value(&spec).unwrap(), serde_json::to_value(&spec).unwrap());
        let inputs = [
            json!({ "name": "app", "members": 5 }),
            json!({ "name": "app", "members": "many" }),
            json!({ "name": "app", "members": 300 }),
            json!({ "name": "app", "gateway": { "pool": "a at line 1 column b" } }),
            json!({ "name": "app", "nonsense": true }),
            json!({}),
        ];
        for input in inputs {
            let direct = serde_json::from_value::<ClusterSpec>(input.clone()).map_err(|error| error.to_string());
            assert_eq!(from_value::<ClusterSpec>(&input).map_err(|error| error.to_string()), direct);
        }
    }
}
