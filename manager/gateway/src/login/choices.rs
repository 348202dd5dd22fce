//! How a session is served. A connection's option overrides its role's, and the role's overrides the spec's.

use crate::protocol::startup::Startup;
use crate::routing_table::Access;
use pgstead_types::routes::sessions::RouteSessions;
use pgstead_types::spec::gateway::{PoolMode, SessionPolicy};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choices {
    /// Never `Transaction` for a replication connection.
    pub pool: PoolMode,
    pub sessions: SessionPolicy,
    /// Set only on the read-only port.
    pub max_lag: Option<Duration>,
    /// Writes on the read-only port go to the leader. It implies `pool = Transaction`.
    pub forward: bool,
}

/// The error is a sentence for the client.
pub fn choose(startup: &Startup, sessions: &RouteSessions, access: Access) -> Result<Choices, &'static str> {
    let (options, spec) = (&startup.options, &sessions.spec);
    if access == Access::ReadWrite && options.forward {
        return Err("pgstead.writes=forward works only on the read-only port; use that port, or remove the option");
    }
    if access == Access::ReadWrite && options.max_lag.is_some() {
        return Err("pgstead.max_lag works only on the read-only port; use that port, or remove the option");
    }
    if options.forward && !spec.forward_writes {
        return Err(
            "this cluster does not allow pgstead.writes=forward; set gateway.forward_writes = true in its spec",
        );
    }
    if options.forward && options.pool == Some(PoolMode::Session) {
        return Err("pgstead.writes=forward needs transaction pooling; remove pgstead.pool=session");
    }
    if startup.is_replication {
        if options.forward || options.max_lag.is_some() || options.pool == Some(PoolMode::Transaction) {
            return Err(
                "a replication connection stays on one backend; remove pgstead.pool, pgstead.max_lag and pgstead.writes",
            );
        }
        let sessions = options.sessions.unwrap_or(spec.sessions);
        return Ok(Choices { pool: PoolMode::Session, sessions, max_lag: None, forward: false });
    }
    let of_role = sessions.roles.get(&startup.user).and_then(|role| role.pool);
    Ok(Choices {
        pool: if options.forward { PoolMode::Transaction } else { options.pool.or(of_role).unwrap_or(spec.pool) },
        sessions: options.sessions.unwrap_or(spec.sessions),
        max_lag: options.max_lag.or(spec.read_max_lag.map(|lag| lag.0)).filter(|_| access == Access::ReadOnly),
        forward: options.forward,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::startup::{Request, try_parse};
    use crate::protocol::wire::encode_message;
    use pgstead_types::spec::gateway::RoleLimits;
    use pgstead_types::wait::Wait;

    fn chosen(parameters: &str, sessions: &RouteSessions, access: Access) -> Result<Choices, &'static str> {
        let parameters = format!("{}\0\0", parameters.replace([' ', '='], "\0"));
        let packet = encode_message(0, &[&[0, 3, 0, 0], parameters.as_bytes()]);
        let Ok(Request::Startup(startup)) = try_parse(&packet[1..]) else { panic!("{parameters:?}") };
        choose(&startup, sessions, access)
    }

    #[test]
    fn the_connection_overrides_the_role_and_the_role_the_spec() {
        let mut sessions = RouteSessions::default();
        sessions.spec.pool = PoolMode::Transaction;
        sessions.spec.read_max_lag = Some(Wait(Duration::from_secs(5)));
        sessions.roles.insert("ann".into(), RoleLimits { pool: Some(PoolMode::Session), ..RoleLimits::default() });
        let pool = |parameters| chosen(parameters, &sessions, Access::ReadWrite).unwrap().pool;
        assert_eq!(pool("user=bob"), PoolMode::Transaction);
        assert_eq!(pool("user=ann"), PoolMode::Session);
        assert_eq!(pool("user=ann pgstead.pool=transaction"), PoolMode::Transaction);
        assert_eq!(pool("user=bob replication=database"), PoolMode::Session);
        let lag = |parameters, access| chosen(parameters, &sessions, access).unwrap().max_lag;
        assert_eq!(lag("user=bob", Access::ReadOnly), Some(Duration::from_secs(5)));
        assert_eq!(lag("user=bob pgstead.max_lag=0", Access::ReadOnly), Some(Duration::ZERO));
        assert_eq!(lag("user=bob", Access::ReadWrite), None);
    }

    #[test]
    fn forwarding_needs_the_specs_consent_and_the_read_only_port() {
        let (mut sessions, forward) = (RouteSessions::default(), "user=ann pgstead.writes=forward");
        assert!(chosen(forward, &sessions, Access::ReadOnly).unwrap_err().contains("forward_writes"));
        sessions.spec.forward_writes = true;
        assert_eq!(chosen(forward, &sessions, Access::ReadOnly).unwrap().pool, PoolMode::Transaction);
        for (parameters, access) in [
            (forward, Access::ReadWrite),
            ("user=ann pgstead.max_lag=1s", Access::ReadWrite),
            ("user=ann pgstead.writes=forward pgstead.pool=session", Access::ReadOnly),
            ("user=ann pgstead.pool=transaction replication=database", Access::ReadWrite),
        ] {
            assert!(chosen(parameters, &sessions, access).is_err(), "{parameters}");
        }
    }
}
