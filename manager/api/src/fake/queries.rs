//! The queries and statements of a fake member: a tree of blockers, a commit that waits, and a text with markup.

use super::Fake;
use crate::backend::Rejected;
use crate::queries::QueryService;
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::queries::{
    BackendSeen, CancelAsked, CancelObstacle, CancelOutcome, QueriesSeen, StatementSeen, StatementsSeen,
};
use pgstead_types::record::MemberRecord;
use std::sync::LazyLock;

const SECOND_US: i64 = 1_000_000;
const MARKUP: &str =
    "INSERT INTO reviews (body) VALUES ('<script>alert(1)</script><b>Great</b> & <img src=x onerror=alert(2)>')";
const IN_TRANSACTION: &str = "idle in transaction";

/// The backends keep their start times while a sample server runs, so that a cancel finds them.
static BEGUN_US: LazyLock<i64> = LazyLock::new(|| WallTime::now().0 * 1000);

fn backend(pid: u32, application: &str, age_s: i64, blocked_by: &[u32], text: &str) -> BackendSeen {
    let since = Some(*BEGUN_US - age_s * SECOND_US);
    let is_blocked = !blocked_by.is_empty();
    BackendSeen {
        pid,
        started_us: *BEGUN_US - 3600 * SECOND_US + i64::from(pid),
        role: "app".into(),
        database: "app".into(),
        application: application.into(),
        client: Some([10, 1, 2, (pid % 200) as u8].into()),
        state: "active".into(),
        wait_type: is_blocked.then(|| "Lock".into()),
        wait: is_blocked.then(|| "relation".into()),
        query_started_us: since,
        transaction_started_us: since,
        state_changed_us: since,
        text: text.into(),
        text_is_cut: false,
        blocked_by: blocked_by.to_vec(),
        cannot_cancel: None,
    }
}

fn backends() -> Vec<BackendSeen> {
    let waiting = |kind: &str, name: &str, backend| BackendSeen {
        wait_type: Some(kind.into()),
        wait: Some(name.into()),
        ..backend
    };
    let holder = backend(4711, "psql", 252, &[], "UPDATE orders SET status = 'held' WHERE id = 88213");
    let holder = BackendSeen { state: IN_TRANSACTION.into(), cannot_cancel: Some(CancelObstacle::Idle), ..holder };
    let report = "SELECT date_trunc('day', created), sum(total)\nFROM invoices\nGROUP BY 1\nORDER BY 1";
    let report = BackendSeen { role: "reporter".into(), ..backend(4650, "metabase", 431, &[], report) };
    let commit = backend(4902, "checkout", 0, &[], "COMMIT");
    vec![
        waiting("IO", "DataFileRead", report),
        waiting("Client", "ClientRead", holder),
        backend(4802, "migrate", 47, &[4711], "ALTER TABLE orders ADD COLUMN gift_note text"),
        backend(4815, "checkout", 41, &[4802], "SELECT id, status, total FROM orders WHERE customer_id = $1"),
        backend(4816, "checkout", 12, &[4802], "INSERT INTO orders (customer_id, total) VALUES ($1, $2)"),
        backend(4890, "reviews", 2, &[], MARKUP),
        waiting("IPC", "SyncRep", BackendSeen { cannot_cancel: Some(CancelObstacle::WaitsForStandbys), ..commit }),
    ]
}

fn statements() -> Vec<StatementSeen> {
    let all: [(&str, u64, f64, u64); 5] = [
        ("SELECT id, status, total FROM orders WHERE customer_id = $1", 18_204_551, 0.41, 400),
        ("SELECT date_trunc($1, created), sum(total) FROM invoices GROUP BY 1 ORDER BY 1", 96, 48_200.0, 2),
        ("INSERT INTO orders (customer_id, total) VALUES ($1, $2)", 2_310_874, 0.62, 900),
        ("UPDATE stock SET count = count - $1 WHERE sku = $2", 2_298_102, 0.35, 150),
        ("SELECT body AS \"<b>review</b>\" FROM reviews WHERE product_id = $1 LIMIT $2", 804_113, 0.28, 30),
    ];
    let statement = |((text, calls, mean_ms, hits_per_read), query_id): ((&str, u64, f64, u64), i64)| StatementSeen {
        query_id,
        role: "app".into(),
        database: "app".into(),
        text: text.into(),
        text_is_cut: false,
        calls,
        total_ms: calls as f64 * mean_ms,
        max_ms: mean_ms * 9.0,
        rows: calls * 3,
        blocks_hit: calls * hits_per_read,
        blocks_read: calls,
    };
    all.into_iter().zip(7_310_042_118_560_001..).map(statement).collect()
}

impl Fake {
    fn running(&self) -> Vec<BackendSeen> {
        let (cancelled, mut all) = (self.state().cancelled.clone(), backends());
        all.retain(|backend| !cancelled.contains(&backend.pid));
        all.iter_mut().for_each(|backend| backend.blocked_by.retain(|pid| !cancelled.contains(pid)));
        all
    }
}

#[async_trait]
impl QueryService for Fake {
    async fn list_queries(&self, _: &MemberRecord) -> Result<QueriesSeen, Rejected> {
        let backends = self.running();
        Ok(QueriesSeen { at_us: WallTime::now().0 * 1000, backends, idle: 23, ..QueriesSeen::default() })
    }

    async fn top_statements(&self, _: &MemberRecord) -> Result<StatementsSeen, Rejected> {
        if self.state().lacks_statements {
            return Ok(StatementsSeen::NotLoaded);
        }
        let statements = statements();
        let total_ms = statements.iter().map(|statement| statement.total_ms).sum::<f64>() * 1.08;
        Ok(StatementsSeen::Listed { since_us: Some(*BEGUN_US - 86_400 * SECOND_US), total_ms, statements })
    }

    async fn cancel_query(&self, _: &MemberRecord, asked: CancelAsked) -> Result<CancelOutcome, Rejected> {
        let found = self.running().into_iter().find(|backend| backend.pid == asked.pid);
        let outcome = found.map_or(CancelOutcome::Gone, |backend| asked.judge(&backend));
        if outcome == CancelOutcome::Signalled {
            self.state().cancelled.insert(asked.pid);
        }
        Ok(outcome)
    }
}
