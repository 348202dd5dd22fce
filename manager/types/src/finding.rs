//! An observed fact that explains what the controller or an agent does or does not do.

use crate::codes::FindingCode;
use crate::ids::{ClusterId, MemberId, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How urgently a finding needs an operator's attention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The finding only explains normal activity.
    Info,
    /// The finding reports something unusual, which pgstead handles by itself.
    Warning,
    /// The finding reports a problem that an operator must investigate.
    Error,
}

/// One finding. The code is stable and documented; the message says what is wrong, what was expected, what happens next.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    pub code: FindingCode,
    pub message: String,
    #[serde(default)]
    pub cluster: Option<ClusterId>,
    #[serde(default)]
    pub member: Option<MemberId>,
    #[serde(default)]
    pub node: Option<NodeId>,
    /// The port of a finding `port_taken`. Older builds do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl Finding {
    pub fn new(severity: Severity, code: FindingCode, message: impl Into<String>) -> Self {
        Self { severity, code, message: message.into(), cluster: None, member: None, node: None, port: None }
    }
    pub fn info(code: FindingCode, message: impl Into<String>) -> Self {
        Self::new(Severity::Info, code, message)
    }
    pub fn warning(code: FindingCode, message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, code, message)
    }
    pub fn error(code: FindingCode, message: impl Into<String>) -> Self {
        Self::new(Severity::Error, code, message)
    }
    pub fn on_cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }
    pub fn on_member(mut self, member: MemberId) -> Self {
        self.member = Some(member);
        self
    }
    pub fn on_node(mut self, node: NodeId) -> Self {
        self.node = Some(node);
        self
    }
}
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}
