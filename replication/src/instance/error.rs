//! The errors of all operations on an [`Instance`](crate::Instance).

use crate::guard::GuardError;
use crate::run::RunError;
use pgstead_types::{Bytes, Epoch, Incarnation, Lsn, Timeline};
use rustix::io::Errno;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::error::SqlState;

#[derive(Debug, thiserror::Error)]
pub enum InstanceError {
    /// A request about a role, database or extension that cannot be met.
    #[error("{why}")]
    ObjectRefused { why: String },
    /// Another session keeps a lock that a table recovery needs.
    #[error("{why}")]
    Blocked { why: String },
    #[error(
        "the path of the run directory {run_dir} is {length} bytes long; expected at most {}, because it holds \
         sockets",
        super::RUN_DIR_BYTES_MAX
    )]
    RunDirTooLong { run_dir: PathBuf, length: usize },
    /// The source of a standby cluster is unreachable, refuses the head, or is not the expected one.
    #[error("{why}")]
    Source { why: String },
    #[error(
        "cannot connect to the upstream at {host} port {port}: {why}. Check that its Postgres runs, and that no firewall \
         blocks the port"
    )]
    UpstreamUnreachable { host: String, port: u16, why: io::ErrorKind },
    #[error("cannot {doing} {path}")]
    File {
        doing: &'static str,
        path: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error(transparent)]
    Program(#[from] RunError),
    #[error(transparent)]
    Guard(#[from] GuardError),
    #[error("cannot {doing} in Postgres")]
    Sql {
        doing: &'static str,
        #[source]
        error: tokio_postgres::Error,
    },
    #[error(
        "the request to {doing} got no answer from Postgres within {waited:?}. It may be waiting for a lock or for a \
         standby, and may still take effect; check `pgstead cluster show` before you try again"
    )]
    SqlTooSlow { doing: &'static str, waited: Duration },
    #[error("cannot {doing}: Postgres gave an unexpected answer: {answer}")]
    SqlAnswer { doing: &'static str, answer: String },
    #[error("Postgres does not run")]
    NotRunning,
    #[error("Postgres is still running; expected it to be stopped")]
    StillRunning,
    #[error("Postgres is not a standby")]
    NotAStandby,
    #[error("Postgres is not a primary")]
    NotAPrimary,
    #[error("the leader may have incomplete copies of logical slots, and has not dropped them yet")]
    SlotsNotSettled,
    #[error("copying logical slots needs Postgres {needed} or later, both on the leader and on this member")]
    MinorTooOld { needed: String },
    #[error("a checkpoint is being written; it goes on in the background")]
    Checkpointing,
    #[error("there is no data directory at {data_dir}")]
    NoData { data_dir: PathBuf },
    #[error("the data directory {data_dir} is unfinished: its {what} was cut short; discard it first")]
    PartialData { data_dir: PathBuf, what: String },
    #[error("the data directory is not this member's: {why}; it is left alone")]
    ForeignData { why: String },
    #[error(
        "the data of incarnation {incarnation} was complete and is now missing; it can only be rebuilt under a new \
         incarnation number"
    )]
    LostData { incarnation: Incarnation },
    #[error("a copy of it needs {needed}, but only {free} can be used for that; free some space there")]
    NoRoom { needed: Bytes, free: Bytes },
    #[error(
        "part of it is outside of its volume, through {link}; expected a data directory without tablespaces or links"
    )]
    Elsewhere { link: PathBuf },
    #[error("the copy needs WAL that was removed while it was made (segment {segment}); take the copy again")]
    WalRemoved { segment: u64 },
    #[error("there is a data directory at {data_dir} already; it is left alone")]
    DataExists { data_dir: PathBuf },
    #[error("the data is incarnation {found}, expected {expected}")]
    OtherIncarnation { found: Incarnation, expected: Incarnation },
    #[error("Postgres exited during startup; its log says: {log}")]
    EndedAtStart { log: String },
    #[error("the configuration was not seen to take effect within {waited:?}: {what}")]
    NotInEffect { what: String, waited: Duration },
    #[error("a WAL receiver (pid {pid}) did not exit within {waited:?}")]
    ReceiverStays { pid: i32, waited: Duration },
    #[error("Postgres did not stop within {waited:?}")]
    DidNotStop { waited: Duration },
    #[error("Postgres did not leave recovery within {waited:?}; it was fenced")]
    DidNotPromote { waited: Duration },
    #[error("the promotion led to timeline {found}, expected {expected}; Postgres was fenced")]
    WrongTimeline { found: Timeline, expected: Timeline },
    #[error("the promotion failed ({why}) and fencing failed too")]
    FenceFailed {
        why: String,
        #[source]
        error: Box<InstanceError>,
    },
    #[error("timeline {asked} cannot be reached from timeline {own}; expected a greater one")]
    TimelineTooSmall { asked: Timeline, own: Timeline },
    #[error("replication of epoch {epoch} has not been stopped; a member must give its promise before it is promoted")]
    NotCut { epoch: Epoch },
    #[error("this standby does not stream from the leader of epoch {epoch}, so it cannot replicate to others")]
    NothingToRelay { epoch: Epoch },
    #[error("this Postgres is not prepared for a promotion in epoch {epoch}")]
    NotPrepared { epoch: Epoch },
    #[error("its logins wait for a lock on a catalog, so Postgres restarts without clients before its promotion")]
    RestartsUnderLock,
    #[error("the position is not known yet: Postgres is still replaying")]
    StillReplaying,
    #[error("the upstream is on timeline {found} after a checkpoint, expected {expected}")]
    SourceElsewhere { found: Timeline, expected: Timeline },
    #[error("pg_rewind reports that no rewind is needed, but the data is past {fork}, where the timelines diverged")]
    RewindSkipped { fork: Lsn },
    #[error(
        "it cannot be rewound, because its last primary had neither data checksums nor wal_log_hints; it is copied instead"
    )]
    HintsNotLogged,
    #[error(
        "the leader no longer has its WAL from {from}, the last common point of the timelines ({segment} is gone); \
         the member must be rebuilt from a copy"
    )]
    RewindLacksWal { from: Lsn, segment: String },
    #[error("segment {segment} of the WAL is refused: {why}")]
    SegmentRefused { segment: String, why: String },
    #[error("the start of the leader's timeline is refused: {why}")]
    TimelineStartRefused { why: String },
    #[error("the leader has no replication slot for this member; raise max_replication_slots, or drop an unused slot")]
    NoSlotOnLeader,
    #[error(
        "replay of the backup ended at {found}, expected {expected}; restore to an earlier time, or from another repository"
    )]
    RestoredElsewhere { found: Lsn, expected: Lsn },
    #[error("Postgres cannot {doing}: {why}")]
    SingleUserMode { doing: String, why: String },
    #[error("a certificate or key is not usable: {why}")]
    BadCertificate { why: String },
    #[error("the microVM {why}")]
    Vm { why: String },
    /// An error of the instance in a microVM.
    #[error("{text}")]
    InGuest { text: String, sql_state: Option<String>, refusal: Option<String> },
}

impl InstanceError {
    /// The SQLSTATE with which Postgres refused a statement.
    pub fn sql_state(&self) -> Option<&str> {
        match self {
            Self::Sql { error, .. } => error.code().map(SqlState::code),
            Self::InGuest { sql_state, .. } => sql_state.as_deref(),
            _ => None,
        }
    }
    pub(crate) fn with_causes(&self) -> String {
        let causes = std::iter::successors(Some(self as &dyn std::error::Error), |error| error.source());
        causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
    }
    /// For `or_else`: logs and ignores the error that `max_replication_slots` is exhausted. A lack of slots must not stop a member from
    /// leading.
    pub(crate) fn without_slots(self) -> Result<(), Self> {
        match &self {
            Self::Sql { error, .. } if error.code() == Some(&SqlState::CONFIGURATION_LIMIT_EXCEEDED) => {
                tracing::error!(%error, "no replication slot is free for a member; drop a slot that is not needed");
                Ok(())
            }
            _ => Err(self),
        }
    }
    /// True if Postgres refused the login because no connection slot is free.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Sql { error, .. } if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS))
    }
    /// True if a file system takes no writes until it is mounted again. After an error, ext4 answers with EROFS, and xfs with EIO.
    pub fn needs_remount(&self) -> bool {
        matches!(self, Self::File { error, .. } if matches!(Errno::from_io_error(error), Some(Errno::ROFS | Errno::IO)))
    }
    /// True if the upstream does not listen, or takes no connections yet. Both are so while Postgres starts.
    pub fn may_be_starting(&self) -> bool {
        match self {
            Self::Sql { error, .. } => error.code() == Some(&SqlState::CANNOT_CONNECT_NOW),
            Self::UpstreamUnreachable { why, .. } => *why == io::ErrorKind::ConnectionRefused,
            _ => false,
        }
    }
    /// True if the login failed because the role is missing, may not log in, or has lost the superuser right that pgstead's session options
    /// need.
    pub(crate) fn refuses_role(&self) -> bool {
        let refusals = [
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            SqlState::INSUFFICIENT_PRIVILEGE,
            SqlState::UNDEFINED_OBJECT,
        ];
        matches!(self, Self::Sql { error, .. } if error.code().is_some_and(|code| refusals.contains(code)))
    }
    /// True if the requested database does not exist or accepts no connections.
    pub(crate) fn lacks_database(&self) -> bool {
        let lacking = [SqlState::INVALID_CATALOG_NAME, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE];
        matches!(self, Self::Sql { error, .. } if error.code().is_some_and(|code| lacking.contains(code)))
    }
    /// For `map_err`: wraps the error of a file operation with its purpose and path.
    pub(crate) fn file(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_path_buf();
        move |error| Self::File { doing, path, error }
    }
    /// For `map_err`: wraps the error of an SQL statement with its purpose.
    pub(crate) fn sql(doing: &'static str) -> impl FnOnce(tokio_postgres::Error) -> Self {
        move |error| Self::Sql { doing, error }
    }
    /// The error of a login to the upstream. It names the address if no connection was made.
    pub(crate) fn of_upstream_login(host: &str, port: u16, error: tokio_postgres::Error) -> Self {
        use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
        let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<io::Error>());
        let kind = cause.map(io::Error::kind);
        match kind {
            Some(why @ (ConnectionRefused | HostUnreachable | NetworkUnreachable | TimedOut)) => {
                Self::UpstreamUnreachable { host: host.to_string(), port, why }
            }
            _ => Self::Sql { doing: "connect to the leader", error },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    async fn error_of_login(port: u16) -> InstanceError {
        let mut options = tokio_postgres::Config::new();
        options.host("127.0.0.1").port(port).user("app");
        let Err(error) = options.connect(tokio_postgres::NoTls).await else { panic!("a server has admitted it") };
        InstanceError::of_upstream_login("127.0.0.1", port, error)
    }

    #[tokio::test]
    async fn a_closed_port_and_a_starting_server_are_told_from_a_refused_login() {
        // A bound socket keeps its port from other tests, and refuses connections until it listens.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = closed.local_addr().unwrap().port();
        let error = error_of_login(port).await;
        assert!(error.may_be_starting() && error.to_string().contains(&format!("127.0.0.1 port {port}")), "{error}");

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (code, is_starting) in [("57P03", true), ("28000", false)] {
            let refuse = async {
                let (mut client, _) = listener.accept().await.unwrap();
                let mut startup = vec![0; usize::try_from(client.read_u32().await.unwrap()).unwrap() - 4];
                client.read_exact(&mut startup).await.unwrap();
                let fields = format!("SFATAL\0C{code}\0Mno\0\0");
                let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
                client.write_all(&[b"E".as_slice(), length.as_slice(), fields.as_bytes()].concat()).await.unwrap();
            };
            let (error, ()) = tokio::join!(error_of_login(listener.local_addr().unwrap().port()), refuse);
            assert_eq!((error.may_be_starting(), error.sql_state()), (is_starting, Some(code)), "{error:?}");
        }
    }
}
