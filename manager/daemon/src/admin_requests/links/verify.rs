//! Compares a link's sides, or a standby cluster and its source, in a background task of the controller.

use super::on_member::Asked;
use super::sides::Route;
use crate::admin_requests::node_backend::NodeBackend;
use crate::tasks;
use pgstead_api::links::{DifferingTableView, Verifiable, VerificationView};
use pgstead_replication::link::{Compared, LinkError, Sides, Table, tables_of_server};
use pgstead_types::links::{Link, LinkChange, Purpose};
use pgstead_types::record::Command;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{ClusterId, LinkId, Tick, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// Postgres raises no error if both sides of a two-way link update one row. Only a comparison finds that.
const TWO_WAY_EVERY: Duration = Duration::from_secs(24 * 3600);
const LISTED_MAX: usize = 100;

struct Verification {
    backend: NodeBackend,
    key: Uuid,
    begun: Tick,
    view: VerificationView,
}

impl NodeBackend {
    /// Returns the running verification, which this call may have begun.
    pub(super) fn ensure_verifying(&self, subject: Verifiable) -> VerificationView {
        let (key, record) = (subject.key(), self.consensus.record());
        let new = VerificationView { began_at: WallTime::now().to_string(), ..VerificationView::default() };
        let mut running = None;
        self.links.verifications.send_modify(|all| {
            all.retain(|key, _| {
                record.links.contains_key(&LinkId::from_uuid(*key))
                    || record.clusters.contains_key(&ClusterId::from_uuid(*key))
            });
            running = all.get(&key).filter(|view| !view.ended).cloned();
            all.insert(key, running.clone().unwrap_or_else(|| new.clone()));
        });
        running.unwrap_or_else(|| {
            tasks::spawn(
                Verification { backend: self.clone(), key, begun: Tick::now(), view: new.clone() }.run(subject),
            );
            new
        })
    }

    pub(crate) fn verify_when_due(&self, link: &Link) {
        if link.purpose != Purpose::TwoWay || !link.state.is_steady() {
            return;
        }
        let tried = self
            .links
            .verifications
            .borrow()
            .get(&link.id.as_uuid())
            .and_then(|view| WallTime::parse(&view.began_at).ok());
        let last = tried.max(link.verified.as_ref().map(|verified| verified.at)).unwrap_or(link.created_at);
        if last.plus(TWO_WAY_EVERY) < WallTime::now() {
            self.ensure_verifying(Verifiable::Link(link.clone()));
        }
    }
}

impl Verification {
    async fn run(mut self, subject: Verifiable) {
        let mut leadership = self.backend.consensus.watch_leadership();
        let compared = async {
            match &subject {
                Verifiable::Link(link) => self.of_link(link).await,
                Verifiable::Standby(cluster, source) => self.of_standby(*cluster, source).await,
            }
        };
        let error = tokio::select! {
            compared = compared => compared.err(),
            _ = leadership.wait_until(|now| !now.am_leader) => Some("the controller has changed meanwhile".to_string()),
        };
        self.view.error = error;
        // An incomplete run cannot clear an earlier difference.
        if let Verifiable::Link(link) = subject
            && (self.view.error.is_none() || !self.view.differing.is_empty())
        {
            let differing = self.view.differing.iter().map(|one| one.table.clone()).collect();
            let command =
                Command::Link { at: WallTime::now(), change: LinkChange::NoteVerified { id: link.id, differing } };
            if let Err(error) = self.backend.propose(command).await {
                tracing::warn!(link = %link.name, %error, "cannot record a verification");
            }
        }
        (self.view.ended, self.view.left_ms) = (true, None);
        self.publish();
    }

    async fn of_link(&mut self, link: &Link) -> Result<(), String> {
        if let Some(why) = self.backend.links.status_of(link.id).problem(Tick::now()) {
            return Err(format!("the link is stopped: {why}"));
        }
        let text = |error: LinkError| error.to_string();
        let sides = Sides::new(link.clone(), Route::of(&self.backend.consensus.record(), link).addresses);
        let databases = sides.tables().await.map_err(text)?;
        self.expect(&databases.concat());
        for (database, tables) in databases.iter().enumerate() {
            let comparison = sides.comparison(database).await.map_err(text)?;
            for table in tables {
                if self.backend.consensus.record().links.get(&link.id).is_none_or(|now| now.revision != link.revision) {
                    return Err("the link has changed its state meanwhile".to_string());
                }
                self.add(table, comparison.compare(&table.name).await.map_err(text))?;
            }
        }
        Ok(())
    }

    async fn of_standby(&mut self, cluster: ClusterId, source: &ServerAddress) -> Result<(), String> {
        let tables = tables_of_server(source).await.map_err(|error| error.to_string())?;
        self.expect(&tables);
        for table in tables {
            let compared = self
                .backend
                .ask_for_link(cluster, Asked::Compare { source: source.clone(), table: table.clone() })
                .await;
            self.add(&table, compared)?;
        }
        Ok(())
    }

    fn expect(&mut self, tables: &[Table]) {
        self.view.tables = tables.len() as u64;
        self.view.size_bytes = tables.iter().map(|table| table.size.0).sum();
        self.publish();
    }

    fn add(&mut self, table: &Table, compared: Result<Compared, String>) -> Result<(), String> {
        let Compared { source_rows, rows, is_equal } =
            compared.map_err(|why| format!("table {}: {why}", table.name))?;
        let view = &mut self.view;
        view.tables_compared += 1;
        view.compared_bytes += table.size.0;
        view.rows += source_rows;
        let left = Tick::now().since(self.begun).as_millis() * u128::from(view.size_bytes - view.compared_bytes);
        view.left_ms = left.checked_div(view.compared_bytes.into()).and_then(|ms| ms.try_into().ok());
        if !is_equal && view.differing.len() < LISTED_MAX {
            view.differing.push(DifferingTableView {
                database: table.database.clone(),
                table: table.name.clone(),
                source_rows,
                rows,
            });
        }
        self.publish();
        Ok(())
    }

    fn publish(&self) {
        self.backend.links.verifications.send_modify(|all| drop(all.insert(self.key, self.view.clone())));
    }
}
