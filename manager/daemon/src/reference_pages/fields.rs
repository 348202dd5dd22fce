//! Lists the keys and types of a struct by feeding serde bad input: its error messages say what the struct expects.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The keys of the struct at `path` inside `T`, in the order of their declaration. The struct must deny unknown fields.
/// In a path, `N` stands for an item of a list.
pub fn keys<T: DeserializeOwned>(path: &[&str]) -> Vec<String> {
    let input = path
        .iter()
        .rev()
        .fold(json!({ "?": 0 }), |inner, key| if *key == "N" { json!([inner]) } else { json!({ *key: inner }) });
    expectation::<T>(input).split('`').skip(1).step_by(2).map(str::to_string).collect()
}

/// The type of a key of `T` in serde's words, such as `u16` or `a string`.
pub fn expected_type<T: DeserializeOwned>(key: &str) -> String {
    // No configuration key accepts both values, so serde fails with an error that names the key's type.
    let is_number = serde_json::from_value::<T>(json!({ key: 0.5 }))
        .err()
        .is_none_or(|error| error.to_string().starts_with("missing field"));
    expectation::<T>(if is_number { json!({ key: true }) } else { json!({ key: 0.5 }) })
}

fn expectation<T: DeserializeOwned>(input: Value) -> String {
    let Err(error) = serde_json::from_value::<T>(input.clone()) else { panic!("{input} was accepted") };
    let message = error.to_string();
    let (_, expected) = message.split_once(", expected ").unwrap_or_else(|| panic!("{input}: {message}"));
    expected.to_string()
}
