//! The failures of a connection to a remote server. No text contains a password or a key.

use pgstead_types::server_address::HostPort;
use std::time::Duration;
use tokio_postgres::error::SqlState;

#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteError {
    /// Every address of the host has answered that nothing listens on the port.
    #[error("{host} refuses the connection; check the host, the port and the server's listen_addresses")]
    Refused { host: HostPort },
    #[error("{host} cannot be reached: {why}")]
    Unreachable { host: HostPort, why: String },
    #[error("the certificates of the address cannot be used: {why}")]
    Certificate { why: String },
    #[error("the login to {host} failed: {why}")]
    Login { host: HostPort, code: Option<SqlState>, why: String },
    #[error("{host} is a standby; list the primary's host too")]
    Standby { host: HostPort },
    #[error("no host answers as the primary: {}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("; "))]
    NoPrimary(Vec<RemoteError>),
    #[error("cannot {doing} on {host}: {why}")]
    Sql { host: HostPort, doing: &'static str, code: Option<SqlState>, why: String },
    #[error("cannot {doing} on {host}: no answer within {} s", .waited.as_secs())]
    TooSlow { host: HostPort, doing: &'static str, waited: Duration },
}

impl RemoteError {
    /// The SQLSTATE, if the server has sent the error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Login { code, .. } | Self::Sql { code, .. } => code.as_ref().map(SqlState::code),
            _ => None,
        }
    }
}

/// The server's own message, or the cause on this side.
pub fn describe(error: &tokio_postgres::Error) -> String {
    let text = match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(sent), _) => sent.message().to_string(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    };
    pgstead_types::text::shortened(&text)
}
