//! Says a cause in one sentence with its evidence, and gives its remedy. Pure.

use super::causes::{Cause, LOCKS, most_waiting, scanning_statement};
use super::workload::{Blocker, CPU, StatementId, StatementLoad, Workload};
use pgstead_types::Bytes;
use pgstead_types::text::counted;

/// The sentence must fit a line or two. The table of statements has more of the text.
const QUOTED_CHARS_MAX: usize = 80;
const BLOCK_BYTES: f32 = 8192.0;

/// How a sentence refers to a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    ByText,
    /// For a finding, which leaves the member's region and reaches readers who may not see statements.
    ById,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tense {
    Present,
    Past,
}

/// `load` is the sum of the steps that have the cause.
pub struct Speaker<'a> {
    pub load: &'a Workload,
    pub naming: Naming,
    pub tense: Tense,
}

/// At least two significant digits, and no more than needed.
pub fn number(value: f32) -> String {
    let decimals = match value {
        10.0.. | ..=0.0 => 0,
        1.0.. => 1,
        0.1.. => 2,
        _ => 3,
    };
    let text = format!("{value:.decimals$}");
    if decimals == 0 { text } else { text.trim_end_matches('0').trim_end_matches('.').to_string() }
}

pub fn time(ms: f32) -> String {
    match ms {
        ..1000.0 => format!("{} ms", number(ms)),
        ..120_000.0 => format!("{} s", number(ms / 1000.0)),
        ..7_200_000.0 => format!("{:.0} min", ms / 60_000.0),
        _ => format!("{} h", number(ms / 3_600_000.0)),
    }
}

/// The start of a statement on one line, between backticks.
pub fn quoted(text: &str) -> String {
    let line = Vec::from_iter(text.split_whitespace()).join(" ").replace('`', "'");
    match line.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("`{} …`", line[..end].trim_end()),
        None => format!("`{line}`"),
    }
}

/// A wait event in plain words. Postgres' manual lists them all under "Wait Event Types".
pub fn meaning_of(event: &str) -> &'static str {
    let (kind, name) = event.split_once(':').unwrap_or((event, ""));
    let name = name.to_ascii_lowercase();
    match (kind, name.as_str()) {
        (CPU, _) => "computing, or waiting for a CPU",
        ("Lock", "transactionid" | "tuple") => "a row that another transaction has locked",
        ("Lock", "relation") => "a table that another transaction has locked",
        ("Lock", _) => "another transaction's lock",
        ("IPC", "syncrep") => "a standby's confirmation of a commit",
        ("IO", name) | ("LWLock", name @ "walwrite") if name.starts_with("wal") => "the disk, to write WAL",
        ("IO", name) if name.starts_with("buffile") => "temporary files",
        ("IO", "datafileread" | "aioiocompletion") => "pages that are not in shared buffers",
        ("IO", _) => "the disk",
        ("Client", _) => "the client, or the network to it",
        ("Timeout", _) => "a sleep",
        ("LWLock" | "BufferPin", _) => "shared memory that another process uses",
        ("IPC", _) => "another process of Postgres",
        _ => "something else",
    }
}

impl Speaker<'_> {
    fn verb(&self, present: &'static str, past: &'static str) -> &'static str {
        if self.tense == Tense::Present { present } else { past }
    }

    fn name(&self, statement: &StatementLoad) -> String {
        match self.naming {
            Naming::ByText if !statement.text.is_empty() => quoted(&statement.text),
            _ => format!("the statement with the queryid {}", statement.id.1),
        }
    }

    fn share(&self, seconds: f32) -> String {
        format!("{:.0} %", (100.0 * seconds / self.load.session_seconds().max(f32::MIN_POSITIVE)).min(100.0))
    }

    /// Such as `, mostly in X`.
    fn mostly_in(&self, events: &[&str]) -> String {
        most_waiting(self.load, events).map(|one| format!(", mostly in {}", self.name(one))).unwrap_or_default()
    }

    fn slowdown(&self) -> String {
        let factor = self.load.slowdown().filter(|factor| *factor >= 1.5);
        let take = self.verb("take", "took");
        factor.map(|it| format!(", and statements {take} {} times as long as usual", number(it))).unwrap_or_default()
    }

    /// It begins in lower case and has no full stop, as a finding's message.
    pub fn sentence(&self, cause: Cause) -> String {
        let (load, host) = (self.load, self.load.host);
        let (was, waited) = (self.verb("is", "was"), self.verb("wait", "waited"));
        let known = |value: Option<f32>| value.unwrap_or_default();
        let sessions = |events| number(load.per_second(load.waits.seconds_in(events)));
        match cause {
            Cause::Blocked(_) => self.pile_up(),
            Cause::DeadRows => {
                let victim = scanning_statement(load).map(|one| self.of_statement(Cause::Slower(one.id), one.id));
                self.old_transaction() + &victim.map(|text| format!(", so {text}")).unwrap_or_default()
            }
            Cause::MorePages(id)
            | Cause::TempFiles(id)
            | Cause::NewStatement(id)
            | Cause::Surge(id)
            | Cause::Slower(id)
            | Cause::OneStatement(id) => self.of_statement(cause, id),
            Cause::Flood => format!(
                "a flood of connections {} {} sessions, where {:.0} are usual and Postgres admits {}",
                self.verb("has reached", "reached"),
                load.sessions_peak,
                known(load.sessions_usual),
                load.sessions_max
            ),
            Cause::Standby => format!(
                "commits {waited} {} for a standby to confirm them, {} sessions at a time",
                time(known(host.standby_ms)),
                sessions(&["IPC:SyncRep"])
            ),
            Cause::SlowDisk => format!(
                "the disk {was} slow: it {} {} for a request and {} for a flush",
                self.verb("takes", "took"),
                time(known(host.disk_latency_ms())),
                time(known(host.flush_ms))
            ),
            Cause::HotRows => {
                format!(
                    "{} sessions at a time {waited} for each other's locks{}",
                    sessions(LOCKS),
                    self.mostly_in(LOCKS)
                )
            }
            Cause::Reconnects => format!(
                "clients {} {} new connections a second",
                self.verb("open", "opened"),
                number(load.per_second(load.logins))
            ),
            Cause::CpuLimit => {
                format!("the cluster {was} at its limit of {} CPUs{}", number(known(host.cpu_limit)), self.slowdown())
            }
            Cause::HostCpu => format!(
                "the host {was} out of CPU: other programs {} {} of its {:.0} CPUs and this Postgres {}{}",
                self.verb("use", "used"),
                number((known(host.cpu_used) - known(host.cpu_of_member)).max(0.0)),
                known(host.cpus),
                number(known(host.cpu_of_member)),
                self.slowdown()
            ),
            Cause::Full => {
                format!(
                    "all {} connections that Postgres admits {} in use",
                    load.sessions_max,
                    self.verb("are", "were")
                )
            }
            Cause::Held => format!(
                "the gateways {} {:.0} requests, because no leader or no pooled connection {was} free",
                self.verb("have held", "held"),
                load.held_requests
            ),
            Cause::Reads => {
                format!("sessions mostly {waited} for pages that are not in shared buffers{}", self.mostly_in(&["IO:"]))
            }
            Cause::Busy => self.busy(),
        }
    }

    fn busy(&self) -> String {
        let sessions = number(self.load.per_second(self.load.session_seconds()));
        let start =
            format!("nothing stands out: the mean number of active sessions {} {sessions}", self.verb("is", "was"));
        match self.load.waits.longest_first().first() {
            Some((event, seconds)) => {
                format!(
                    "{start}, and {} of their time {} {}",
                    self.share(*seconds),
                    self.verb("goes to", "went to"),
                    meaning_of(event)
                )
            }
            None => start,
        }
    }

    fn pile_up(&self) -> String {
        let pile = self.load.pile_up.clone().unwrap_or_default();
        let text = |of: &Blocker| (self.naming == Naming::ByText && !of.text.is_empty()).then(|| quoted(&of.text));
        let pid = pile.blocker.pid;
        let blocker = match (pile.blocker.state.as_str(), text(&pile.blocker)) {
            _ if pid == 0 => "a prepared transaction".to_string(),
            ("active", Some(text)) => format!("the running statement {text} (pid {pid})"),
            ("active", None) => format!("one running statement (pid {pid})"),
            ("idle", _) => format!("one idle session (pid {pid})"),
            (state, _) if state.starts_with("idle in") => format!("one idle transaction (pid {pid})"),
            (kind, _) => format!("one {kind} (pid {pid})"),
        };
        let queue = pile.queue_head.map(|head| {
            let name = text(&head).unwrap_or_else(|| "a statement".to_string());
            format!(", and most of them {} behind {name} (pid {})", self.verb("queue", "queued"), head.pid)
        });
        let (blocked, sessions) = (self.verb("has blocked", "blocked"), counted(pile.blocked, "session", "sessions"));
        format!("{blocker} {blocked} {sessions} for {}{}", time(pile.waited_ms), queue.unwrap_or_default())
    }

    /// Tells the reader which code to look for.
    fn prevention_of_pile_up(&self) -> String {
        let pile = self.load.pile_up.clone().unwrap_or_default();
        let Blocker { state, application, text, .. } = pile.blocker;
        let owner = if application.is_empty() {
            String::new()
        } else {
            format!(" of the application {}", quoted(&application))
        };
        let code = format!("find the code{owner} that ran {}", quoted(&text));
        let prevention = match state.as_str() {
            "idle" => format!("To prevent it, {code}, and let it release its advisory lock."),
            "active" => format!("To prevent it, {code}, and let it work in smaller transactions."),
            _ if text.is_empty() => "To prevent it, take such locks at another time.".to_string(),
            _ => format!(
                "To prevent it, {code}, and let it commit sooner. `idle_in_transaction_session_timeout` ends such sessions."
            ),
        };
        prevention + if pile.queue_head.is_some() { " A migration should set `lock_timeout`." } else { "" }
    }

    pub fn old_transaction(&self) -> String {
        let old = self.load.old_transaction.clone().unwrap_or_default();
        format!(
            "one old transaction (pid {}, open for {}) {} vacuum from removing the dead rows of {} later transactions in the database {}",
            old.pid,
            time(old.age_ms),
            self.verb("keeps", "kept"),
            old.xids,
            old.database
        )
    }

    fn of_statement(&self, cause: Cause, id: StatementId) -> String {
        let unknown = StatementLoad { id, ..StatementLoad::default() };
        let statement = self.load.statement(id).unwrap_or(&unknown);
        let (name, usual, took) =
            (self.name(statement), statement.usual.unwrap_or_default(), self.verb("takes", "took"));
        let each = |total| statement.per_call(total).unwrap_or_default();
        let share = format!("{took} {} of the database's time", self.share(statement.seconds()));
        let slower = format!("{name} {took} {} instead of {}", time(each(statement.total_ms)), time(usual.call_ms));
        match cause {
            Cause::MorePages(_) => format!(
                "{slower}, because it {} {:.0} pages instead of {:.0}",
                self.verb("reads", "read"),
                each(statement.blocks),
                usual.blocks_per_call
            ),
            Cause::Slower(_) => slower,
            Cause::TempFiles(_) => format!(
                "{name} {} {} of temporary files in each call, and {share}",
                self.verb("writes", "wrote"),
                Bytes((each(statement.temp_blocks) * BLOCK_BYTES) as u64)
            ),
            Cause::NewStatement(_) => format!("{name} {} new, and {share}", self.verb("is", "was")),
            Cause::Surge(_) => format!(
                "{name} {} {} times a second instead of {}, and {share}",
                self.verb("runs", "ran"),
                number(self.load.per_second(statement.calls)),
                number(usual.calls_per_second.unwrap_or_default())
            ),
            _ => format!("{name} {share}"),
        }
    }

    /// A command with a pid is given only while that session may still exist. `target` is the cluster's name, with `--member` if needed.
    pub fn remedy(&self, cause: Cause, cluster: &str, target: &str) -> String {
        let end = |pid: u32| match self.tense {
            Tense::Present => format!(
                "`pgstead queries cancel {target} {pid} --end` ends that session, and rolls back any open transaction. "
            ),
            Tense::Past => String::new(),
        };
        let explain = "Read its plan with `EXPLAIN (ANALYZE, BUFFERS)`.";
        match cause {
            Cause::Blocked(0) => "Find it in `pg_prepared_xacts`, and run `COMMIT PREPARED` or `ROLLBACK PREPARED`.".into(),
            Cause::Blocked(pid) => end(pid) + &self.prevention_of_pile_up(),
            Cause::DeadRows => format!(
                "{}Vacuum cleans up once it has ended. To prevent it, set `idle_in_transaction_session_timeout`, and run long reports on a standby.",
                end(self.load.old_transaction.as_ref().map_or(0, |old| old.pid))
            ),
            Cause::MorePages(_) => format!(
                "{explain} An index may be gone, the plan may have changed with new statistics, or the table may have grown."
            ),
            Cause::Flood => "Find the application that opened them, and limit its pool. Transaction pooling lets many clients share a few connections.".into(),
            Cause::Standby => format!(
                "Check the standbys and the network to them with `pgstead member list --cluster {cluster}`. Fewer, larger transactions wait less often."
            ),
            Cause::SlowDisk => format!("Look for other work on the disk with `pgstead top`, and for I/O limits in `pgstead cluster show {cluster}`."),
            Cause::HotRows => "Take those locks as late in the transaction as you can, or spread the changes over more rows. A queue of jobs needs `SKIP LOCKED`.".into(),
            Cause::TempFiles(_) => format!("{explain} Let it sort or join fewer rows, or give it more memory with `SET LOCAL work_mem`."),
            Cause::NewStatement(_) => format!("Look for a new release or a report. {explain} It may need an index."),
            Cause::Surge(_) => "Look for a query in a loop, for retries without a pause, or for a cache that has failed.".into(),
            Cause::Reconnects => "Keep connections open in your driver's pool, or turn on transaction pooling.".into(),
            Cause::CpuLimit => "Raise the cluster's `cpu_limit`, or make its costliest statements cheaper.".into(),
            Cause::HostCpu => format!(
                "`pgstead top` shows the other clusters on the host. `pgstead cluster switchover {cluster}` moves the leader to another host."
            ),
            Cause::Slower(_) => format!("{explain} It reads no more pages than before, so look at its wait events, its functions and its triggers."),
            Cause::Full => "Make the applications' pools smaller, turn on transaction pooling, or raise `max_connections`.".into(),
            Cause::Held => format!("`pgstead cluster sessions {cluster}` shows what they wait for. If the pools are full, raise `pool_size`."),
            Cause::Reads => format!("Give the cluster more memory, or let the statement read less. {explain}"),
            Cause::OneStatement(_) => format!("That is the place to begin. {explain}"),
            Cause::Busy => "If the application is slow, begin with the first statement in the list.".into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::causes::find_cause;
    use crate::history::causes::tests::{block, calm, slow_down};

    fn said(change: impl Fn(&mut Workload), naming: Naming) -> String {
        let mut load = calm();
        change(&mut load);
        Speaker { load: &load, naming, tense: Tense::Present }.sentence(find_cause(&load).unwrap())
    }

    #[test]
    fn a_sentence_has_its_evidence() {
        assert_eq!(
            said(|load| block(load, "ClientRead"), Naming::ByText),
            "one idle transaction (pid 398) has blocked 13 sessions for 40 s"
        );
        assert_eq!(
            said(|load| slow_down(load, 50.0, 500.0), Naming::ByText),
            "`SELECT * FROM orders WHERE customer = $1` takes 50 ms instead of 1 ms, because it reads 2000 pages instead of 4"
        );
    }

    #[test]
    fn a_finding_quotes_no_statement() {
        let migration = |load: &mut Workload| {
            block(load, "ClientRead");
            let pile = load.pile_up.as_mut().unwrap();
            pile.blocker.state = "active".into();
            pile.queue_head = Some(Blocker { pid: 409, text: "ALTER TABLE orders".into(), ..Blocker::default() });
        };
        assert_eq!(said(migration, Naming::ByText).matches("orders").count(), 2);
        for text in [said(migration, Naming::ById), said(|load| slow_down(load, 50.0, 500.0), Naming::ById)] {
            assert!(!text.contains("orders"), "{text}");
        }
    }

    #[test]
    fn numbers_and_quotes_are_short() {
        assert_eq!([0.0, 0.0421, 0.5, 3.04, 100.0, 1234.6].map(number), ["0", "0.042", "0.5", "3", "100", "1235"]);
        assert_eq!(quoted("SELECT\n  `ä`"), "`SELECT 'ä'`");
        assert_eq!(quoted(&"ä".repeat(200)).chars().count(), QUOTED_CHARS_MAX + 4);
    }
}
