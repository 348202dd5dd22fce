//! The rules of `[hosts]` that apply to a cluster's members. The record derives them from the spec and the nodes, so that whoever has
//! only the cluster can ask. Labels change without anyone's consent, so a rule is suspended if it would leave the cluster no way to commit.

use crate::ids::MemberId;
use crate::spec::{HostRule, HostRules};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Differing {
    /// Only the members that have a rule.
    pub members: BTreeMap<MemberId, HostRule>,
    /// Set while a change of the members' own memory or settings is unproven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<ProvenRules>,
}

/// The last rules that every member has started with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProvenRules {
    pub hosts: HostRules,
    pub members: BTreeMap<MemberId, HostRule>,
}

impl Differing {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.before.is_none()
    }

    pub(crate) fn has(&self, member: MemberId, holds: fn(&HostRule) -> bool) -> bool {
        self.members.get(&member).is_some_and(holds)
    }

    /// The rule with which the member may still run.
    pub(crate) fn former(&self, member: MemberId) -> Option<&HostRule> {
        self.before.as_ref().map_or(&self.members, |before| &before.members).get(&member)
    }
}
