//! Invents the workload of a shop. A migration has queued behind a lock 12 minutes ago, and an index was dropped 6 minutes ago.

use crate::history::workload::{Blocker, CPU, HostLoad, PileUp, SchemaChange, StatementLoad, Usual, Workload};
use pgstead_types::WallTime;

const MIGRATION: &str = "ALTER TABLE orders ADD COLUMN note text";
/// Each statement's text, its calls in a second, its time in ms, and its main wait.
const STATEMENTS: [(&str, f32, f32, &str); 4] = [
    ("SELECT * FROM orders WHERE customer_id = $1 ORDER BY created_at DESC LIMIT $2", 90.0, 0.4, CPU),
    ("INSERT INTO order_items (order_id, product_id, quantity) VALUES ($1, $2, $3)", 210.0, 0.9, "IPC:SyncRep"),
    ("SELECT name, price FROM products WHERE description LIKE $1 /* <b>search</b> */", 12.0, 21.0, "IO:DataFileRead"),
    ("UPDATE stock SET reserved = reserved + $1 WHERE product_id = $2", 70.0, 1.1, "Lock:transactionid"),
];

pub(super) fn invent(at: WallTime, step_seconds: u32) -> Workload {
    let (seconds, ago_s) = (step_seconds as f32, (WallTime::now().0 - at.0) / 1000);
    let wave = 1.0 + 0.2 * ((at.0 / 1000 % 100_000) as f32 * 0.11).sin();
    let lacks_index = ago_s < 360;
    let mut load = Workload { at, seconds, leads: true, has_counters: true, sessions_max: 97, ..Workload::default() };
    for (number, (text, rate, call_ms, wait)) in (0..).zip(STATEMENTS) {
        let factor = if number == 0 && lacks_index { 95.0 } else { 1.0 };
        let calls = rate * seconds * wave;
        let mut statement = StatementLoad {
            id: (16_384, 7_400_112_233 + number),
            database: "app".into(),
            text: text.into(),
            calls,
            total_ms: calls * call_ms * factor,
            blocks: calls * 6.0 * factor * factor.sqrt(),
            usual: Some(Usual { call_ms, blocks_per_call: 6.0, calls_per_second: Some(rate) }),
            ..StatementLoad::default()
        };
        statement.waits.add(wait, statement.total_ms / 1000.0);
        load.waits.add(wait, statement.total_ms / 1000.0);
        load.statements.push(statement);
    }
    let own = load.per_second(load.waits.seconds_in(&[CPU])) + 0.6 * wave;
    load.host = HostLoad {
        cpus: Some(8.0),
        cpu_used: Some(own + 0.9),
        cpu_of_member: Some(own),
        disk_ms: Some(0.14 * wave),
        flush_ms: Some(0.3),
        standby_ms: Some(0.6 * wave),
        ..HostLoad::default()
    };
    if (720..760).contains(&ago_s) {
        let session = |pid, state: &str, text: &str| Blocker {
            pid,
            state: state.into(),
            wait: None,
            application: "worker".into(),
            text: text.into(),
        };
        load.waits.add("Lock:relation", 13.0 * seconds);
        load.pile_up = Some(PileUp {
            blocked: 13,
            waited_ms: (760 - ago_s) as f32 * 1000.0,
            blocker: session(48_177, "idle in transaction", "UPDATE orders SET state = $1 WHERE id = $2"),
            queue_head: Some(session(48_211, "active", MIGRATION)),
        });
    }
    for (when_s, text) in [(710, MIGRATION), (360, "DROP INDEX orders_customer_id_idx")] {
        if (when_s..when_s + i64::from(step_seconds)).contains(&ago_s) {
            load.changes.push(SchemaChange { at, database: "app".into(), text: text.into() });
        }
    }
    load.rank_statements();
    load
}
