//! Lists what a change of runtime or image could break: connections that Postgres opens itself, and indexes that sort text.

use crate::instance::connection::local_sql::Sql;
use crate::instance::restore::data_checks::TEXT_INDEXES;
use crate::instance::{Instance, InstanceError};
use pgstead_types::server_address::HostPort;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DATABASES_MAX: usize = 200;
const TIME_MAX: Duration = Duration::from_secs(20);
/// Of each kind, in each database.
const LISTED_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Dependencies {
    pub outgoing: Vec<Outgoing>,
    /// As `database: index`.
    pub text_indexes: Vec<String>,
    /// The databases that did not answer.
    pub unknown_databases: usize,
}

/// A subscription or a foreign server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outgoing {
    /// Such as `subscription orders in shop`.
    pub name: String,
    /// Empty if it names no host that pgstead can read, as for a Unix socket or another kind of wrapper.
    pub hosts: Vec<HostPort>,
}

#[derive(Deserialize)]
struct InDatabase {
    /// The name, and a connection string that may hold a password.
    outgoing: Vec<(String, String)>,
    indexes: Vec<String>,
}

impl Instance {
    pub async fn dependencies(&self) -> Result<Dependencies, InstanceError> {
        // The subscriptions of links are left out, because the filter admits their sources.
        let query = format!(
            "SELECT json_build_object('outgoing', (SELECT coalesce(json_agg(json_build_array(name, target)), '[]') FROM (\
               SELECT format('subscription %I in %I', subname, current_database()) AS name, subconninfo AS target \
               FROM pg_subscription JOIN pg_database d ON d.oid = subdbid \
               WHERE datname = current_database() AND subenabled AND subname !~ '^pgstead_' \
               UNION ALL SELECT format('foreign server %I in %I', srvname, current_database()), \
                 array_to_string(ARRAY(SELECT option FROM unnest(srvoptions) option WHERE option ~ '^(host|hostaddr|port)='), ' ') \
               FROM pg_foreign_server JOIN pg_foreign_data_wrapper w ON w.oid = srvfdw WHERE fdwname <> 'file_fdw' \
               LIMIT {LISTED_MAX}) found), \
             'indexes', (SELECT coalesce(json_agg(format('%I: %s', current_database(), name)), '[]') \
               FROM ({TEXT_INDEXES} LIMIT {LISTED_MAX}) found))"
        );
        let config = self.config();
        let sql = Sql::connect(&config).await?;
        let doing = "list subscriptions, foreign servers and indexes";
        let (answers, unknown_databases) = sql.of_databases(&config, doing, &query, DATABASES_MAX, TIME_MAX).await?;
        let mut found = Dependencies { unknown_databases, ..Dependencies::default() };
        for answer in answers {
            let Ok(database) = serde_json::from_str::<InDatabase>(&answer) else {
                found.unknown_databases += 1;
                continue;
            };
            let outgoing = database.outgoing.into_iter();
            found.outgoing.extend(outgoing.map(|(name, target)| Outgoing { name, hosts: hosts_in(&target) }));
            found.text_indexes.extend(database.indexes);
        }
        Ok(found)
    }
}

/// The TCP destinations of a libpq connection string.
fn hosts_in(conninfo: &str) -> Vec<HostPort> {
    let Ok(config) = conninfo.parse::<tokio_postgres::Config>() else { return Vec::new() };
    let named = config.get_hosts().iter().filter_map(|host| match host {
        tokio_postgres::config::Host::Tcp(name) => Some(name.clone()),
        tokio_postgres::config::Host::Unix(_) => None,
    });
    let hosts: Vec<String> = match config.get_hostaddrs() {
        [] => named.collect(),
        addresses => addresses.iter().map(ToString::to_string).collect(),
    };
    let port = |index: usize| config.get_ports().get(index).or(config.get_ports().first()).copied().unwrap_or(5432);
    hosts.into_iter().enumerate().map(|(index, host)| HostPort { host, port: port(index) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_and_ports_leave_a_connection_string() {
        let hosts = |text: &str| Vec::from_iter(hosts_in(text).iter().map(ToString::to_string));
        assert_eq!(hosts("host=a,b port=6432 password=secret"), ["a:6432", "b:6432"]);
        assert_eq!(hosts("postgresql://user:secret@db.example.com/shop"), ["db.example.com:5432"]);
        assert_eq!(hosts("host=db hostaddr=10.0.0.7"), ["10.0.0.7:5432"]);
        assert!(hosts("host=/run/postgresql").is_empty());
    }
}
