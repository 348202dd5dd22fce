//! How far a change of the rules for clients has come: written, checked by Postgres, and applied to open sessions. Part of `applied.json`.

use pgstead_types::spec::clients::ClientRules;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClientRulesState {
    /// The rules in the last written `pg_hba.conf`.
    pub written: ClientRules,
    /// True if Postgres has parsed their lines.
    pub checked: bool,
    /// The lines that Postgres cannot use, each with its message.
    pub refused: BTreeMap<String, String>,
    /// True while sessions may be open that these rules refuse.
    pub sessions_pending: bool,
}

impl ClientRulesState {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Records the rules that are about to be written.
    pub fn want(&mut self, rules: &ClientRules) {
        if self.written != *rules {
            *self = Self { written: rules.clone(), sessions_pending: true, ..Self::default() };
        }
    }

    /// A cluster without rules has only one fixed line, which needs no check.
    pub fn needs_check(&self) -> bool {
        !self.checked && !self.written.is_default()
    }
}
