//! The subscriber's half of a link. A subscription has the name of its slot.

use super::error::Result;
use super::logins::Login;
use super::session::{Session, THIS_DATABASE};
use crate::remote::quote_literal;
use pgstead_types::majors;
use pgstead_types::{Lsn, Secret};
use std::collections::BTreeSet;

pub struct NewSubscription<'a> {
    pub name: &'a str,
    pub conninfo: Secret,
    pub publisher: &'a Session,
    pub copies: bool,
    /// Changes that the publisher has itself received are not sent back.
    pub is_two_way: bool,
}

/// Selects one row of `pg_subscription`, which lists all databases.
pub fn row_of(name: &str) -> String {
    format!("pg_subscription WHERE subname = '{name}' AND subdbid = {THIS_DATABASE}")
}

impl Session {
    pub async fn has_subscription(&self, name: &str) -> Result<bool> {
        self.exists("look for the subscription", &row_of(name)).await
    }

    /// Creates a disabled subscription. Postgres connects to the publisher, so this also proves the way there.
    pub async fn ensure_subscription(&self, new: NewSubscription<'_>) -> Result<()> {
        let NewSubscription { name, conninfo, publisher, copies, is_two_way } = new;
        if self.has_subscription(name).await? {
            return Ok(());
        }
        let failover = if majors::SLOT_SYNC.is_in(self.major.min(publisher.major)) { ", failover = true" } else { "" };
        let origin = if is_two_way { ", origin = none" } else { "" };
        // Without `synchronous_commit`, the slot would advance past rows that a failover of the subscriber loses.
        let create = format!(
            "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION {} WITH (enabled = false, create_slot = false,
               copy_data = {copies}, synchronous_commit = 'on'{failover}{origin})",
            quote_literal(conninfo.expose()),
            self.link
        );
        self.run("create the subscription", &create).await
    }

    /// On Postgres 15, takes the superuser's rights from the apply worker. Later versions apply as each table's owner.
    pub async fn restrict_applier(&self, name: &str) -> Result<()> {
        if majors::APPLY_AS_OWNER.is_in(self.major) {
            return Ok(());
        }
        let role = Login::Applier.role(&self.link);
        self.let_applier_write(&self.subscribed(name).await?).await?;
        let hand_over = format!(
            "ALTER ROLE {role} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {role}; ALTER ROLE {role} NOSUPERUSER"
        );
        self.run("change the subscription's owner", &hand_over).await
    }

    pub async fn let_applier_write(&self, tables: &BTreeSet<String>) -> Result<()> {
        if self.major < majors::OLDEST || majors::APPLY_AS_OWNER.is_in(self.major) {
            return Ok(());
        }
        self.grant("SELECT, INSERT, UPDATE, DELETE, TRUNCATE", tables, &Login::Applier.role(&self.link)).await
    }

    pub async fn subscribed(&self, name: &str) -> Result<BTreeSet<String>> {
        let own = row_of(name);
        self.names(&format!(
            "pg_class WHERE oid IN (SELECT srrelid FROM pg_subscription_rel WHERE srsubid = (SELECT oid FROM {own}))"
        ))
        .await
    }

    /// Makes a subscription that has never run skip the commits before `position`.
    pub async fn skip_to(&self, name: &str, position: Lsn) -> Result<()> {
        let advance = format!(
            "SELECT pg_replication_origin_advance('pg_' || oid, '{position}') FROM {} AND NOT subenabled; {}",
            row_of(name),
            self.noting("start", name, &position.to_string())
        );
        self.run("set the subscription's start", &advance).await
    }

    pub async fn enable_subscription(&self, name: &str) -> Result<()> {
        let enable = format!("SELECT 'ALTER SUBSCRIPTION {name} ENABLE' FROM {} AND NOT subenabled", row_of(name));
        self.run_generated("enable the subscription", &enable).await
    }

    pub async fn disable_subscription(&self, name: &str) -> Result<()> {
        let disable = format!("SELECT 'ALTER SUBSCRIPTION {name} DISABLE' FROM {} AND subenabled", row_of(name));
        self.run_generated("disable the subscription", &disable).await
    }

    /// Leaves the slot alone, so the publisher need not be reachable.
    pub async fn drop_subscription(&self, name: &str) -> Result<()> {
        if !self.has_subscription(name).await? {
            return Ok(());
        }
        let drop = format!(
            "ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE); DROP SUBSCRIPTION {name}"
        );
        self.run("drop the subscription", &drop).await
    }
}
