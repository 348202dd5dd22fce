//! How far a change of the rules for clients has come: written, checked by Postgres, and applied to open sessions. Part of `applied.json`.

use pgstead_types::spec::clients::ClientRules;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClientRulesState {
    /// The rules in the last written `pg_hba.conf`.
    pub written: ClientRules,
    /// The denied addresses in the last written `pg_hba.conf`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub denied: BTreeSet<IpAddr>,
    /// The links in the last written `pg_hba.conf`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub links: BTreeSet<String>,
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

    /// Records the denied addresses that are about to be written. Call it after [`Self::want`].
    pub fn deny(&mut self, addresses: &BTreeSet<IpAddr>) {
        if self.denied != *addresses {
            self.denied.clone_from(addresses);
            self.sessions_pending = true;
        }
    }

    /// A cluster without rules has only one fixed line, which needs no check.
    pub fn needs_check(&self) -> bool {
        !self.checked && !self.written.is_default()
    }
}
