//! The end of a command: a documented exit code, and one sentence if it failed.

use crate::output::Output;
use crate::plain::shown;
use pgstead_api::Code;
use pgstead_api::client::{ClientError, ProfileError};
use pgstead_types::text::shortened;
use std::io::{Write, stderr};
use std::process::ExitCode;

/// The list of exit codes for `--help`.
pub const EXIT_CODES: &str = "Exit codes:
  0    done
  1    failed
  2    wrong usage: an argument, the spec or the profile
  3    no such thing
  4    refused: it conflicts with the current state, or the token does not allow it
  5    no server can be reached, or the Raft group has no leader
  6    waited in vain; the work goes on
  7    `apply --check` found differences, or `cluster recover` has committed and some remain
  130  interrupted; a started operation continues";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Failed = 1,
    Usage = 2,
    NotFound = 3,
    Refused = 4,
    Unreachable = 5,
    InVain = 6,
    Drift = 7,
    Interrupted = 130,
}

/// A command did not do what was asked.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub exit: Exit,
    /// The API's code, if it was the API that said no.
    pub code: Option<Code>,
    /// Says what is wrong, what was expected and what to do. It is empty if the output's reader has gone.
    pub message: String,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, code: None, message: message.into() }
    }
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Says it on stderr.
    pub fn report(&self, output: Output) -> ExitCode {
        let message = shortened(&self.message);
        // The exit code still tells a reader that has closed the pipe.
        let _ = match output {
            _ if self.message.is_empty() => Ok(()),
            Output::Table => writeln!(stderr(), "error: {}", shown(&message)),
            Output::Json => writeln!(
                stderr(),
                "{}",
                serde_json::json!({ "error": { "exit": self.exit as u8, "code": self.code, "detail": message } })
            ),
        };
        ExitCode::from(self.exit as u8)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = match &error {
            ClientError::Server(_) | ClientError::Ca(_) => Exit::Usage,
            ClientError::Unreachable { .. } => Exit::Unreachable,
            ClientError::Lost { .. } | ClientError::BadAnswer { .. } => Exit::Failed,
            ClientError::Problem(problem) => match problem.code {
                Code::NotFound => Exit::NotFound,
                Code::AlreadyDone | Code::KeyReused => Exit::Failed,
                Code::Conflict
                | Code::Exists
                | Code::RevisionChanged
                | Code::Unauthorized
                | Code::Forbidden
                | Code::QuotaExceeded
                | Code::RateLimited
                | Code::BadJoinToken => Exit::Refused,
                Code::Malformed | Code::Invalid | Code::TooLarge | Code::NotJson => Exit::Usage,
                Code::NoController
                | Code::ControllerUnreachable
                | Code::ProviderFailed
                | Code::TooManyWaiting
                | Code::Stopping => Exit::Unreachable,
                Code::NoSuchRoute | Code::MethodNotAllowed | Code::Internal | Code::OutcomeUnknown | Code::Other => {
                    Exit::Failed
                }
            },
        };
        Self { exit, code: error.code(), message: with_commands(&error.to_string()) }
    }
}

/// The API names the route that lists a kind of resource. At a terminal the command is of more use.
fn with_commands(text: &str) -> String {
    let lists = [
        ("access-tokens", "access"),
        ("clusters", "cluster"),
        ("images", "image"),
        ("members", "member"),
        ("nodes", "node"),
        ("operations", "operation"),
        ("projects", "project"),
        ("repositories", "repository"),
        ("snapshots", "snapshot"),
        ("tokens", "token"),
        ("volumes", "volume"),
        ("webhooks", "webhook"),
        ("links", "link"),
    ];
    let text = text.replace("GET /v1/clusters/{cluster}/sessions ", "`pgstead cluster sessions` ");
    lists.iter().fold(text, |text, (route, noun)| {
        text.replace(&format!("GET /v1/{route} "), &format!("`pgstead {noun} list` "))
    })
}

impl From<ProfileError> for Failure {
    fn from(error: ProfileError) -> Self {
        Self::usage(error.to_string())
    }
}

impl From<std::io::Error> for Failure {
    /// Converts a failure to write the output. A closed pipe gets no message.
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Self::failed(""),
            _ => Self::failed(format!("the output cannot be written: {error}")),
        }
    }
}
