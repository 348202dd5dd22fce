//! Reserves connection slots for members. `pg_basebackup` and `pg_rewind` log in as ordinary roles, and an application that takes every
//! connection must not lock them out. Making them superusers would give them full access to the leader's host.
//!
//! From version 16, `reserved_connections` does this. On version 15, each database except `postgres` gets a `CONNECTION LIMIT` below
//! `max_connections`.

use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::connection::{process_titles, role_names};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_types::majors;
use pgstead_types::settings::CONNECTIONS_DEFAULT;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The connections reserved for members. A rewind needs two, and each standby needs one briefly to read the leader's slots.
const MEMBER_CONNECTIONS: u64 = 4;
/// The default and usual minimum of `superuser_reserved_connections`.
const SUPERUSER_CONNECTIONS: u64 = 3;
/// With a small `max_connections`, the connections reserved for members are at most `max_connections` divided by this number.
const SHARE_DIVISOR: u64 = 5;

/// Computes `superuser_reserved_connections` and `reserved_connections` from the spec and the standby minimums in `floors`. If the spec has
/// a value that is not a number, it is left for Postgres to reject.
pub fn settings(config: &InstanceConfig, floors: &BTreeMap<String, u64>) -> Vec<(&'static str, u64)> {
    let asked = |name: &str, otherwise: u64| {
        let asked = config.settings.iter().find(|(asked, _)| asked.eq_ignore_ascii_case(name));
        asked.map_or(Some(otherwise), |(_, value)| pgstead_types::settings::count(value))
    };
    let max = asked("max_connections", CONNECTIONS_DEFAULT)
        .map(|max| max.max(floors.get("max_connections").copied().unwrap_or(0)));
    let (Some(max), Some(superusers)) = (max, asked("superuser_reserved_connections", SUPERUSER_CONNECTIONS)) else {
        return Vec::new();
    };
    // pgstead itself connects as a superuser, so the spec cannot remove this reserve.
    let superusers = superusers.max(SUPERUSER_CONNECTIONS.min(max / SHARE_DIVISOR));
    let mut settings = vec![("superuser_reserved_connections", superusers)];
    if let Some(others) = asked("reserved_connections", 0).filter(|_| majors::RESERVED_CONNECTIONS.is_in(config.major))
    {
        // Postgres does not start unless at least one connection is unreserved.
        let room = max.saturating_sub(superusers + others + 1);
        settings.push(("reserved_connections", others + MEMBER_CONNECTIONS.min(max / SHARE_DIVISOR).min(room)));
    }
    settings
}

/// The number of client connections in use, and the most that clients can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientConnections {
    pub taken: u32,
    pub most: u32,
}

/// An SQL expression for the most connections that clients can have under the running settings.
fn most(major: u16) -> String {
    let reserved = match majors::RESERVED_CONNECTIONS.is_in(major) {
        true => "current_setting('reserved_connections')::int".to_string(),
        false => format!("least({MEMBER_CONNECTIONS}, current_setting('max_connections')::int / {SHARE_DIVISOR})"),
    };
    format!(
        "(current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int - {reserved})"
    )
}

/// A query that returns the statements that a primary still needs in order to reserve connections for members.
pub(crate) fn repair_query(major: u16) -> String {
    let (replication, rewind) = (role_names::REPLICATION_ROLE, role_names::REWIND_ROLE);
    if majors::RESERVED_CONNECTIONS.is_in(major) {
        return format!(
            "SELECT format('GRANT pg_use_reserved_connections TO %I', rolname) FROM pg_roles \
             WHERE rolname IN ('{replication}', '{rewind}') AND NOT pg_is_in_recovery() \
             AND NOT pg_has_role(oid, 'pg_use_reserved_connections', 'USAGE')"
        );
    }
    // pgstead stores the databases' last `CONNECTION LIMIT` that it set as an SQL comment on the rewind role. So it can tell its own limit
    // from a lower one that an administrator has set, and keeps the latter.
    format!(
        "WITH now AS (SELECT {} AS most WHERE NOT pg_is_in_recovery()), \
         before AS (SELECT substring(shobj_description(oid, 'pg_authid') FROM '^clients ([0-9]+)$')::int AS most \
           FROM pg_authid WHERE rolname = '{rewind}') \
         SELECT format('ALTER DATABASE %I CONNECTION LIMIT %s', datname, now.most) FROM pg_database, now, before \
         WHERE datallowconn AND NOT datistemplate AND datname <> 'postgres' AND datconnlimit <> now.most \
           AND (datconnlimit = -1 OR datconnlimit > now.most OR datconnlimit = before.most) \
         UNION ALL SELECT format('COMMENT ON ROLE {rewind} IS %L', 'clients ' || now.most) FROM now, before \
         WHERE before.most IS DISTINCT FROM now.most",
        most(major)
    )
}

impl Instance {
    /// Counts the client connections of a running Postgres, including logins in progress.
    pub async fn client_connections(&self) -> Result<ClientConnections, InstanceError> {
        let doing = "count the clients";
        let own = [
            role_names::SUPERUSER,
            role_names::OWN_SUPERUSER,
            role_names::REPLICATION_ROLE,
            role_names::REWIND_ROLE,
            role_names::GATEWAY_ROLE,
        ]
        .map(|role| format!("'{role}'"))
        .join(", ");
        // From Postgres 16 on, all sessions count against the clients' connection limit, which `reserved_connections` sets. Postgres 15 has
        // a per-database limit instead, for which the sessions of pgstead's own roles are not counted.
        let counts = if majors::RESERVED_CONNECTIONS.is_in(self.config().major) {
            "true".to_string()
        } else {
            format!("usename NOT IN ({own})")
        };
        let text = format!(
            "SELECT json_build_object('most', {}, 'taken', (SELECT count(*) FROM pg_stat_activity \
               WHERE backend_type = 'client backend' AND state IS DISTINCT FROM 'starting' AND {counts}))",
            most(self.config().major),
        );
        let answer =
            self.query_periodically(doing, &[&text], BRIEF_QUERY_TIME_MAX).await?.pop().flatten().unwrap_or_default();
        let seen: ClientConnections = serde_json::from_str(&answer)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{answer}: {error}") })?;
        let postmaster = self.guard_status().await?.and_then(|status| status.postmaster);
        let logins = process_titles::count_logins(postmaster.ok_or(InstanceError::NotRunning)?);
        Ok(ClientConnections { taken: seen.taken + u32::try_from(logins).unwrap_or(u32::MAX), ..seen })
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::guard::GuardLaunch;
    use crate::instance::ServerTls;
    use pgstead_types::{Incarnation, MemberId, Secret};
    use std::path::PathBuf;

    /// A configuration with empty paths, for tests that start no Postgres.
    pub fn config(major: u16) -> InstanceConfig {
        InstanceConfig {
            vm: None,
            bin_dir: PathBuf::new(),
            container: None,
            major,
            data_dir: PathBuf::new(),
            wal_dir: None,
            run_dir: PathBuf::new(),
            stable_dir: None,
            run_as: None,
            listen_host: String::new(),
            port: 0,
            incarnation: Incarnation { member: MemberId::from_u128(1), number: 1 },
            tls: ServerTls {
                ca_pem: String::new(),
                cert_pem: String::new(),
                key_pem: Secret::new(""),
                client_roots_pem: None,
            },
            settings: BTreeMap::new(),
            forked: false,
            follows: false,
            logical_replication: false,
            clients: Default::default(),
            denied: Default::default(),
            links: Default::default(),
            guard: GuardLaunch { program: PathBuf::new(), args: Vec::new(), cgroup: None },
        }
    }

    fn of(major: u16, max: u64, asked: &[(&str, &str)]) -> Vec<u64> {
        let asked = asked.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let settings_asked = asked.chain([("max_connections".to_string(), max.to_string())]).collect();
        let config = InstanceConfig { settings: settings_asked, ..config(major) };
        settings(&config, &BTreeMap::new()).into_iter().map(|(_, value)| value).collect()
    }

    #[test]
    fn members_get_a_part_of_few_connections_and_some_of_many() {
        assert_eq!(of(16, 100, &[]), [3, 4]);
        assert_eq!(of(17, 10, &[]), [3, 2]);
        assert_eq!(of(15, 100, &[]), [3]);
        assert_eq!(of(16, 4, &[]), [3, 0]);
    }

    #[test]
    fn the_specs_reservations_come_first_and_one_connection_stays_for_clients() {
        assert_eq!(of(16, 100, &[("Reserved_Connections", "10")]), [3, 14]);
        assert_eq!(of(16, 100, &[("superuser_reserved_connections", "0")]), [3, 4]);
        assert_eq!(of(16, 10, &[("superuser_reserved_connections", "8")]), [8, 1]);
        assert_eq!(of(16, 3, &[("superuser_reserved_connections", "0")]), [0, 0]);
        assert_eq!(of(16, 100, &[("superuser_reserved_connections", "some")]), Vec::<u64>::new());
    }
}
