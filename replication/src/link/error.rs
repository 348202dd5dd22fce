//! Why a job of a link has failed.

use crate::InstanceError;
use crate::remote::RemoteError;

/// A message names this many obstacles, and counts the rest.
const NAMED_MAX: usize = 12;

#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Instance(#[from] InstanceError),
    /// Each text says what is wrong, and what to do.
    #[error("{}", listed(.0))]
    Obstacles(Vec<String>),
}

pub(super) type Result<T, E = LinkError> = std::result::Result<T, E>;

impl LinkError {
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            Self::Remote(RemoteError::NoPrimary(each)) => each.iter().find_map(RemoteError::code),
            Self::Remote(error) => error.code(),
            _ => None,
        }
    }

    /// A server has answered, and does not accept the role, its password or its address.
    pub(super) fn is_login_refused(&self) -> bool {
        self.code().is_some_and(|code| code.starts_with("28") || code == "42501")
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.code() == Some("53300")
    }
}

pub(super) fn obstacle(text: impl Into<String>) -> LinkError {
    LinkError::Obstacles(vec![text.into()])
}

pub(super) fn refuse_any(obstacles: Vec<String>) -> Result<()> {
    if obstacles.is_empty() { Ok(()) } else { Err(LinkError::Obstacles(obstacles)) }
}

fn listed(all: &[String]) -> String {
    let (named, rest) = all.split_at(all.len().min(NAMED_MAX));
    let more = if rest.is_empty() { String::new() } else { format!("\nand {} more", rest.len()) };
    format!("{}{more}", named.join("\n"))
}
