//! Carries subscriptions across `pg_upgrade`. From a version before 17 it keeps only their definitions, and loses their tables and their
//! positions.

use super::outcome::Obstacle;
use super::session::Session;
use crate::instance::InstanceError;
use crate::instance::clients::objects::literal;
use pgstead_types::Lsn;
use serde::Deserialize;

pub(super) const IN_THIS_DATABASE: &str = "subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())";

#[derive(Deserialize)]
pub(super) struct Subscription {
    pub name: String,
    pub enabled: bool,
    /// The publisher's position of the last commit that was applied.
    applied: Option<Lsn>,
    /// The rows of `pg_subscription_rel`, as JSON. Tables keep their OIDs in an upgrade.
    tables: String,
    is_copying: bool,
}

/// Reads the subscriptions of the session's database. A standby knows their positions from the commit records.
pub(super) async fn read(old: &Session) -> Result<Vec<Subscription>, InstanceError> {
    let query = format!(
        "SELECT subname AS name, subenabled AS enabled, \
         (SELECT remote_lsn FROM pg_replication_origin_status WHERE external_id = 'pg_' || s.oid) AS applied, \
         (SELECT coalesce(json_agg(r), '[]')::text FROM pg_subscription_rel r WHERE srsubid = s.oid) AS tables, \
         EXISTS (SELECT FROM pg_subscription_rel WHERE srsubid = s.oid AND srsubstate NOT IN ('i', 'r')) AS is_copying \
         FROM pg_subscription s WHERE {IN_THIS_DATABASE}"
    );
    old.rows("read the subscriptions", &query).await
}

impl Subscription {
    pub fn obstacle(&self, database: &str) -> Option<Obstacle> {
        let problem = format!("subscription {} in database {database} is still copying tables", self.name);
        self.is_copying
            .then(|| Obstacle::new(problem, "wait until pg_subscription_rel shows the state r for all of them"))
    }

    /// Restores the tables and the position, and leaves the subscription disabled. It changes the catalog directly, because Postgres has
    /// no statement for the tables, and `ALTER SUBSCRIPTION` would fire event triggers.
    pub async fn restore(&self, new: &Session) -> Result<(), InstanceError> {
        let this = format!("subname = {} AND {IN_THIS_DATABASE}", literal(&self.name));
        let mut statements = format!(
            "UPDATE pg_subscription SET subenabled = false WHERE {this}; \
             DELETE FROM pg_subscription_rel USING pg_subscription s WHERE srsubid = s.oid AND {this}; \
             INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate, srsublsn) SELECT s.oid, srrelid, srsubstate, srsublsn \
             FROM pg_subscription s, json_populate_recordset(NULL::pg_subscription_rel, {}) WHERE {this};",
            literal(&self.tables)
        );
        if let Some(applied) = self.applied {
            statements += &format!(
                "SELECT pg_replication_origin_advance('pg_' || oid, '{applied}') FROM pg_subscription WHERE {this}"
            );
        }
        new.run("restore a subscription", &statements).await.map(drop)
    }
}

/// Detaches all subscriptions from their slots, so that nobody can consume or drop production's slots from a rehearsal.
pub(super) async fn detach_all(new: &Session) -> Result<(), InstanceError> {
    new.run("detach the subscriptions", "UPDATE pg_subscription SET subslotname = NULL").await.map(drop)
}
