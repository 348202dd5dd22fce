//! The controller's sessions on both sides of one link. They stay open between jobs, so a cutover does not wait for logins.

use super::error::{Result, obstacle};
use super::logins::Login;
use super::session::Session;
use super::subscription::NewSubscription;
use crate::remote::{conninfo, conninfo_word};
use pgstead_types::links::{Link, Purpose, Side};
use pgstead_types::majors;
use pgstead_types::server_address::{ServerAddress, SslMode};
use pgstead_types::{Bytes, Secret, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The size of the linked tables, and the part of it that has arrived.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub begun: Tick,
    /// The time that the measurement took.
    pub took: Duration,
    pub size: Bytes,
    pub copied: Bytes,
}

/// After a job has failed or was cancelled, drop this value: a session may still be inside a statement.
pub struct Sides {
    pub(super) link: Link,
    /// For `from` and `to`. `None` for a deleted cluster.
    addresses: [Option<ServerAddress>; 2],
    /// By side and number of the database, with the revision that the session has claimed.
    sessions: BTreeMap<(usize, usize), (Arc<Session>, u64)>,
    /// The time and the result of the last comparison of the schemas.
    pub(super) compared: Option<(Tick, Vec<String>)>,
    /// The last measurement of the first copy.
    pub(super) progress: Option<Progress>,
    /// The reader's databases that had no fence at the last look.
    pub(super) unfenced: Vec<String>,
}

impl Sides {
    /// A cluster's address has its members' hosts and the login [`Login::Admin`].
    pub fn new(link: Link, addresses: [Option<ServerAddress>; 2]) -> Self {
        Self { link, addresses, sessions: BTreeMap::new(), compared: None, progress: None, unfenced: Vec::new() }
    }

    pub fn set_link(&mut self, link: &Link) {
        if link.revision != self.link.revision {
            self.compared = None;
        }
        self.link = link.clone();
    }

    pub(super) fn databases(&self) -> std::ops::Range<usize> {
        0..self.link.databases.len()
    }

    pub(super) fn server(&self, side: Side) -> Result<&ServerAddress> {
        self.addresses[side as usize].as_ref().ok_or_else(|| obstacle("a cluster of the link is deleted"))
    }

    pub(super) fn address(&self, side: Side, database: usize) -> Result<ServerAddress> {
        Ok(self.server(side)?.with_database(self.link.databases[database].name_on(side)))
    }

    pub(super) fn is_cluster(&self, side: Side) -> bool {
        self.link.cluster_on(side).is_some()
    }

    /// The name of a database's slot and subscription, in either direction.
    pub(super) fn slot(&self, database: usize) -> String {
        format!("{}_{database}", self.link.sql_name())
    }

    /// The sides whose changes are sent.
    pub(super) fn publishers(&self) -> Vec<Side> {
        match self.link.purpose {
            Purpose::TwoWay => Side::BOTH.to_vec(),
            _ => Vec::from_iter(self.link.streams.then_some(self.link.writer)),
        }
    }

    /// Opens a session that claims nothing.
    pub(super) async fn visit(&self, side: Side, database: usize) -> Result<Session> {
        Session::open(&self.address(side, database)?, &self.link.sql_name()).await
    }

    /// Tests the login to a cluster. Its leader admits the link's roles only after a reload.
    pub async fn try_login(&self, side: Side) -> Result<()> {
        Session::open(self.server(side)?, "").await.map(drop)
    }

    pub(super) async fn session(&mut self, side: Side, database: usize) -> Result<Arc<Session>> {
        let (key, revision) = ((side as usize, database), self.link.revision);
        let session = match self.sessions.get(&key) {
            Some((session, claimed)) if *claimed == revision => return Ok(session.clone()),
            Some((session, _)) => session.clone(),
            None => Arc::new(self.visit(side, database).await?),
        };
        session.claim(revision).await?;
        self.sessions.insert(key, (session.clone(), revision));
        Ok(session)
    }

    /// The sessions on `first` and on the other side.
    pub(super) async fn pair(&mut self, first: Side, database: usize) -> Result<(Arc<Session>, Arc<Session>)> {
        Ok((self.session(first, database).await?, self.session(first.other(), database).await?))
    }

    /// The connection string with which a subscriber of version `major` reaches `publisher`.
    pub(super) fn conninfo(&self, publisher: Side, database: usize, major: u16) -> Result<Secret> {
        let mut address = self.address(publisher, database)?;
        // The publisher's own timeouts would end the copy of a large table.
        let options = "-c row_security=off -c statement_timeout=0 -c idle_in_transaction_session_timeout=0";
        let mut more = vec![conninfo_word("options", options)];
        if self.is_cluster(publisher) {
            // A managed service cannot be given a CA file. With channel binding, the random password proves the server instead.
            address = ServerAddress {
                sslmode: SslMode::Require,
                root_cert_pem: None,
                ..Login::Reader.at(&self.link, &address)
            };
            more.extend(majors::CHANNEL_BINDING.is_in(major).then(|| "channel_binding=require".to_string()));
            // libpq would otherwise use the files in the subscriber's home directory, which belong to other servers.
            more.push("sslcert=/nonexistent/none sslrootcert=/nonexistent/none".to_string());
        }
        more.extend((!majors::TARGET_PRIMARY.is_in(major)).then(|| "target_session_attrs=read-write".to_string()));
        more.extend(address.password.take().map(|password| conninfo_word("password", password.expose())));
        Ok(Secret::new(format!("{} {}", conninfo(&address, Path::new(&self.link.sql_name())), more.join(" "))))
    }

    pub(super) async fn publish_tables(
        &mut self,
        side: Side,
        database: usize,
        tables: &BTreeSet<String>,
    ) -> Result<()> {
        let session = self.session(side, database).await?;
        if self.is_cluster(side) {
            // Only a first copy reads tables.
            let copied = if self.link.purpose.moves() { &BTreeSet::new() } else { tables };
            session.grant("SELECT", copied, &Login::Reader.role(&session.link)).await?;
        }
        session.publish(tables).await
    }

    /// Gives the other side a disabled subscription to `side`.
    pub(super) async fn subscribe_to(&mut self, side: Side, database: usize) -> Result<()> {
        let (publisher, subscriber) = self.pair(side, database).await?;
        let (name, purpose) = (self.slot(database), self.link.purpose);
        let new = NewSubscription {
            name: &name,
            conninfo: self.conninfo(side, database, subscriber.major)?,
            publisher: &publisher,
            copies: purpose.copies() && side == self.link.writer,
            is_two_way: purpose == Purpose::TwoWay,
        };
        subscriber.ensure_subscription(new).await?;
        if self.is_cluster(side.other()) { subscriber.restrict_applier(&name).await } else { Ok(()) }
    }
}
