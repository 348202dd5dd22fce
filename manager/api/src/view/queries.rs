//! The running queries of a member, with blockers before the queries that they block, and its top statements.

use super::MemberRef;
use crate::schema::ToSchema;
use pgstead_types::queries::{BackendSeen, CancelObstacle, QueriesSeen, StatementSeen};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The answer of `GET /v1/clusters/{cluster}/queries?member=`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueriesView {
    pub member: MemberRef,
    /// When the member was asked. All ages count up to this time.
    pub sampled_at: String,
    /// Trees of blockers come first: each blocker is followed by the queries that wait for it. The oldest transaction is first otherwise.
    pub queries: Vec<QueryView>,
    /// The number of queries beyond the limit of the list.
    pub left_out: u32,
    /// The number of idle backends, which are not listed unless they block a query.
    pub idle: u32,
}

/// One backend of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueryView {
    pub pid: u32,
    /// The backend's start, in microseconds. A cancel needs it unchanged as `started`.
    pub started_at: String,
    pub role: String,
    pub database: String,
    pub application: String,
    /// The client's address; `null` for a pooled backend.
    pub client: Option<String>,
    /// As in `pg_stat_activity`, such as `active` or `idle in transaction`.
    pub state: String,
    /// The type and name of the wait event, such as `Lock: transactionid`.
    pub wait: Option<String>,
    /// The start of the running or last statement. A cancel takes it as `query_started`.
    pub query_started_at: Option<String>,
    pub query_age_ms: Option<u64>,
    pub transaction_age_ms: Option<u64>,
    /// How long the backend has been in its state.
    pub state_age_ms: Option<u64>,
    /// The running or last statement. It is a client's text, and may hold markup or control characters.
    pub text: String,
    /// The end of the text is missing, because it is long or has a password.
    pub text_is_cut: bool,
    /// The pids that hold, or wait earlier for, the lock that this query waits for. 0 is a prepared transaction.
    pub blocked_by: Vec<u32>,
    /// Describes the blockers that are not in the list, such as `autovacuum worker 4711`.
    pub other_blockers: Vec<String>,
    /// The level in the tree of blockers. 0 is the top.
    pub depth: u32,
    /// The number of queries below this one in the tree.
    pub blocks: u32,
    /// Why the query cannot be cancelled. Its backend can still be ended.
    pub cannot_cancel: Option<String>,
}

/// The answer of `GET /v1/clusters/{cluster}/queries/{pid}/check?started=&query_started=&member=&end=`.
///
/// `DELETE /v1/clusters/{cluster}/queries/{pid}` takes the same parameters, and answers with a `ChangedView`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelCheckView {
    pub member: MemberRef,
    pub query: QueryView,
    /// Why the request would be refused; `null` if it would be carried out.
    pub refused: Option<String>,
    /// The effect of the request on the client.
    pub effect: String,
}

/// The answer of `GET /v1/clusters/{cluster}/statements?member=`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatementsView {
    pub member: MemberRef,
    /// The last reset of the member's statistics.
    pub reset_at: Option<String>,
    /// The statements with the most execution time, in descending order.
    pub statements: Vec<StatementView>,
    /// Why there are no statistics; `null` if there are.
    pub unavailable: Option<String>,
    /// The command that turns the statistics on.
    pub command: Option<String>,
}

/// One entry of `pg_stat_statements`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatementView {
    /// The `queryid`, as text because it has 64 bits.
    pub query_id: String,
    pub role: String,
    pub database: String,
    /// A client's text. It may hold markup or control characters.
    pub text: String,
    pub text_is_cut: bool,
    pub calls: u64,
    pub total_ms: f64,
    pub mean_ms: f64,
    pub max_ms: f64,
    /// Its share of the execution time of all statements.
    pub time_percent: f64,
    pub rows: u64,
    /// The share of its blocks that were in shared buffers; `null` if it has used none.
    pub cache_hit_percent: Option<f64>,
}

fn time_of(microseconds: i64) -> String {
    format!("{:.6}", jiff::Timestamp::from_microsecond(microseconds).unwrap_or_default())
}

pub(crate) fn explain_obstacle(obstacle: CancelObstacle) -> &'static str {
    match obstacle {
        CancelObstacle::Idle => "it runs no statement, so a cancel has no effect and releases no lock",
        CancelObstacle::WaitsForStandbys => {
            "its commit waits for standbys, and Postgres would report success for a commit that a failover can lose"
        }
        CancelObstacle::Direct => {
            "its client bypasses the gateways, so a cancel could make Postgres report success for a commit that no standby has"
        }
    }
}

impl QueriesView {
    pub fn new(member: MemberRef, seen: &QueriesSeen) -> Self {
        let listed: BTreeSet<u32> = seen.backends.iter().map(|backend| backend.pid).collect();
        let view = |place: Place| QueryView::new(seen, &listed, &place);
        let queries = arrange(&seen.backends).into_iter().map(view).collect();
        Self { member, sampled_at: time_of(seen.at_us), queries, left_out: seen.left_out, idle: seen.idle }
    }
}

impl QueryView {
    fn new(all: &QueriesSeen, listed: &BTreeSet<u32>, place: &Place) -> Self {
        let seen = &all.backends[place.index];
        let age = |since: Option<i64>| since.map(|us| u64::try_from(all.at_us.saturating_sub(us) / 1000).unwrap_or(0));
        let describe = |pid: &u32| match all.other_blockers.iter().find(|(other, _)| other == pid) {
            _ if *pid == 0 => "a prepared transaction".to_string(),
            Some((_, kind)) => format!("{kind} {pid}"),
            None => format!("process {pid}"),
        };
        Self {
            pid: seen.pid,
            started_at: time_of(seen.started_us),
            role: seen.role.clone(),
            database: seen.database.clone(),
            application: seen.application.clone(),
            client: seen.client.map(|address| address.to_string()),
            state: seen.state.clone(),
            wait: seen.wait_type.as_ref().zip(seen.wait.as_ref()).map(|(kind, name)| format!("{kind}: {name}")),
            query_started_at: seen.query_started_us.map(time_of),
            query_age_ms: age(seen.query_started_us),
            transaction_age_ms: age(seen.transaction_started_us),
            state_age_ms: age(seen.state_changed_us),
            text: seen.text.clone(),
            text_is_cut: seen.text_is_cut,
            blocked_by: seen.blocked_by.clone(),
            other_blockers: seen.blocked_by.iter().filter(|pid| !listed.contains(*pid)).map(describe).collect(),
            depth: place.depth,
            blocks: place.blocks,
            cannot_cancel: seen.cannot_cancel.map(|obstacle| explain_obstacle(obstacle).to_string()),
        }
    }
}

impl StatementsView {
    pub fn listed(member: MemberRef, since_us: Option<i64>, total_ms: f64, seen: &[StatementSeen]) -> Self {
        let percent = |part: f64, whole: f64| (whole > 0.0).then(|| (part / whole * 1000.0).round() / 10.0);
        let view = |seen: &StatementSeen| StatementView {
            query_id: seen.query_id.to_string(),
            role: seen.role.clone(),
            database: seen.database.clone(),
            text: seen.text.clone(),
            text_is_cut: seen.text_is_cut,
            calls: seen.calls,
            total_ms: seen.total_ms,
            mean_ms: seen.total_ms / seen.calls.max(1) as f64,
            max_ms: seen.max_ms,
            time_percent: percent(seen.total_ms, total_ms).unwrap_or(0.0),
            rows: seen.rows,
            cache_hit_percent: percent(seen.blocks_hit as f64, seen.blocks_hit as f64 + seen.blocks_read as f64),
        };
        let statements = seen.iter().map(view).collect();
        Self { member, reset_at: since_us.map(time_of), statements, unavailable: None, command: None }
    }
}

/// A backend's place in the list.
struct Place {
    index: usize,
    depth: u32,
    blocks: u32,
}

/// Orders the backends as trees. A backend with several blockers stands under the one that is nearest to the top.
fn arrange(backends: &[BackendSeen]) -> Vec<Place> {
    let mut by_age: Vec<usize> = (0..backends.len()).collect();
    by_age.sort_by_key(|at| (backends[*at].transaction_started_us.unwrap_or(i64::MAX), backends[*at].pid));
    let mut waiters: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for at in &by_age {
        backends[*at].blocked_by.iter().for_each(|pid| waiters.entry(*pid).or_default().push(*at));
    }
    let listed: BTreeSet<u32> = backends.iter().map(|backend| backend.pid).collect();
    let is_top = |at: &usize| !backends[*at].blocked_by.iter().any(|pid| listed.contains(pid));
    let (mut is_placed, mut children) = (vec![false; backends.len()], vec![Vec::new(); backends.len()]);
    let mut tops = Vec::new();
    // The members of a deadlock all have a blocker. The second pass makes the oldest of them a top.
    for top in by_age.iter().copied().filter(is_top).chain(by_age.iter().copied()) {
        if std::mem::replace(&mut is_placed[top], true) {
            continue;
        }
        tops.push(top);
        let mut queue = std::collections::VecDeque::from([top]);
        while let Some(parent) = queue.pop_front() {
            for waiter in waiters.get(&backends[parent].pid).into_iter().flatten() {
                if !std::mem::replace(&mut is_placed[*waiter], true) {
                    children[parent].push(*waiter);
                    queue.push_back(*waiter);
                }
            }
        }
    }
    tops.sort_by_key(|at| children[*at].is_empty() && backends[*at].blocked_by.is_empty());
    let mut places = Vec::new();
    let mut stack: Vec<(usize, u32)> = tops.into_iter().rev().map(|top| (top, 0)).collect();
    while let Some((index, depth)) = stack.pop() {
        places.push(Place { index, depth, blocks: 0 });
        stack.extend(children[index].iter().rev().map(|child| (*child, depth + 1)));
    }
    let depths: Vec<u32> = places.iter().map(|place| place.depth).collect();
    for (at, place) in places.iter_mut().enumerate() {
        let below = depths[at + 1..].iter().take_while(|depth| **depth > place.depth).count();
        place.blocks = u32::try_from(below).unwrap_or(u32::MAX);
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The backends have the pids 1, 2, 3 and so on, and the first has the oldest transaction.
    fn blocked(by: &[Vec<u32>]) -> Vec<BackendSeen> {
        let backend = |(by, pid): (&Vec<u32>, u32)| BackendSeen {
            pid,
            transaction_started_us: Some(i64::from(pid)),
            blocked_by: by.clone(),
            ..BackendSeen::default()
        };
        by.iter().zip(1..).map(backend).collect()
    }

    #[test]
    fn blockers_come_first_and_a_queue_stands_under_the_holder() {
        let backends = blocked(&[vec![], vec![], vec![2], vec![3, 2], vec![3], vec![7], vec![6]]);
        let order = Vec::from_iter(arrange(&backends).iter().map(|one| (one.index + 1, one.depth, one.blocks)));
        assert_eq!(order, [(2, 0, 3), (3, 1, 1), (5, 2, 0), (4, 1, 0), (6, 0, 1), (7, 1, 0), (1, 0, 0)]);
    }

    proptest! {
        #[test]
        fn each_backend_is_listed_once_and_under_one_of_its_blockers(
            by in prop::collection::vec(prop::collection::vec(0..14_u32, 0..3), 0..12)
        ) {
            let backends = blocked(&by);
            let places = arrange(&backends);
            let mut listed = Vec::from_iter(places.iter().map(|place| place.index));
            listed.sort_unstable();
            prop_assert_eq!(listed, Vec::from_iter(0..backends.len()));
            for (at, place) in places.iter().enumerate().filter(|(_, place)| place.depth > 0) {
                let parent = places[..at].iter().rfind(|above| above.depth < place.depth).unwrap();
                prop_assert!(backends[place.index].blocked_by.contains(&backends[parent.index].pid));
            }
        }
    }
}
