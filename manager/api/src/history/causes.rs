//! Names the one cause that best explains a step of a workload. Pure.
//!
//! Troubles have consequences that look like causes. A lock fills the connection slots, and a missing index uses up the CPU. So the rules
//! have an order, and each one stands before its usual consequences.

use super::workload::{CPU, StatementId, StatementLoad, Workload};

pub const LOCKS: &[&str] = &["Lock:"];
const ROW_LOCKS: &[&str] = &["Lock:transactionid", "Lock:tuple"];
const STANDBY: &[&str] = &["IPC:SyncRep"];
/// A backend that waits for `WALWrite` waits for another's flush.
const DISK: &[&str] = &["IO:", "LWLock:WALWrite", "IPC:BufferIO", "IPC:BufferIo"];
const READS: &[&str] = &["IO:DataFileRead", "IO:AioIoCompletion"];

/// A statement counts as slower from this factor on. Caches and neighbours alone can double its time.
pub const SLOWER: f32 = 3.0;
/// A statement surges from this factor of its usual rate on.
pub const SURGE: f32 = 5.0;
/// A lookup by an index uses under ten pages, however much its table has grown.
const SCAN_BLOCKS_MIN: f32 = 50.0;
/// NVMe takes under 1 ms, and a spinning disk about 10.
const SLOW_DISK_MS: f32 = 20.0;
const SLOW_STANDBY_MS: f32 = 20.0;
/// Each costs Postgres some milliseconds of CPU.
const LOGINS_PER_SECOND_MIN: f32 = 10.0;
/// Below this mean number of active sessions, Postgres is mostly idle, so its waits cannot explain a slow application.
const BUSY_SESSIONS: f32 = 0.3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The pid of the blocker.
    Blocked(u32),
    /// A statement uses more pages, while an old transaction keeps dead rows.
    DeadRows,
    /// A statement uses more pages.
    MorePages(StatementId),
    Flood,
    Standby,
    SlowDisk,
    HotRows,
    TempFiles(StatementId),
    NewStatement(StatementId),
    Surge(StatementId),
    Reconnects,
    CpuLimit,
    HostCpu,
    /// A statement takes longer for the same pages.
    Slower(StatementId),
    Full,
    Held,
    Reads,
    OneStatement(StatementId),
    Busy,
}

/// How much a cause says about a trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Telling {
    /// It describes any busy database.
    Ordinary,
    /// It is a fault, but the cluster may always have had it.
    Standing,
    /// It is a difference from the usual.
    Change,
}

impl Cause {
    pub fn code(self) -> &'static str {
        match self {
            Self::Blocked(_) => "blocked",
            Self::DeadRows => "dead_rows",
            Self::MorePages(_) => "more_pages",
            Self::Flood => "flood",
            Self::Standby => "standby",
            Self::SlowDisk => "slow_disk",
            Self::HotRows => "hot_rows",
            Self::TempFiles(_) => "temp_files",
            Self::NewStatement(_) => "new_statement",
            Self::Surge(_) => "surge",
            Self::Reconnects => "reconnects",
            Self::CpuLimit => "cpu_limit",
            Self::HostCpu => "host_cpu",
            Self::Slower(_) => "slower",
            Self::Full => "full",
            Self::Held => "held",
            Self::Reads => "reads",
            Self::OneStatement(_) => "one_statement",
            Self::Busy => "busy",
        }
    }

    pub fn telling(self) -> Telling {
        match self {
            Self::Blocked(_)
            | Self::DeadRows
            | Self::MorePages(_)
            | Self::Flood
            | Self::NewStatement(_)
            | Self::Surge(_)
            | Self::Slower(_) => Telling::Change,
            Self::Standby
            | Self::SlowDisk
            | Self::HotRows
            | Self::TempFiles(_)
            | Self::Reconnects
            | Self::CpuLimit
            | Self::HostCpu
            | Self::Full
            | Self::Held => Telling::Standing,
            Self::Reads | Self::OneStatement(_) | Self::Busy => Telling::Ordinary,
        }
    }
}

const RULES: [fn(&Workload) -> Option<Cause>; 11] = [
    blocked,
    more_pages,
    hanging_commits,
    flood,
    main_wait,
    changed_traffic,
    reconnects,
    short_of_cpu,
    slower,
    no_connection,
    ordinary,
];

/// `None` if the database had little to do.
pub fn find_cause(step: &Workload) -> Option<Cause> {
    RULES.iter().find_map(|rule| rule(step))
}

fn sessions(step: &Workload) -> f32 {
    step.per_second(step.session_seconds())
}

fn has_half(step: &Workload, seconds: f32) -> bool {
    step.per_second(seconds) >= BUSY_SESSIONS && 2.0 * seconds >= step.waits.seconds()
}

/// The statement that takes the largest part of the time, if that part is large.
fn leading_statement(step: &Workload) -> Option<&StatementLoad> {
    let is_large = |seconds: f32| step.per_second(seconds) >= BUSY_SESSIONS && seconds >= 0.4 * step.session_seconds();
    step.statements.first().filter(|statement| is_large(statement.seconds()))
}

/// The statement with the most time in these wait events.
pub fn most_waiting<'a>(step: &'a Workload, events: &[&str]) -> Option<&'a StatementLoad> {
    let seconds = |statement: &StatementLoad| statement.waits.seconds_in(events);
    step.statements.iter().filter(|one| seconds(one) > 0.0).max_by(|one, other| seconds(one).total_cmp(&seconds(other)))
}

fn blocked(step: &Workload) -> Option<Cause> {
    let blocker = &step.pile_up.as_ref()?.blocker;
    Some(if blocker.wait.as_deref() == Some("SyncRep") { Cause::Standby } else { Cause::Blocked(blocker.pid) })
}

/// The statements that have become slower, with enough of a cost to be felt. A few calls may only have had other parameters.
fn slowed(step: &Workload) -> impl Iterator<Item = &StatementLoad> {
    step.statements.iter().filter(|statement| {
        let Some(usual_ms) = statement.usual.map(|usual| usual.call_ms * statement.calls) else { return false };
        let extra_seconds = (statement.total_ms - usual_ms) / 1000.0;
        statement.calls >= 3.0
            && statement.total_ms >= SLOWER * usual_ms
            && step.per_second(extra_seconds) >= 0.05
            && extra_seconds >= 0.2 * step.session_seconds()
    })
}

/// The statement that has become slower because it scans more.
pub fn scanning_statement(step: &Workload) -> Option<&StatementLoad> {
    slowed(step).find(|one| one.uses_more_pages(SLOWER) && one.per_call(one.blocks) >= Some(SCAN_BLOCKS_MIN))
}

fn more_pages(step: &Workload) -> Option<Cause> {
    let statement = scanning_statement(step)?;
    // A transaction that is as young as the statement's calls may be one of them.
    let is_held_back = step.old_transaction.as_ref().is_some_and(|old| {
        let call_ms = statement.total_ms / statement.calls;
        old.database == statement.database && old.xids >= 1000 && old.age_ms >= 10.0 * call_ms
    });
    Some(if is_held_back { Cause::DeadRows } else { Cause::MorePages(statement.id) })
}

fn hanging_commits(step: &Workload) -> Option<Cause> {
    (step.host.standby_ms >= Some(1000.0) && step.waits.seconds_in(STANDBY) > 0.0).then_some(Cause::Standby)
}

/// Idle sessions from an application's pool slow no query. They count only if they nearly fill `max_connections`.
fn flood(step: &Workload) -> Option<Cause> {
    let (peak, usual) = (step.sessions_peak as f32, step.sessions_usual?);
    let harms =
        peak >= 0.9 * step.sessions_max as f32 || sessions(step) >= 4.0 * step.host.cpus.unwrap_or(f32::INFINITY);
    (peak >= (2.0 * usual).max(usual + 20.0) && harms).then_some(Cause::Flood)
}

/// A slow commit keeps its row locks, so those waits count for it.
fn main_wait(step: &Workload) -> Option<Cause> {
    let rows = step.waits.seconds_in(ROW_LOCKS);
    let is_main = |events| {
        let own = step.waits.seconds_in(events);
        step.per_second(own) >= BUSY_SESSIONS && has_half(step, own + rows)
    };
    let disk_ms = step.host.disk_ms.into_iter().chain(step.host.flush_ms).reduce(f32::max);
    if is_main(STANDBY) && step.host.standby_ms >= Some(SLOW_STANDBY_MS) {
        Some(Cause::Standby)
    } else if is_main(DISK) && disk_ms >= Some(SLOW_DISK_MS) {
        Some(Cause::SlowDisk)
    } else {
        let locks = step.waits.seconds_in(LOCKS);
        (step.per_second(locks) >= 1.0 && has_half(step, locks)).then_some(Cause::HotRows)
    }
}

fn changed_traffic(step: &Workload) -> Option<Cause> {
    let statement = leading_statement(step)?;
    let usual_rate = statement.usual.and_then(|usual| usual.calls_per_second);
    // 128 blocks are a megabyte.
    if statement.per_call(statement.temp_blocks) >= Some(128.0) {
        Some(Cause::TempFiles(statement.id))
    } else if statement.is_new {
        Some(Cause::NewStatement(statement.id))
    } else {
        usual_rate.filter(|usual| step.per_second(statement.calls) >= SURGE * usual).map(|_| Cause::Surge(statement.id))
    }
}

fn reconnects(step: &Workload) -> Option<Cause> {
    (step.per_second(step.logins) >= LOGINS_PER_SECOND_MIN).then_some(Cause::Reconnects)
}

/// A host that the database fills by itself is only busy, unless its statements have become slower.
fn short_of_cpu(step: &Workload) -> Option<Cause> {
    let (host, is_slower) = (step.host, step.slowdown() >= Some(2.0));
    let own = host.cpu_of_member?;
    if host.cpu_limit.is_some_and(|limit| own >= 0.9 * limit) {
        return Some(Cause::CpuLimit);
    }
    let (cpus, used) = (host.cpus?, host.cpu_used?);
    let is_crowded = used - own >= 0.6 * cpus && host.cpu_wait >= Some(0.2);
    let is_felt = is_crowded || (is_slower && step.per_second(step.session_seconds()) >= BUSY_SESSIONS);
    (used >= 0.9 * cpus && is_felt).then_some(Cause::HostCpu)
}

fn slower(step: &Workload) -> Option<Cause> {
    let statement = slowed(step).find(|statement| step.per_second(statement.seconds()) >= BUSY_SESSIONS)?;
    Some(Cause::Slower(statement.id))
}

fn no_connection(step: &Workload) -> Option<Cause> {
    if step.sessions_max > 0 && step.sessions_peak >= step.sessions_max {
        return Some(Cause::Full);
    }
    (step.per_second(step.held_requests) >= 1.0).then_some(Cause::Held)
}

fn ordinary(step: &Workload) -> Option<Cause> {
    if has_half(step, step.waits.seconds_in(READS)) {
        return Some(Cause::Reads);
    }
    // A commit's wait for a standby counts for its statement, but is not that statement's fault.
    let computes = |statement: &&StatementLoad| 2.0 * statement.waits.seconds_in(&[CPU]) >= statement.waits.seconds();
    let statement = leading_statement(step).filter(computes).map(|statement| Cause::OneStatement(statement.id));
    statement.or((sessions(step) >= BUSY_SESSIONS).then_some(Cause::Busy))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::history::workload::{Blocker, HostLoad, OldTransaction, PileUp, Usual};

    const ID: StatementId = (5, 7);

    /// Ten seconds of a database that has little to do: one statement takes 1 ms, 100 times a second.
    pub fn calm() -> Workload {
        let statement = StatementLoad {
            id: ID,
            database: "app".into(),
            text: "SELECT * FROM orders WHERE customer = $1".into(),
            calls: 1000.0,
            total_ms: 1000.0,
            blocks: 4000.0,
            usual: Some(Usual { call_ms: 1.0, blocks_per_call: 4.0, calls_per_second: Some(100.0) }),
            ..StatementLoad::default()
        };
        let host = HostLoad {
            cpus: Some(4.0),
            cpu_used: Some(0.5),
            cpu_of_member: Some(0.2),
            cpu_wait: Some(0.0),
            disk_ms: Some(0.2),
            flush_ms: Some(0.5),
            standby_ms: Some(0.7),
            cpu_limit: None,
        };
        Workload {
            seconds: 10.0,
            leads: true,
            statements: vec![statement],
            has_counters: true,
            executed_ms: 1000.0,
            usually_ms: 1000.0,
            sessions_peak: 10,
            sessions_usual: Some(10.0),
            sessions_max: 97,
            host,
            ..Workload::default()
        }
    }

    pub fn slow_down(step: &mut Workload, time: f32, blocks: f32) {
        step.statements[0].total_ms *= time;
        step.executed_ms *= time;
        step.statements[0].blocks *= blocks;
    }

    pub fn block(step: &mut Workload, wait: &str) {
        let (state, text) = ("idle in transaction".into(), "UPDATE orders SET paid = true".into());
        let blocker = Blocker { pid: 398, state, wait: Some(wait.into()), application: "worker".into(), text };
        step.pile_up = Some(PileUp { blocked: 13, waited_ms: 40_000.0, blocker, queue_head: None });
        step.waits.add("Lock:relation", 130.0);
    }

    fn use_up_cpu(step: &mut Workload, own: f32) {
        step.host = HostLoad { cpu_used: Some(4.0), cpu_of_member: Some(own), cpu_wait: Some(0.9), ..step.host };
    }

    fn cause(change: impl Fn(&mut Workload)) -> Option<Cause> {
        let mut step = calm();
        change(&mut step);
        find_cause(&step)
    }

    #[test]
    fn a_calm_or_empty_step_has_no_cause() {
        assert_eq!((find_cause(&calm()), find_cause(&Workload::default())), (None, None));
        assert_eq!(cause(|step| slow_down(step, 2.0, 1.0)), None);
        assert_eq!(cause(|step| step.sessions_peak = 60), None);
    }

    #[test]
    fn a_cause_stands_before_its_consequences() {
        let consequences = |step: &mut Workload| {
            use_up_cpu(step, 3.9);
            step.sessions_peak = 97;
        };
        assert_eq!(cause(consequences), Some(Cause::Flood));
        let after = |trouble: fn(&mut Workload)| {
            cause(|step| {
                trouble(step);
                consequences(step);
            })
        };
        assert_eq!(after(|step| block(step, "ClientRead")), Some(Cause::Blocked(398)));
        assert_eq!(after(|step| block(step, "SyncRep")), Some(Cause::Standby));
        assert_eq!(after(|step| slow_down(step, 50.0, 500.0)), Some(Cause::MorePages(ID)));
    }

    #[test]
    fn only_an_old_transaction_of_the_same_database_explains_more_pages() {
        let beside = |database: &'static str, xids| {
            cause(|step| {
                slow_down(step, 50.0, 500.0);
                step.old_transaction = Some(OldTransaction { pid: 9, database: database.into(), age_ms: 9e4, xids });
            })
        };
        assert_eq!(beside("app", 50_000), Some(Cause::DeadRows));
        assert_eq!([beside("other", 50_000), beside("app", 3)], [Some(Cause::MorePages(ID)); 2]);
    }

    #[test]
    fn row_locks_count_for_a_slow_commit_and_otherwise_for_themselves() {
        let with = |event: &'static str, host: fn(&mut HostLoad)| {
            cause(|step| {
                step.waits.add("Lock:transactionid", 80.0);
                step.waits.add(event, 10.0);
                host(&mut step.host);
            })
        };
        assert_eq!(with("IPC:SyncRep", |host| host.standby_ms = Some(80.0)), Some(Cause::Standby));
        assert_eq!(with("IO:WALSync", |host| host.flush_ms = Some(80.0)), Some(Cause::SlowDisk));
        assert_eq!([with("IPC:SyncRep", |_| ()), with("IO:WALSync", |_| ())], [Some(Cause::HotRows); 2]);
    }

    #[test]
    fn a_host_that_the_database_fills_at_its_usual_speed_is_only_busy() {
        let on_full_host = |own: f32, time: f32| {
            cause(|step| {
                step.waits.add(CPU, 40.0);
                use_up_cpu(step, own);
                slow_down(step, time, 1.0);
            })
        };
        assert_eq!(on_full_host(3.0, 1.0), Some(Cause::Busy));
        assert_eq!([on_full_host(3.0, 4.0), on_full_host(0.5, 1.0)], [Some(Cause::HostCpu); 2]);
    }
}
