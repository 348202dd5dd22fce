//! Clients that insert rows and record when each commit was acknowledged, and the check that no acknowledged row is lost.

use super::client::{Target, TargetError};
use crate::wait::until;
use anyhow::Context;
use pgstead_types::Tick;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_postgres::{Client, Statement};

const TABLE: &str =
    "create table if not exists written (id bigint primary key, client int, at timestamptz default now())";
const LAST: &str = "select coalesce(max(id), 0) from written";
const INSERT: &str = "insert into written (id, client) values ($1, $2)";
/// After this time a client abandons its statement and reconnects, as an application would.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of error messages kept for the report. A long outage only repeats the same errors.
const ERRORS_MAX: usize = 100;

/// The size of a write load: the number of clients, and the inserts per second of each client.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: usize,
    pub per_second: u32,
    /// How long a client waits after a failure before it reconnects.
    pub retry: Duration,
}

impl Default for Load {
    fn default() -> Self {
        Self { clients: 4, per_second: 100, retry: Duration::from_millis(20) }
    }
}

/// One insert whose commit the server has acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub id: i64,
    pub client: usize,
    pub at: Tick,
}

#[derive(Default)]
struct Notes {
    acknowledged: Vec<Acknowledged>,
    errors: Vec<(Tick, String)>,
    failures: usize,
}

/// A group of running clients that insert rows into the table `written`.
pub struct Writers {
    notes: Arc<Mutex<Notes>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
    begun: Tick,
}

impl Writers {
    /// Creates the table if needed, and starts the clients after its highest id. Client `n` tries the `n`th host first, so that every
    /// gateway has clients.
    pub async fn start(target: &Target, load: Load) -> anyhow::Result<Self> {
        Self::make_table(target).await?;
        let last = target.in_a_session(async |client| client.query_one(LAST, &[]).await).await;
        let last: i64 = last.context("the writers' table cannot be read")?.get(0);
        Self::start_at(target, load, last + 1).await
    }

    async fn make_table(target: &Target) -> anyhow::Result<()> {
        let made = target.in_a_session(async |client| client.batch_execute(TABLE).await);
        made.await.context("the writers' table cannot be made")
    }

    /// Starts the clients with row ids from `first_id` upwards, so that several rounds can share one table.
    pub async fn start_at(target: &Target, load: Load, first_id: i64) -> anyhow::Result<Self> {
        Self::make_table(target).await?;
        let writers = Self { notes: Arc::default(), stop: Arc::default(), tasks: Vec::new(), begun: Tick::now() };
        let next = Arc::new(AtomicI64::new(first_id));
        let tasks = (0..load.clients).map(|number| {
            let client = Writer {
                target: target.beginning_with(number),
                number,
                load,
                next: next.clone(),
                notes: writers.notes.clone(),
                stop: writers.stop.clone(),
            };
            tokio::spawn(client.run())
        });
        let tasks = tasks.collect();
        Ok(Self { tasks, ..writers })
    }

    fn with<T>(&self, look: impl FnOnce(&Notes) -> T) -> T {
        look(&self.notes.lock().expect("nothing panics while it holds the notes"))
    }
    pub fn acknowledged(&self) -> usize {
        self.with(|notes| notes.acknowledged.len())
    }
    /// Returns the number of commits that were acknowledged after `since`.
    pub fn acknowledged_since(&self, since: Tick) -> usize {
        self.with(|notes| notes.acknowledged.iter().rev().take_while(|ack| ack.at > since).count())
    }
    /// Returns the time of the last commit that was acknowledged to `client`.
    pub fn last_of(&self, client: usize) -> Option<Tick> {
        self.with(|notes| notes.acknowledged.iter().rev().find(|ack| ack.client == client).map(|ack| ack.at))
    }
    pub fn last_error(&self) -> Option<String> {
        self.with(|notes| notes.errors.last().map(|(_, why)| why.clone()))
    }

    /// Returns the longest period so far in which no client had a commit acknowledged. Only periods that ended after `since` count.
    pub fn longest_gap(&self, since: Tick) -> Gap {
        self.with(|notes| gap(notes.acknowledged.iter().map(|ack| ack.at), since, Tick::now()))
    }

    /// Waits until every client has had a commit acknowledged after `since`.
    pub async fn all_write_again(&self, since: Tick, deadline: Duration) -> anyhow::Result<()> {
        let waiting = async || {
            let clients = 0..self.tasks.len();
            let late: Vec<usize> =
                clients.filter(|client| self.last_of(*client).is_none_or(|last| last <= since)).collect();
            if late.is_empty() {
                return Ok(());
            }
            let why = self.last_error().unwrap_or_else(|| "no error".to_string());
            Err(format!("clients {late:?} have written nothing since; the last error: {why}"))
        };
        until(deadline, waiting)
            .await
            .map_err(|(passed, seen)| anyhow::anyhow!("after {passed:?} not all clients write again: {seen}"))
    }

    /// Lets every client finish its current statement, and returns the acknowledged commits and the errors.
    pub async fn stop(self) -> Written {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let _ = task.await;
        }
        let notes = std::mem::take(&mut *self.notes.lock().expect("the clients have ended"));
        Written {
            begun: self.begun,
            ended: Tick::now(),
            acknowledged: notes.acknowledged,
            errors: notes.errors,
            failures: notes.failures,
        }
    }
}

struct Writer {
    target: Target,
    number: usize,
    load: Load,
    next: Arc<AtomicI64>,
    notes: Arc<Mutex<Notes>>,
    stop: Arc<AtomicBool>,
}

impl Writer {
    async fn run(self) {
        let mut session: Option<(Client, Statement)> = None;
        let mut pace = tokio::time::interval(Duration::from_secs(1) / self.load.per_second.max(1));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::Relaxed) {
            pace.tick().await;
            let id = self.next.fetch_add(1, Ordering::Relaxed);
            let result = tokio::time::timeout(STATEMENT_TIMEOUT, self.write(&mut session, id)).await;
            let failure = match result {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some(TargetError::Timeout(STATEMENT_TIMEOUT).to_string()),
            };
            // Take the insert's timestamp before locking the writers' shared results, so that waiting for the lock does not delay it.
            let at = Tick::now();
            let failed = {
                let mut notes = self.notes.lock().expect("nothing panics while it holds the notes");
                match &failure {
                    None => notes.acknowledged.push(Acknowledged { id, client: self.number, at }),
                    Some(why) => {
                        notes.failures += 1;
                        if notes.errors.len() < ERRORS_MAX {
                            notes.errors.push((at, why.clone()));
                        }
                    }
                }
                failure.is_some()
            };
            if failed {
                session = None;
                tokio::time::sleep(self.load.retry).await;
                pace.reset_immediately();
            }
        }
    }

    async fn write(&self, session: &mut Option<(Client, Statement)>, id: i64) -> Result<(), TargetError> {
        let (client, insert) = match session {
            Some(session) => session,
            None => {
                let client = self.target.connect().await?;
                let insert = client.prepare(INSERT).await?;
                session.insert((client, insert))
            }
        };
        client.execute(&*insert, &[&id, &(self.number as i32)]).await?;
        Ok(())
    }
}

/// The acknowledged commits and the errors of writers that have stopped.
#[derive(Clone, Debug)]
pub struct Written {
    pub begun: Tick,
    pub ended: Tick,
    pub acknowledged: Vec<Acknowledged>,
    /// The first `ERRORS_MAX` errors, with their times.
    pub errors: Vec<(Tick, String)>,
    pub failures: usize,
}

/// A period without an acknowledged write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Gap {
    pub length: Duration,
    pub from: Tick,
}

impl Written {
    /// Returns the longest period in which no client had a commit acknowledged. Only periods that ended after `since` count.
    pub fn longest_gap(&self, since: Tick) -> Gap {
        gap(self.acknowledged.iter().map(|ack| ack.at), since, self.ended)
    }

    /// Returns the longest period that any single client went without an acknowledged commit.
    pub fn longest_gap_of_a_client(&self, since: Tick) -> Gap {
        let clients: BTreeSet<usize> = self.acknowledged.iter().map(|ack| ack.client).collect();
        let of = |client| {
            let own = self.acknowledged.iter().filter(move |ack| ack.client == client);
            gap(own.map(|ack| ack.at), since, self.ended)
        };
        clients.into_iter().map(of).max().unwrap_or(Gap { length: self.ended.since(since), from: since })
    }
}

fn gap(times: impl Iterator<Item = Tick>, since: Tick, ended: Tick) -> Gap {
    let mut times: Vec<Tick> = times.collect();
    times.sort_unstable();
    // The time from the last acknowledged commit to the end of the run is a gap too.
    times.push(ended);
    let pairs = times.windows(2).filter(|pair| pair[1] > since);
    let gaps = pairs.map(|pair| Gap { length: pair[1].since(pair[0]), from: pair[0] });
    gaps.max().unwrap_or(Gap { length: ended.since(since), from: since })
}

/// The result of comparing the acknowledged rows with the rows on the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checked {
    pub acknowledged: usize,
    /// Ids of the rows that were acknowledged but are missing on the leader.
    pub lost: Vec<i64>,
}

/// Reads all rows from the leader, and reports the acknowledged rows that are missing.
pub async fn check(target: &Target, acknowledged: &[Acknowledged]) -> anyhow::Result<Checked> {
    let read = target.in_a_session(async |client| client.query("select id from written", &[]).await);
    let rows = read.await.context("the check cannot read")?;
    let there: BTreeSet<i64> = rows.iter().map(|row| row.get(0)).collect();
    let lost = acknowledged.iter().map(|ack| ack.id).filter(|id| !there.contains(id)).collect();
    Ok(Checked { acknowledged: acknowledged.len(), lost })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(acks: &[(usize, u64)], ended: u64) -> Written {
        let ack =
            |(client, ms): &(usize, u64)| Acknowledged { id: *ms as i64, client: *client, at: Tick::from_millis(*ms) };
        Written {
            begun: Tick::default(),
            ended: Tick::from_millis(ended),
            acknowledged: acks.iter().map(ack).collect(),
            errors: Vec::new(),
            failures: 0,
        }
    }

    #[test]
    fn a_gap_ends_with_the_first_acknowledgement_to_any_client() {
        let both = written(&[(0, 10), (1, 20), (1, 320), (0, 820), (1, 830)], 840);
        assert_eq!(both.longest_gap(Tick::default()).length, Duration::from_millis(500));
        assert_eq!(both.longest_gap_of_a_client(Tick::default()).length, Duration::from_millis(810));
    }

    #[test]
    fn a_gap_that_never_ended_counts() {
        assert_eq!(written(&[(0, 10), (0, 20)], 5020).longest_gap(Tick::default()).length, Duration::from_secs(5));
    }

    #[test]
    fn a_gap_before_the_fault_does_not_count() {
        let early = written(&[(0, 10), (0, 910), (0, 920), (0, 980)], 990);
        assert_eq!(early.longest_gap(Tick::from_millis(915)).length, Duration::from_millis(60));
    }
}
