//! Notices: observations that the controller records as events. They are findings, nodes that stop or resume reporting, and backups.
//! The record keeps the open ones, so that a new controller repeats and forgets none. No decision reads them.

use crate::backups::BackupEnd;
use crate::codes::FindingCode;
use crate::finding::{Finding, Severity};
use crate::ids::{ClusterId, MemberId, NodeId};
use crate::position::Bytes;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Limits the open findings to about 400 kB of the record. A further finding gets its event when another one is cleared.
pub const OPEN_FINDINGS_MAX: usize = 2000;

/// These findings are about the deployment, and name the controller's node only to be shown with a node.
const SHOWN_WITH_CONTROLLER: &[FindingCode] =
    &[FindingCode::CaExpired, FindingCode::CaExpiring, FindingCode::SecretExposed];

/// What makes two findings the same one. The message is left out, because it often has a figure that changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct FindingKey {
    pub code: FindingCode,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
}

impl FindingKey {
    pub fn of(finding: &Finding) -> Self {
        let node = finding.node.filter(|_| !SHOWN_WITH_CONTROLLER.contains(&finding.code));
        Self { code: finding.code.clone(), cluster: finding.cluster, member: finding.member, node }
    }
}

/// A finding that was raised and not cleared yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenFinding {
    pub key: FindingKey,
    /// The highest severity that was raised.
    pub severity: Severity,
    /// When a controller first saw it.
    pub since: WallTime,
}

/// The notices that still wait for their closing event.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenNotices {
    /// Sorted by key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) findings: Vec<OpenFinding>,
    /// The unreachable nodes, each with the time at which a controller first missed it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable: BTreeMap<NodeId, WallTime>,
}

impl OpenNotices {
    pub fn findings(&self) -> &[OpenFinding] {
        &self.findings
    }

    pub fn finding(&self, key: &FindingKey) -> Option<&OpenFinding> {
        self.position_of(key).ok().map(|index| &self.findings[index])
    }

    /// When a finding began. `None` for an `info`, and for a finding that is too young for its event.
    pub fn since(&self, finding: &Finding) -> Option<WallTime> {
        self.finding(&FindingKey::of(finding)).map(|open| open.since)
    }

    pub(crate) fn position_of(&self, key: &FindingKey) -> Result<usize, usize> {
        self.findings.binary_search_by(|open| open.key.cmp(key))
    }
}

/// One observation to record. A notice that the record has already changes nothing, so a controller may send it twice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "notice")]
pub enum Notice {
    /// A finding is new, or has become more severe.
    FindingRaised {
        finding: Finding,
        since: WallTime,
    },
    FindingCleared {
        key: FindingKey,
    },
    NodeUnreachable {
        node: NodeId,
        since: WallTime,
        last_report_at: Option<WallTime>,
    },
    NodeReachable {
        node: NodeId,
    },
    /// Unlike the others, this notice makes an event each time. It needs the format version [`crate::record::FLEET`].
    VolumeGrew {
        member: MemberId,
        from: Bytes,
        to: Bytes,
    },
    BackupEnded {
        end: BackupEnd,
    },
}
