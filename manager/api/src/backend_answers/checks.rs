//! The results of dry runs: where members would be placed, and what a switchover or a forced failover would do.

use pgstead_types::placement::{Judged, Judgement};
use pgstead_types::record::ForcedLoss;
use pgstead_types::{Epoch, Finding, MemberId, NodeId, Position};

/// The result of a placement dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementExplained {
    pub judgement: Judgement,
    /// Why it would not be done.
    pub refused: Option<String>,
    pub present: Vec<PresentJudged>,
}

/// A member that is there, as if it had no node yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresentJudged {
    pub member: MemberId,
    /// The evaluation of the member's current node.
    pub at: Judged,
    pub better: Option<NodeId>,
}

/// The result of checking whether a switchover is possible now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SwitchoverChecked {
    pub from: Option<MemberId>,
    pub to: Option<MemberId>,
    pub lag: Option<pgstead_types::Bytes>,
    /// An error blocks, a warning blocks unless it is overruled, the rest does not.
    pub findings: Vec<Finding>,
}

/// The expected result of a forced failover.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FailoverChecked {
    pub epoch: Epoch,
    pub loss: ForcedLoss,
    /// Every member, whether it is reachable, and its last reported WAL position.
    pub members: Vec<(MemberId, bool, Option<Position>)>,
    /// Why it is refused; empty if it may be done.
    pub refused: Vec<Finding>,
}
