//! Why a call has failed.

use super::https::{BadCa, BadServer};
use crate::problem::{Code, Problem};

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Server(#[from] BadServer),
    #[error("{0}; expected the deployment's CA as `pgstead init` wrote it into the profile")]
    Ca(#[from] BadCa),
    /// Nothing was asked.
    #[error(
        "no server in the profile is reachable: {}; check the servers in the profile, and that a daemon runs on them. \
         To ask another node of the deployment, give its address with --server",
        .tried.iter().map(|(server, why)| format!("{server}: {why}")).collect::<Vec<_>>().join("; ")
    )]
    Unreachable { tried: Vec<(String, String)> },
    /// Asked, and it may or may not have been done.
    #[error(
        "the request to {server} was interrupted ({why}); the outcome is unknown: check the current state before \
         you try again"
    )]
    Lost { server: String, why: String },
    #[error("{0}")]
    Problem(Problem),
    #[error("{server} answered {status} with something unexpected ({why}); is it a pgstead node of this version?")]
    BadAnswer { server: String, status: u16, why: String },
}

impl ClientError {
    /// No controller has seen the request.
    pub(super) fn was_not_sent(&self) -> bool {
        let by_code = self
            .code()
            .is_some_and(|code| [Code::NoController, Code::ControllerUnreachable, Code::RateLimited].contains(&code));
        by_code || matches!(self, ClientError::Unreachable { .. })
    }
    /// The request may or may not have taken effect.
    pub(super) fn leaves_doubt(&self) -> bool {
        matches!(self, ClientError::Lost { .. }) || self.code() == Some(Code::OutcomeUnknown)
    }
    /// The problem's code, if a node answered with one.
    pub fn code(&self) -> Option<Code> {
        match self {
            ClientError::Problem(problem) => Some(problem.code),
            _ => None,
        }
    }
}
