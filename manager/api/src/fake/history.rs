//! Invents series, log lines and old sessions for every cluster of a fake deployment. A node that the observations call unreachable does
//! not answer, and the other nodes of its clusters have copies.

use super::Fake;
use crate::backend::Backend;
use crate::history::HistoryService;
use crate::history::grid::Grid;
use crate::history::messages::{
    Answer, Holding, LINES_MAX, LogLine, LogPage, LogPart, MemberSeries, MemberWorkload, Question, SessionSample,
    Subject,
};
use crate::view::SampledSessionView;
use async_trait::async_trait;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{MemberId, NodeId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// A member logs one line in this time. The line's number is its position.
const LINE_MS: i64 = 20_000;
const LINES_KEPT: u64 = 4000;

/// The session, the severity and the message of each line, in turn.
const MESSAGES: [(&str, &str, &str); 9] = [
    ("", "LOG", "checkpoint starting: time"),
    ("", "LOG", "checkpoint complete: wrote 1874 buffers (1.4%); 0 WAL file(s) added, 0 removed, 3 recycled"),
    ("app@app web ", "LOG", "duration: 1243.118 ms  statement: SELECT count(*) FROM orders WHERE note LIKE '%<b>%'"),
    ("app@app worker ", "LOG", "process 48211 still waiting for ShareLock on transaction 9120443 after 1000.084 ms"),
    ("app@app worker ", "DETAIL", "Process holding the lock: 48177. Wait queue: 48211."),
    ("app@app worker ", "LOG", "process 48211 acquired ShareLock on transaction 9120443 after 2310.502 ms"),
    ("app@app web ", "ERROR", "duplicate key value violates unique constraint \"customers_email_key\""),
    ("app@app web ", "STATEMENT", "INSERT INTO customers (email, name) VALUES ($1, $2)"),
    ("", "LOG", "automatic vacuum of table \"app.public.orders\": index scans: 1"),
];

#[async_trait]
impl HistoryService for Fake {
    async fn ask(&self, nodes: &[NodeId], question: &Question) -> BTreeMap<NodeId, Answer> {
        let record = self.record();
        let state = self.state();
        let seen = state.observed.iter().flat_map(|observed| &observed.nodes);
        let silent: BTreeSet<NodeId> = seen.filter(|(_, seen)| !seen.reachable).map(|(node, _)| *node).collect();
        let answering = nodes.iter().filter(|node| !silent.contains(*node));
        let answer = |node: &NodeId| {
            let mut held = holdings(&record, *node, &silent);
            held.extend(state.retired.iter().filter(|(holder, _)| holder == node).map(|(_, holding)| holding.clone()));
            (*node, invent_answer(held, question))
        };
        answering.map(answer).collect()
    }
}

fn holdings(record: &Record, node: NodeId, silent: &BTreeSet<NodeId>) -> Vec<Holding> {
    let holding = |cluster: &ClusterRecord, member: &MemberRecord| {
        let (now, first) = (WallTime::now(), cluster.members.keys().next().copied());
        let leads = cluster.leadership.leader().or(first) == Some(member.id);
        let subject = Subject {
            cluster: cluster.id,
            cluster_name: cluster.spec.name.clone(),
            member: member.id,
            member_name: member.name.clone(),
            node_name: record.nodes.get(&member.node).map(|node| node.name.clone()).unwrap_or_default(),
        };
        Holding { subject, copy: member.node != node, last_sample: Some(now), last_led: leads.then_some(now) }
    };
    let mut all = Vec::new();
    for (cluster, _) in record.clusters_on(node) {
        let kept = cluster.members.values().filter(|member| member.node == node || silent.contains(&member.node));
        all.extend(kept.map(|member| holding(cluster, member)));
    }
    all
}

fn invent_answer(mut held: Vec<Holding>, question: &Question) -> Answer {
    let mut answer = Answer::default();
    let has = |member: &MemberId| held.iter().any(|one| one.subject.member == *member);
    match question {
        Question::Holdings { cluster } => {
            held.retain(|one| one.subject.cluster_name == *cluster || one.subject.cluster.to_string() == *cluster);
            answer.holdings = held;
        }
        Question::Series { members, leading, names, grid } => {
            held.retain(|one| members.contains(&one.subject.member) && (!*leading || one.last_led.is_some()));
            answer.series = held.iter().map(|one| series(one, names, *grid)).collect();
        }
        Question::Leaders { clusters, summed, name, grid } => {
            let leaders = held.iter().filter(|one| one.last_led.is_some());
            let all: Vec<MemberSeries> = leaders.map(|one| series(one, std::slice::from_ref(name), *grid)).collect();
            let counts =
                |one: &&MemberSeries| !one.copy && summed.as_ref().is_none_or(|ids| ids.contains(&one.cluster));
            let own: Vec<&[Option<f64>]> = all.iter().filter(counts).map(|one| one.values[0].as_slice()).collect();
            answer.total = crate::history::merge::sum(&own, grid.steps);
            answer.series = all.into_iter().filter(|one| clusters.contains(&one.cluster)).collect();
        }
        Question::Log { member, part } => answer.log = has(member).then(|| log(*part)),
        Question::Sessions { member } => answer.sessions = has(member).then(sessions),
        Question::Workload { members, leading, grid } => {
            held.retain(|one| members.contains(&one.subject.member) && (!*leading || one.last_led.is_some()));
            let workload = |one: &Holding| {
                let times = grid.times().filter(|at| Some(*at) <= one.last_sample);
                let steps = times.map(|at| super::workload::invent(at, grid.step_seconds)).collect();
                MemberWorkload::new(one.subject.member, one.copy, steps)
            };
            answer.workloads = held.iter().map(workload).collect();
        }
    }
    answer
}

fn series(holding: &Holding, names: &[String], grid: Grid) -> MemberSeries {
    let Subject { cluster, member, .. } = holding.subject;
    let seed = (cluster.as_uuid().as_u128() % 97) as f64;
    let value = |name: &str, at: WallTime| {
        let is_past = holding.last_sample.is_some_and(|last| at <= last);
        is_past.then(|| invent_value(name, seed, at.0 as f64 / 1000.0))
    };
    let values = names.iter().map(|name| grid.times().map(|at| value(name, at)).collect()).collect();
    MemberSeries { cluster, member, copy: holding.copy, values }
}

/// A daily wave, a shorter one, and some noise. All figures of a cluster follow one load.
fn invent_value(name: &str, seed: f64, seconds: f64) -> f64 {
    let noise = ((seconds * 0.37 + seed + name.len() as f64).sin() * 4375.85).fract().abs();
    let load = 1.0 + 0.3 * (seconds / 13_751.0 + seed).sin() + 0.2 * (seconds / 140.0 + seed).sin() + 0.15 * noise;
    let (commits, is_peak) = (load * (40.0 + seed * 37.0 % 23.0 * 45.0), noise > 0.93);
    match name {
        "commits_per_second" => commits,
        "rollbacks_per_second" => commits * 0.004 * noise,
        "rows_read_per_second" => commits * 46.0,
        "rows_written_per_second" => commits * 2.7,
        "blocks_read_per_second" => commits * 0.3 * noise,
        "wal_bytes_per_second" => commits * 2900.0,
        "cache_hit_percent" => 99.9 - 0.6 * noise,
        "disk_busy_percent" => 14.0 * load + 6.0 * noise,
        "sessions" => (34.0 + 9.0 * load).round(),
        "sessions_active" => (5.0 * load + 3.0 * noise).round(),
        "sessions_idle_in_transaction" | "sessions_waiting_io" | "sessions_waiting_standby" => (2.0 * noise).round(),
        "sessions_waiting_lock" if is_peak => 3.0,
        "temp_bytes_per_second" if is_peak => 2.4e6,
        "oldest_transaction_seconds" => 0.2 + 4.0 * noise * noise,
        "standbys" => 2.0,
        "lag_bytes" => (commits * 30.0 * noise).round(),
        "lag_seconds" => 0.001 + 0.006 * noise,
        "slot_wal_bytes" => (commits * 60.0).round(),
        "size_bytes" => (3.0 + seed % 40.0) * 1e9,
        "disk_free_bytes" => (80.0 - seed % 40.0) * 1e9,
        _ => 0.0,
    }
}

fn log(part: LogPart) -> LogPage {
    let number_at = |time: WallTime| u64::try_from(time.0 / LINE_MS).unwrap_or(0);
    let newest = number_at(WallTime::now());
    let after = match part {
        LogPart::Last { count, since } => newest.saturating_sub(count as u64).max(since.map_or(0, number_at)),
        LogPart::Since(since) => number_at(since),
        LogPart::After(after) => after,
    };
    let after = after.clamp(newest.saturating_sub(LINES_KEPT), newest);
    let last = newest.min(after + LINES_MAX as u64);
    let line = |number: u64| {
        let (session, severity, message) = MESSAGES[number as usize % MESSAGES.len()];
        let at = WallTime(number as i64 * LINE_MS + (number * 137 % 1000) as i64);
        let stamp = at.to_string().replace('T', " ").replace('Z', " UTC");
        let pid = if session.is_empty() { 1204 } else { 48_200 + session.len() };
        let text = format!("{stamp} [{pid}] {session}{severity}:  {message}");
        LogLine { end: number, at: Some(at), severity: Some(severity.to_string()), text, gap_before: false }
    };
    LogPage { lines: (after + 1..=last).map(line).collect(), next_after: last, more: last < newest }
}

fn sessions() -> SessionSample {
    let session = |pid, state: &str, wait: &str, transaction_age_ms, query: &str| SampledSessionView {
        pid,
        role: "app".into(),
        database: "app".into(),
        application: "worker".into(),
        state: state.into(),
        wait: Some(wait.into()),
        transaction_age_ms,
        query: query.into(),
    };
    let sessions = vec![
        session(48_177, "idle in transaction", "Client:ClientRead", 4210, "UPDATE orders SET state = $1 WHERE id = $2"),
        session(48_211, "active", "Lock:transactionid", 2310, "UPDATE orders SET paid_at = now() WHERE id = $1"),
    ];
    SessionSample { at: Some(WallTime::now()), sessions }
}
