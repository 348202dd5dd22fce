//! The reasons why a session ends, and the error that its client gets for each.

use crate::checks::commit_watch::Withheld;
use crate::protocol::messages::{ServerError, each_message};
use crate::protocol::wire::Fatal;
use crate::routing_table::Target;
use pgstead_types::routes::session_list::Obstacle;

const UNKNOWN_OUTCOME: &str = "If a commit was under way, its outcome is unknown.";

#[derive(Debug)]
pub enum Ending {
    ClientLeft,
    /// The member has ended the session. The client gets the member's last message, if there was one.
    MemberLeft(Option<Vec<u8>>),
    /// The session had to leave its member, and could not move.
    Unmoved(Unmoved),
    /// The cluster's rules refuse the client now, for this reason.
    RulesChanged(String),
    Stopped,
    ByOperator,
    Withheld(Withheld),
    /// Any other error of the gateway.
    Told(Fatal),
}

#[derive(Debug)]
pub struct Unmoved {
    pub cause: Cause,
    /// `None` if the routes do not let the gateway keep any session.
    pub obstacle: Option<Obstacle>,
    /// More about the obstacle. It never holds the value of a setting.
    pub detail: Option<String>,
}

/// Why a session had to leave its member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    LeaderChanged,
    LeaderLost,
    StandbyLeft,
    StandbyLost,
    Stale,
    /// Only another gateway reaches the member.
    LineDown,
}

impl Cause {
    /// The cause for a member that the routes have dropped.
    pub fn dropped(target: &Target) -> Self {
        if target.leads.is_some() { Self::LeaderChanged } else { Self::StandbyLeft }
    }

    /// The cause for a member that has died.
    pub fn lost(target: &Target) -> Self {
        if target.leads.is_some() { Self::LeaderLost } else { Self::StandbyLost }
    }

    pub fn ends(self, obstacle: impl Into<Option<Obstacle>>) -> Ending {
        Ending::Unmoved(Unmoved { cause: self, obstacle: obstacle.into(), detail: None })
    }
}

impl Unmoved {
    pub fn error(&self, cluster: &str) -> Fatal {
        let what = match self.cause {
            Cause::LeaderChanged => format!("the leader of cluster {cluster} changed"),
            Cause::LeaderLost => format!("the connection to the leader of cluster {cluster} was lost"),
            Cause::StandbyLeft => format!("this standby of cluster {cluster} left"),
            Cause::StandbyLost => format!("the connection to this standby of cluster {cluster} was lost"),
            Cause::Stale => format!("this member of cluster {cluster} lags by more than max_lag"),
            Cause::LineDown => {
                format!("this gateway's network path to cluster {cluster} is down, and new connections take a detour")
            }
        };
        let why = match (self.obstacle.map(Obstacle::explain), &self.detail) {
            (Some(obstacle), Some(detail)) => format!(" ({obstacle}: {detail})"),
            (Some(obstacle), None) => format!(" ({obstacle})"),
            (None, _) => String::new(),
        };
        let error = Fatal::new("57P01", format!("{what}; reconnect{why}"));
        if matches!(self.cause, Cause::LeaderChanged | Cause::LeaderLost | Cause::LineDown) {
            error.hint(UNKNOWN_OUTCOME)
        } else {
            error
        }
    }
}

impl Ending {
    /// A client or a member has broken the protocol.
    pub fn protocol(why: impl std::fmt::Display) -> Self {
        Self::Told(Fatal::new("08P01", why.to_string()))
    }

    /// The gateway's own error. `None` if the client has left, or gets the member's error.
    pub fn error(&self, cluster: &str) -> Option<Fatal> {
        Some(match self {
            Self::ClientLeft | Self::MemberLeft(_) => return None,
            Self::Unmoved(unmoved) => unmoved.error(cluster),
            Self::RulesChanged(why) => {
                Fatal::new("57P01", format!("the client rules of cluster {cluster} changed: {why}"))
                    .hint(UNKNOWN_OUTCOME)
            }
            Self::Stopped => stopped(),
            Self::ByOperator => {
                Fatal::new("57P01", format!("an administrator of cluster {cluster} ended this session"))
                    .hint(UNKNOWN_OUTCOME)
            }
            Self::Withheld(_) => {
                let text = "the wait for acknowledgement may have been cancelled; whether the transaction is durable is unknown";
                Fatal::new("08007", text)
                    .hint("Reconnect and query the transaction's data to check whether it is there.")
            }
            Self::Told(why) => why.clone(),
        })
    }
}

pub fn stopped() -> Fatal {
    Fatal::new("57P01", "the gateway is stopping; reconnect")
}

/// The error for a session whose member the routes have dropped, before its login was complete.
pub fn deposed(cluster: &str, target: &Target) -> Fatal {
    Unmoved { cause: Cause::dropped(target), obstacle: None, detail: None }.error(cluster)
}

/// The error for a client that has ended its TLS here before the line went down. It cannot be passed on any more.
pub fn line_down(cluster: &str) -> Fatal {
    Fatal::new("57P03", Unmoved { cause: Cause::LineDown, obstacle: None, detail: None }.error(cluster).message)
}

/// How a backend has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// The server has crashed, or the connection broke.
    Died,
    /// A fast shutdown, or `pg_terminate_backend`. Postgres gives the same error for both.
    Terminated,
    /// An error that concerns this session, such as `idle_session_timeout`.
    Expelled,
}

/// Judges the last message of a backend, which is a FATAL error or the warning of a crash.
pub fn judge_loss(last_words: Option<&[u8]>) -> Loss {
    let Some((kind, body)) = each_message(last_words.unwrap_or_default()).last() else { return Loss::Died };
    let error = ServerError(body.to_vec());
    match error.code() {
        "57P02" => Loss::Died,
        // An immediate shutdown sends a warning. `secure_read` is where an idle backend notices that the postmaster is dead.
        "57P01" if kind == b'N' || error.field(b'R') == b"secure_read" => Loss::Died,
        "57P01" => Loss::Terminated,
        _ => Loss::Expelled,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::wire::encode_message;

    #[test]
    fn only_the_death_of_the_server_counts_as_death() {
        let loss = |kind, fields: &str| judge_loss(Some(&encode_message(kind, &[fields.as_bytes(), b"\0\0"])));
        assert_eq!(judge_loss(None), Loss::Died);
        assert_eq!(loss(b'N', "C57P02\0Rquickdie"), Loss::Died);
        assert_eq!(loss(b'N', "C57P01\0Rquickdie"), Loss::Died);
        assert_eq!(loss(b'E', "C57P01\0Rsecure_read"), Loss::Died);
        assert_eq!(loss(b'E', "C57P01\0RProcessInterrupts"), Loss::Terminated);
        for fields in ["C57P05\0RProcessInterrupts", "C40001", "C57P04\0Rsecure_read", ""] {
            assert_eq!(loss(b'E', fields), Loss::Expelled, "{fields}");
        }
    }

    #[test]
    fn the_reason_follows_the_usual_text() {
        let text = |obstacle, detail: Option<&str>| {
            Unmoved { cause: Cause::LeaderChanged, obstacle, detail: detail.map(str::to_string) }.error("app").message
        };
        assert_eq!(text(None, None), "the leader of cluster app changed; reconnect");
        assert_eq!(
            text(Some(Obstacle::LoginRefused), Some("no such role")),
            "the leader of cluster app changed; reconnect (the new member refused the login: no such role)"
        );
    }
}
