//! A right or a quota as it was before an event, and as it is after it.

use crate::text::shortened;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One value before and after an event. `None` means that it was or is not set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedValue {
    pub name: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl ChangedValue {
    /// The keys in which two tables differ, under names such as `roles.etl.login` for the `table` `roles`.
    pub fn between(table: &str, before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Vec<Self> {
        let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        let differing = keys.into_iter().filter(|key| before.get(*key) != after.get(*key));
        let change = |key: &String| {
            let [before, after] = [before, after].map(|values| values.get(key).map(|text| shortened(text)));
            Self { name: format!("{table}.{key}"), before, after }
        };
        differing.map(change).collect()
    }
}

impl std::fmt::Display for ChangedValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [before, after] = [&self.before, &self.after].map(|value| value.as_deref().unwrap_or("not set"));
        write!(f, "{} = {after} (was {before})", self.name)
    }
}
