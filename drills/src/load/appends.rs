//! Clients that append to lists and read them, and note everything for the check of the whole history.

use super::client::{Target, TargetError};
use super::history::{Append, History, Look, Outcome, Stamp};
use anyhow::Context;
use pgstead_types::Tick;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_postgres::{Client, Row, Statement};

/// Lists in use at a time: few enough that clients meet on one.
const KEYS: i64 = 24;
/// Then the next lists are begun. Every answer holds a whole list, so the history would grow with the square of their length.
const VALUES_PER_KEYS: i64 = KEYS * 32;
/// A shorter time without an acknowledgement is no pause.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Further kinds of errors are counted together.
const ERROR_KINDS_MAX: usize = 20;
const WHO: &str = "host(inet_server_addr()), substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8), \
                   (current_setting('server_version_num')::int / 10000)::int2";
/// How long a drill's client waits for a statement's result by default. It then opens a new connection. This is not Postgres' setting.
pub const STATEMENT_TIMEOUT: Duration = Duration::from_secs(8);
/// After a failure.
const RETRY: Duration = Duration::from_millis(30);
/// Every so many operations one only reads.
const READ_EVERY: u64 = 4;
const PER_SECOND: u32 = 20;

/// Values and clients are numbered across all groups of a test.
static NEXT_VALUE: AtomicI64 = AtomicI64::new(1);
static NEXT_CLIENT: AtomicUsize = AtomicUsize::new(0);

/// A group of running clients.
pub struct Appends {
    notes: Arc<Mutex<Notes>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Notes {
    history: History,
    /// When each client was last acknowledged an append.
    last: BTreeMap<usize, Tick>,
    /// The latest beginning of an append that was acknowledged.
    newest_begun: Tick,
    /// The pauses that have ended, together.
    paused: Duration,
    tried: usize,
    last_error: Option<String>,
    /// Clients that are to connect anew, beginning with their own first host.
    called_home: BTreeSet<usize>,
}

impl Notes {
    fn pause_until(&self, now: Tick) -> Duration {
        let last = self.last.values().max().filter(|last| **last != Tick::default());
        last.map(|last| now.since(*last)).filter(|pause| *pause >= PAUSE_MIN).unwrap_or_default()
    }

    fn failed(&mut self, why: String) {
        let errors = &mut self.history.errors;
        let has_room = errors.len() < ERROR_KINDS_MAX || errors.contains_key(&why);
        *errors.entry(if has_room { why.clone() } else { "other errors".to_string() }).or_default() += 1;
        self.last_error = Some(why);
    }
}

impl Appends {
    /// Makes the lists, empty.
    pub async fn prepare(target: &Target) -> anyhow::Result<()> {
        let text = "create table if not exists lists (key int primary key, list bigint[] not null)";
        let made = target.in_a_session(async |client| client.batch_execute(text).await);
        made.await.context("the lists cannot be made")
    }

    /// Makes all clients of this process leave the lists that are in use. Returns the first key of the new lists.
    pub fn begin_new_lists() -> i32 {
        let block = NEXT_VALUE.load(Ordering::Relaxed) / VALUES_PER_KEYS + 1;
        NEXT_VALUE.fetch_max(block * VALUES_PER_KEYS, Ordering::Relaxed);
        (block * KEYS) as i32
    }

    pub async fn remove_lists_before(target: &Target, key: i32) -> anyhow::Result<()> {
        let removed =
            target.in_a_session(async |client| client.execute("delete from lists where key < $1", &[&key]).await);
        removed.await.map(drop).context("the old lists cannot be removed")
    }

    /// The lists as the leader has them. A replaced one may still answer with old rows, but gets no write acknowledged.
    pub async fn lists(target: &Target) -> anyhow::Result<BTreeMap<i32, Vec<i64>>> {
        let read = target.in_a_session(async |client| {
            client.batch_execute("set synchronous_commit = on; comment on table lists is 'checked'").await?;
            client.query("select key, list from lists", &[]).await
        });
        let rows = read.await.context("the check cannot read")?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// One client for each.
    pub fn start(targets: impl IntoIterator<Item = Target>) -> Self {
        Self::start_at(targets, PER_SECOND, STATEMENT_TIMEOUT)
    }

    /// Each sends so many statements a second, and gives up on one after `timeout`.
    pub fn start_at(targets: impl IntoIterator<Item = Target>, per_second: u32, timeout: Duration) -> Self {
        let (notes, stop) = (Arc::<Mutex<Notes>>::default(), Arc::<AtomicBool>::default());
        let tasks = targets.into_iter().map(|target| {
            let number = NEXT_CLIENT.fetch_add(1, Ordering::Relaxed);
            notes.lock().expect("nobody else has it yet").last.insert(number, Tick::default());
            let client = One { target, number, notes: notes.clone(), stop: stop.clone() };
            tokio::spawn(client.run(Duration::from_secs(1) / per_second, timeout))
        });
        Self { tasks: tasks.collect(), notes, stop }
    }

    fn with<T>(&self, look: impl FnOnce(&Notes) -> T) -> T {
        look(&self.notes.lock().expect("nothing panics while it holds the notes"))
    }
    /// Operations that were begun so far, those included that did not get as far as a connection.
    pub fn tried(&self) -> usize {
        self.with(|notes| notes.tried)
    }

    /// Faults drive clients to the same gateway, and the next fault there would stop them all. This spreads them again.
    pub async fn spread_again(&self, deadline: Duration) -> anyhow::Result<()> {
        {
            let mut notes = self.notes.lock().expect("nothing panics while it holds the notes");
            notes.called_home = notes.last.keys().copied().collect();
        }
        let have_left = async || self.with(|notes| notes.called_home.is_empty()).then_some(()).ok_or(String::new());
        crate::wait::until(deadline, have_left).await.ok().context("a client is stuck")?;
        self.all_append_again(Tick::now(), deadline).await
    }

    /// For how long nobody was acknowledged anything, all pauses together and the present one among them.
    pub fn paused(&self) -> Duration {
        self.with(|notes| notes.paused + notes.pause_until(Tick::now()))
    }

    /// Whether an append was begun after `since` and acknowledged; otherwise the last error.
    pub fn appends_since(&self, since: Tick) -> Result<(), String> {
        self.with(|notes| match notes.newest_begun > since {
            true => Ok(()),
            false => Err(notes.last_error.clone().unwrap_or_else(|| "the clients wait for an answer".to_string())),
        })
    }

    /// Waits until each client has been acknowledged something after `since`.
    pub async fn all_append_again(&self, since: Tick, deadline: Duration) -> anyhow::Result<()> {
        let waiting = async || {
            self.with(|notes| {
                let late: Vec<_> = notes.last.iter().filter(|(_, last)| **last <= since).map(|(one, _)| one).collect();
                if late.is_empty() {
                    return Ok(());
                }
                Err(format!("clients {late:?} have appended nothing since; the last error: {:?}", notes.last_error))
            })
        };
        crate::wait::until(deadline, waiting)
            .await
            .map_err(|(passed, seen)| anyhow::anyhow!("after {passed:?} not all clients append again: {seen}"))
    }

    /// Lets every client end what it does, and tells what they noted.
    pub async fn stop(self) -> History {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let _ = task.await;
        }
        std::mem::take(&mut self.notes.lock().expect("the clients have ended").history)
    }
}

struct Session {
    client: Client,
    append: Statement,
    read: Statement,
}

struct One {
    target: Target,
    number: usize,
    notes: Arc<Mutex<Notes>>,
    stop: Arc<AtomicBool>,
}

impl One {
    async fn run(mut self, every: Duration, timeout: Duration) {
        let (home, mut session) = (self.target.clone(), None);
        let mut pace = tokio::time::interval(every);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut turn = self.number as u64;
        while !self.stop.load(Ordering::Relaxed) {
            pace.tick().await;
            turn += 1;
            // Each client goes through the keys by another stride, so that any two of them meet.
            let first = NEXT_VALUE.load(Ordering::Relaxed) / VALUES_PER_KEYS * KEYS;
            let key = first as i32 + (turn.wrapping_mul(2 * self.number as u64 + 1) % KEYS.unsigned_abs()) as i32;
            self.note(|notes| notes.tried += 1);
            if self.note(|notes| notes.called_home.remove(&self.number)) {
                (self.target, session) = (home.clone(), None);
            }
            let work = async {
                // Shifted with each round through the keys, or a client would never read a list that it appends to.
                if (turn + turn / KEYS.unsigned_abs()).is_multiple_of(READ_EVERY) {
                    self.read(&mut session, key).await
                } else {
                    self.append(&mut session, key).await
                }
            };
            let failed = match tokio::time::timeout(timeout, work).await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => {
                    // A frozen host accepts connections, so the driver would not get past it.
                    self.target = self.target.beginning_with(1);
                    Some(TargetError::Timeout(timeout).to_string())
                }
            };
            if let Some(why) = failed {
                session = None;
                self.note(|notes| notes.failed(why));
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    fn note<T>(&self, change: impl FnOnce(&mut Notes) -> T) -> T {
        change(&mut self.notes.lock().expect("nothing panics while it holds the notes"))
    }

    async fn open<'a>(&self, session: &'a mut Option<Session>) -> Result<&'a Session, TargetError> {
        if session.is_none() {
            let client = self.target.connect().await?;
            let append = format!(
                "insert into lists values ($1, array[$2::bigint]) \
                 on conflict (key) do update set list = lists.list || excluded.list returning list, {WHO}"
            );
            let append = client.prepare(&append).await?;
            let read = client
                .prepare(&format!("select coalesce((select list from lists where key = $1), '{{}}'), {WHO}"))
                .await?;
            *session = Some(Session { client, append, read });
        }
        Ok(session.as_ref().expect("opened above"))
    }

    async fn append(&self, session: &mut Option<Session>, key: i32) -> Result<(), TargetError> {
        let session = self.open(session).await?;
        let (value, begun) = (NEXT_VALUE.fetch_add(1, Ordering::Relaxed), Tick::now());
        // Noted before it is sent: whatever happens to this task then, the append is known to have been tried.
        let mut place = 0;
        self.note(|notes| {
            place = notes.history.appends.len();
            notes.history.appends.push(Append { key, value, client: self.number, begun, outcome: Outcome::Unknown });
        });
        let row = session.client.query_one(&session.append, &[&key, &value]).await?;
        let at = Tick::now();
        let (list, stamp) = answer(&row);
        self.note(|notes| {
            notes.history.appends[place].outcome = Outcome::Acknowledged { at, stamp, list };
            notes.paused += notes.pause_until(at);
            notes.newest_begun = notes.newest_begun.max(begun);
            notes.last.insert(self.number, at);
        });
        Ok(())
    }

    async fn read(&self, session: &mut Option<Session>, key: i32) -> Result<(), TargetError> {
        let session = self.open(session).await?;
        let begun = Tick::now();
        let row = session.client.query_one(&session.read, &[&key]).await?;
        let (list, stamp) = answer(&row);
        self.note(|notes| notes.history.looks.push(Look { key, client: self.number, begun, stamp, list }));
        Ok(())
    }
}

fn answer(row: &Row) -> (Vec<i64>, Stamp) {
    let timeline: &str = row.get(2);
    let timeline = u32::from_str_radix(timeline, 16).expect("names of WAL files begin with a timeline");
    (row.get(0), Stamp { major: row.get::<_, i16>(3).cast_unsigned(), timeline, member: row.get(1) })
}
