//! Why a node refuses a request. `problem` turns each reason into a status code.

use pgstead_types::NodeId;
use pgstead_types::record::Refusal;
use pgstead_types::spec::SpecError;

/// Why a request was not done. The texts are for the person who asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The record did not take it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    BadSpec(#[from] SpecError),
    /// The request is well-formed but has an invalid value, such as a name, a lifetime or a signing request.
    #[error("{why}")]
    Invalid { why: String },
    #[error("no {what} {id:?} in this deployment")]
    NotFound { what: &'static str, id: String },
    /// Cannot be done in the present state, for example too few nodes.
    #[error("{why}")]
    Conflict { why: String },
    #[error("the join token is {why}; make a new one with `pgstead token create`")]
    BadToken { why: String },
    /// This node does not lead the Raft group (any more), and nothing was done.
    #[error("this node does not lead the Raft group")]
    NotController,
    /// The Raft group has no quorum, and nothing was done.
    #[error("{why}")]
    NoQuorum { why: String },
    /// Another node could not be reached, and nothing was sent.
    #[error("node {node} cannot be reached: {why}")]
    Unreachable { node: NodeId, why: String },
    /// The request may or may not have taken effect.
    #[error("the outcome is unknown: {why}")]
    Unknown { why: String },
    #[error("{why}")]
    Internal { why: String },
}
