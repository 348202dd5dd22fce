//! Opens a backend without the client's help, and tells a refusal from a member that may accept a later attempt.

use super::connection::Backend;
use crate::connections::member::{self, ConnectError, Greeted, Member, Rejection};
use crate::connections::member_socket;
use crate::connections::member_stream::MemberStream;
use crate::login::by_credential;
use crate::login::credential::Credential;
use crate::login::side::Aborted;
use crate::login::visitor::{Visitor, greet_as};
use crate::protocol::messages::ServerError;
use crate::protocol::startup::Startup;
use crate::protocol::wire::Fatal;
use crate::routing_table::{Cluster, Target};
use crate::tls::signer::Subject;
use pgstead_types::spec::clients::{Method, is_own_role};
use std::time::Duration;

/// Bounds the login after the member's first answer. A login trigger or a lock on the database can delay it.
const LOGIN_DEADLINE: Duration = Duration::from_secs(10);

/// How a backend is opened. The default repeats the client's own login.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Way {
    /// The backend is for a pool. Its certificate names no client's address, and it uses the member's Unix socket
    /// where the routes allow it. No other backend may be shared: a member ends a backend when new rules refuse the address that it names.
    pub socket: bool,
    /// Adds `default_transaction_read_only=on`, for a session of the read-only port on the leader.
    pub read_only: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// Another attempt would fail too: the password, the role, a privilege or the client rules have changed.
    #[error("{0}")]
    Refused(ServerError),
    /// The member holds clients back, starts or stops (57P03), or has no free connection slot (53300).
    #[error("{0}")]
    NotNow(ServerError),
    #[error(transparent)]
    Unreachable(ConnectError),
}

impl LoginError {
    fn of_connect(why: ConnectError) -> Self {
        match why {
            ConnectError::NotNow { .. } | ConnectError::Rejects { .. } => {
                Self::NotNow(Fatal::new("57P03", why.to_string()).into())
            }
            _ => Self::Unreachable(why),
        }
    }

    fn of_login(why: Aborted, member: &Member) -> Self {
        match why {
            Aborted::Denied { error, .. } if matches!(error.code(), "53300" | "57P01" | "57P02" | "57P03") => {
                Self::NotNow(error)
            }
            Aborted::Denied { error, .. } => Self::Refused(error),
            Aborted::Refused(why) => Self::Refused(why.into()),
            Aborted::Closed => {
                let (host, port) = (member.endpoint.host.clone(), member.endpoint.port);
                Self::Unreachable(ConnectError::Closed { host, port })
            }
        }
    }
}

/// One attempt, bounded in time. The cluster's rules judge the client again first.
pub async fn log_in(
    visitor: &Visitor,
    credential: &Credential,
    cluster: &Cluster,
    target: Target,
    way: Way,
) -> Result<Backend, LoginError> {
    let cleared = visitor.try_clear(cluster).map_err(|why| LoginError::Refused(why.into()))?;
    let (mut startup, mut subject) = (visitor.startup.clone(), visitor.subject(cleared));
    if way.socket {
        subject = Subject::Pool((cleared.method() == Method::Cert).then(|| startup.user.clone()));
    }
    if way.read_only {
        startup.packet = startup.edit(b"default_transaction_read_only", Some(b"on"));
    }
    let member = &target.member;
    // The socket would let the gateway's OS user in as a superuser, without a password.
    let may_be_local = way.socket && cleared.method() == Method::Scram && !is_own_role(&startup.user);
    let local = if may_be_local { greet_locally(&startup, cluster, member).await } else { None };
    let mut greeted = match local {
        Some(greeted) => greeted,
        // Boxed, or the caller's future would have room for a TLS handshake.
        None => Box::pin(greet_as(subject, &startup, cluster, member, Rejection::IsHold))
            .await
            .map_err(LoginError::of_connect)?,
    };
    let greeting = tokio::time::timeout(LOGIN_DEADLINE, by_credential::log_in(&mut greeted, credential))
        .await
        .map_err(|_| LoginError::Unreachable(member::silent(member)))?
        .map_err(|why| LoginError::of_login(why, member))?;
    let expects_primary = target.leads.is_some();
    let backend = Backend::new(greeted.stream, greeted.answer, target, cluster.route.epoch, &greeting);
    if expects_primary && backend.parameters.is_standby() {
        backend.close().await;
        return Err(LoginError::NotNow(leader_is_standby(cluster).into()));
    }
    Ok(backend)
}

/// The error for routes that name a former leader, which runs as a standby by now.
pub fn leader_is_standby(cluster: &Cluster) -> Fatal {
    let text = format!("this gateway does not know the new leader of cluster {} yet; try again", cluster.route.name);
    Fatal::new("57P03", text).hint("Another host of the connection string may know it already.")
}

/// Returns `None` unless the member asks for a password on its socket. TLS then decides, and gives the client's usual errors.
async fn greet_locally(startup: &Startup, cluster: &Cluster, member: &Member) -> Option<Greeted> {
    let (local, path) = cluster.route.sessions.local_socket.as_ref()?;
    if *local != member.endpoint.member {
        return None;
    }
    let stream = member_socket::connect(path).await;
    let stream = stream.inspect_err(|why| tracing::debug!(member = %local, %why, "cannot use the Unix socket")).ok()?;
    let greeted = member::greet_over(MemberStream::Unix(stream), member, startup, Rejection::IsHold).await.ok()?;
    (greeted.kind == b'R').then_some(greeted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_or_stopping_member_is_tried_again() {
        let of = |code| {
            let error = Fatal::new(code, "no").into();
            LoginError::of_login(Aborted::Denied { before: Vec::new(), error }, &Member::for_tests())
        };
        for code in ["28P01", "28000", "42501", "3D000", "22023"] {
            assert!(matches!(of(code), LoginError::Refused(error) if error.code() == code));
        }
        for code in ["53300", "57P01", "57P03"] {
            assert!(matches!(of(code), LoginError::NotNow(error) if error.code() == code));
        }
    }
}
