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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::ClusterSpec;
    use serde_json::json;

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
