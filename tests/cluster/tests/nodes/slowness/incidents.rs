//! Causes incidents that people really have, each in a cluster of its own, and asks about each one ten minutes after its end.

use super::traffic::{BY_CUSTOMER, Shop, Traffic, USUAL_PAUSE};
use crate::support::session;
use pgstead_cluster_tests::run;
use std::time::Duration;

const LENGTH: Duration = Duration::from_secs(30);
const BRIEF: Duration = Duration::from_millis(1);

const NEXT_TASK: &str = "SELECT * FROM tasks WHERE state = 'queued' ORDER BY id LIMIT 1";
const COUNT_VISIT: &str = "UPDATE visits SET count = count + 1";
const TOTALS: &str = "SELECT count(DISTINCT note) FROM orders WHERE id BETWEEN {} AND {} + 3000";

/// Each incident's cluster, and the words that the first line of the answer must have.
const INCIDENTS: [(&str, &[&str]); 11] = [
    ("dropped-index", &["customer = $1", "pages instead of", "DROP INDEX"]),
    ("plan-flips", &["FROM tasks", "pages instead of", "ANALYZE tasks"]),
    ("migration", &["idle transaction", "ALTER TABLE orders"]),
    ("flood", &["flood of connections"]),
    ("old-transaction", &["old transaction", "vacuum"]),
    ("failed-cache", &["count(DISTINCT note)", "times a second instead of"]),
    ("report", &["ORDER BY md5", "temporary files"]),
    ("release", &["note LIKE", "new"]),
    ("hot-row", &["each other's locks", "UPDATE orders"]),
    ("no-pool", &["new connections a second"]),
    ("neighbour", &["out of CPU", "other programs"]),
];

/// Adds the tables and the usual traffic that only this incident needs.
async fn prepare(name: &str, shop: &mut Shop) -> anyhow::Result<()> {
    let (schema, pause, statement) = match name {
        "plan-flips" => (
            "CREATE TABLE tasks (id serial PRIMARY KEY, state text) WITH (autovacuum_enabled = off);
             INSERT INTO tasks (state) SELECT 'done' FROM generate_series(1, 200000);
             CREATE INDEX ON tasks (state); ANALYZE tasks",
            USUAL_PAUSE,
            NEXT_TASK,
        ),
        "old-transaction" => (
            "CREATE TABLE visits AS SELECT page, 0 AS count, repeat('x', 500) AS title FROM generate_series(1, 20) page",
            Duration::from_millis(5),
            COUNT_VISIT,
        ),
        "failed-cache" => ("", Duration::from_millis(500), TOTALS),
        "neighbour" => ("", USUAL_PAUSE, TOTALS),
        _ => return Ok(()),
    };
    shop.owner.batch_execute(schema).await?;
    shop.usual.add(&shop.target, 1, pause, statement);
    Ok(())
}

/// Lets the incident last for `LENGTH`, and then ends it as an operator would.
async fn cause(name: &str, shop: &Shop) -> anyhow::Result<()> {
    let (target, other, mut more) = (&shop.target, session(&shop.target).await?, Traffic::default());
    let mut repair = "";
    match name {
        "dropped-index" => {
            other.batch_execute("DROP INDEX orders_customer").await?;
            repair = "CREATE INDEX ON orders (customer)";
        }
        // The statistics are taken during a backlog. The planner then expects to find a task early in the primary key.
        "plan-flips" => {
            let backlog = "INSERT INTO tasks (state) SELECT 'queued' FROM generate_series(1, 20000)";
            other
                .batch_execute(&format!("BEGIN; {backlog}; ANALYZE tasks; DELETE FROM tasks WHERE id > 200000; COMMIT"))
                .await?;
            repair = "VACUUM ANALYZE tasks";
        }
        "migration" => {
            other.batch_execute("BEGIN; UPDATE orders SET note = 'held' WHERE id = 7").await?;
            more.add(target, 1, BRIEF, "ALTER TABLE orders ADD COLUMN IF NOT EXISTS paid bool");
            more.add(target, 11, Duration::from_millis(200), BY_CUSTOMER);
        }
        "flood" => more.add(target, 120, Duration::from_secs(1), BY_CUSTOMER),
        "old-transaction" => {
            other.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM orders").await?;
            repair = "VACUUM FULL visits";
        }
        "failed-cache" => more.add(target, 2, BRIEF, TOTALS),
        "report" => {
            more.add(target, 1, BRIEF, "SELECT * FROM orders, generate_series(1, 4) ORDER BY md5(note) OFFSET 999999")
        }
        "release" => more.add(target, 1, BRIEF, "SELECT count(*) FROM orders WHERE note LIKE '%{}%'"),
        "hot-row" => more.add(
            target,
            8,
            BRIEF,
            "BEGIN; UPDATE orders SET note = '{}' WHERE id = 1; SELECT pg_sleep(0.02); COMMIT",
        ),
        "no-pool" => more.add_with_logins(target, 3, BRIEF, BY_CUSTOMER, 1),
        _ => {}
    }
    let seconds = LENGTH.as_secs().to_string();
    // Linux shares the processors between sessions, so each of these needs its own.
    let burn = ["--wait", "timeout", &seconds, "sh", "-c", "while :; do :; done"];
    let burners = if name == "neighbour" { 8 * std::thread::available_parallelism()?.get() } else { 0 };
    let burners = futures::future::try_join_all((0..burners).map(|_| run("setsid".as_ref(), &burn, &[])));
    tokio::join!(burners, tokio::time::sleep(LENGTH)).0?;
    drop((more, other));
    Ok(shop.owner.batch_execute(repair).await?)
}

mod long {
    use super::*;
    use crate::support::Bed;
    use pgstead_types::spec::ClusterSpec;
    use pgstead_types::{Tick, WallTime};

    /// The usual traffic runs this long before the first incident.
    const BEFORE: Duration = Duration::from_secs(60);
    const LATER: Duration = Duration::from_secs(600);

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn ten_minutes_after_an_incident_the_first_line_names_its_cause() -> anyhow::Result<()> {
        let bed = Bed::start(1).await?;
        let mut shops = Vec::new();
        for (name, _) in INCIDENTS {
            let mut shop = Shop::open(&bed, &ClusterSpec { members: 1, ..ClusterSpec::named(name) }).await?;
            prepare(name, &mut shop).await?;
            shops.push(shop);
        }
        tokio::time::sleep(BEFORE).await;
        let mut ends = Vec::new();
        for ((name, _), shop) in INCIDENTS.iter().zip(&shops) {
            let began = WallTime::now();
            cause(name, shop).await?;
            ends.push((began, Tick::now()));
        }
        let mut missed = Vec::new();
        for ((name, words), (began, end)) in INCIDENTS.into_iter().zip(ends) {
            tokio::time::sleep(LATER.saturating_sub(Tick::now().since(end))).await;
            let printed = bed.run_command(&format!("why {name}")).await?;
            let first = printed.lines().next().unwrap_or_default();
            println!("{name}: {first}");
            // The right words about another time would be luck.
            let causes = bed.client()?.why(name, None, None, None).await?.causes;
            let until = causes.first().and_then(|cause| WallTime::parse(cause.until.as_deref()?).ok());
            let is_named = words.iter().all(|word| first.contains(word)) && until > Some(began);
            missed.extend((!is_named).then(|| format!("{name}: {printed}")));
        }
        anyhow::ensure!(missed.is_empty(), "{}", missed.join("\n\n"));
        Ok(())
    }
}
