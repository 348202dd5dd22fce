//! The fields of a form or of its address, and the checks that a submitted form must pass.

use crate::visit::{Guard, Part, Unread};
use crate::widgets::paths;
use pgstead_api::{Code, Problem};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::str::FromStr;
use uuid::Uuid;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Fields(BTreeMap<String, String>);

pub(super) fn refusal(code: Code, why: impl Into<String>) -> Unread {
    Unread::Refused(Problem::new(code, why))
}

impl Fields {
    /// An absent field reads as empty.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }

    pub fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|value| !value.is_empty())
    }

    pub fn is_ticked(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert(name.to_string(), value.into());
    }

    pub fn all(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// Appends these fields to a path as its query.
    pub fn appended_to(&self, path: &str, names: &[&str]) -> String {
        paths::with_query(path, &Vec::from_iter(names.iter().map(|name| (*name, self.text(name)))))
    }

    /// A hidden field that the dry run has set. No action runs without it.
    pub fn pinned<T: FromStr>(&self, name: &str) -> Part<T> {
        let why =
            || format!("the form lacks its field {name}, and nothing was done; check the dry run and confirm again");
        self.text(name).parse().map_err(|_| refusal(Code::Malformed, why()))
    }

    /// Makes a repeated submission return the first answer.
    pub fn once(&self) -> Part<Guard> {
        Ok(Guard { revision: None, key: Some(self.pinned::<Uuid>("key")?.to_string()) })
    }

    /// Like [`Self::once`], and refuses the action if the cluster has changed since the dry run.
    pub fn once_at_revision(&self) -> Part<Guard> {
        Ok(Guard { revision: Some(self.pinned("revision")?), ..self.once()? })
    }

    pub fn check_typed(&self, name: &str) -> Part<()> {
        if self.text("typed") == name {
            return Ok(());
        }
        Err(refusal(Code::Invalid, format!("the name was not confirmed, and nothing was done; type {name} to confirm")))
    }
}
