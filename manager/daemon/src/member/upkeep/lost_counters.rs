//! Walks once through the tables after each promotion, so that autovacuum learns again which of them are due.
//! A restarted daemon walks again, and passes by the tables that are done.

use crate::error_chain::chain;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::Epoch;
use pgstead_types::report::ClientAccess;
use std::time::Duration;

/// The walk waits this long after the promotion and after a failure, so that the returning clients have the disk first.
const SETTLING: Duration = Duration::from_secs(30);
/// The pause after the walk has given way to a client, or a page has failed.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// After this many attempts, a table or the rest of its database is left to autovacuum.
const ATTEMPTS: u32 = 6;

#[derive(Default)]
pub struct CounterWatch {
    walk: Periodic<Result<u32, InstanceError>>,
    /// The epoch in which this member serves, and whether its walk has ended.
    serving: Option<(Epoch, bool)>,
}

impl CounterWatch {
    pub fn look(&mut self, turn: &Turn) {
        let Turn { cluster, seen, .. } = *turn;
        // One unanswered probe does not end the walk.
        let is_closed = seen.as_primary().is_some_and(|it| it.access != ClientAccess::Open || it.read_only);
        let leads = cluster.is_confirmed() && cluster.leadership.leader() == Some(seen.member);
        // The first leader of a cluster that began empty has counted all changes itself.
        let has_recovered = cluster.history.len() > 1 || cluster.has_source() || cluster.epoch > Epoch(1);
        if self.serving.is_some_and(|(epoch, _)| epoch != cluster.epoch || !leads || is_closed) {
            *self = Self::default();
        }
        if !leads || is_closed || !has_recovered {
            return;
        }
        let (_, has_ended) = self.serving.get_or_insert_with(|| {
            self.walk.postpone();
            (cluster.epoch, false)
        });
        match self.walk.take() {
            Some(Ok(0)) => *has_ended = true,
            Some(Ok(tables)) => {
                *has_ended = true;
                tracing::info!(cluster = %cluster.spec.name, tables, "analyzed the tables that had changed before the promotion");
            }
            Some(Err(error)) => {
                tracing::debug!(cluster = %cluster.spec.name, error = %chain(&error), "cannot list the databases");
                self.walk.postpone();
            }
            None => {}
        }
        let every = if *has_ended { Duration::MAX } else { SETTLING };
        if turn.may_start && seen.as_primary().is_some() && self.walk.is_due(every) {
            let (instance, name) = (turn.instance.clone(), cluster.spec.name.clone());
            self.walk.start(None, async move {
                let (mut tables, mut done) = (0, std::collections::BTreeSet::new());
                // The second list has the databases that were renamed meanwhile.
                for _ in 0..2 {
                    for database in instance.user_databases().await? {
                        if done.insert(database.clone()) {
                            tables += walk_through(&instance, &name, &database).await;
                        }
                    }
                }
                Ok(tables)
            });
        }
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.walk.run_now(ended);
    }
}

/// Returns the number of tables that were analyzed.
async fn walk_through(instance: &AnyInstance, cluster: &str, database: &str) -> u32 {
    let (mut next, mut tables, mut attempts) = (Some(0), 0, 0);
    while let Some(after) = next {
        let page = instance.recount_tables(database, after).await;
        next = page.as_ref().map_or(next, |page| page.more_after);
        attempts = if next == Some(after) { attempts + 1 } else { 0 };
        match page {
            Ok(page) => {
                tables += page.tables;
                match page.gave_way_at {
                    None => continue,
                    Some(table) if attempts >= ATTEMPTS => (next, attempts) = (Some(table), 0),
                    Some(_) => {}
                }
            }
            Err(error) if attempts >= ATTEMPTS => {
                tracing::info!(%cluster, ?database, error = %chain(&error), "the changed tables of a database were not analyzed");
                break;
            }
            Err(_) if instance.user_databases().await.is_ok_and(|all| !all.iter().any(|it| it == database)) => break,
            Err(_) => {}
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    tables
}
