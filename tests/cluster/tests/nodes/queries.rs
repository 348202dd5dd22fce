//! Tests the list of queries, their cancel and the top statements, on a leader that another node asks.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_types::spec::ClusterSpec;
use tokio_postgres::error::SqlState;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blockers_are_listed_and_a_query_is_cancelled_only_where_no_commit_is_at_risk() -> anyhow::Result<()> {
    let bed = Bed::start(2).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let client = bed.client_of(bed.others(bed.leader_node("app").await?)[0])?;
    let gateway = bed.read_write("app").await?;
    // A cluster that is made just after the founding may need a moment until its gateways log in with their certificates.
    let with_subject = async || {
        let session = gateway.connect().await.map_err(|error| error.to_string())?;
        let subject = "SELECT FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND client_dn IS NOT NULL";
        session.query_one(subject, &[]).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(session)
    };
    let waiter = bed.wait_for("the member knows a gateway's session", SOON, with_subject).await?;
    let holder = session(&gateway).await?;
    let direct = session(&bed.direct("app").await?).await?;
    holder.batch_execute("CREATE TABLE orders (id int)").await?;
    holder.batch_execute("BEGIN; LOCK orders").await?;
    let waiter = tokio::spawn(async move { waiter.batch_execute("SELECT '<b>\u{1b}[2J' FROM orders").await });
    let direct = tokio::spawn(async move { direct.batch_execute("INSERT INTO orders VALUES (1)").await });

    let is_a_tree = async || match client.queries("app", None).await {
        Ok(view) if view.queries.first().is_some_and(|top| top.blocks == 2) => Ok(view.queries),
        other => Err(format!("{other:?}")),
    };
    let queries = bed.wait_for("two queries wait for the lock", SOON, is_a_tree).await?;
    ensure!(queries.iter().all(|query| query.role == "app" && query.client.is_some()), "{queries:?}");
    let pid = |text: &str| queries.iter().find(|query| query.text.contains(text)).map(|query| query.pid.to_string());
    let table = bed.pgstead(&["queries", "app"]).await?.output()?;
    ensure!(table.contains("<b>\\u{1b}[2J") && table.contains("idle in transaction"), "{table}");

    for (text, end, code, says) in [
        ("LOCK", None, 4, "runs no statement"),
        ("INSERT", None, 4, "bypasses the gateways"),
        ("SELECT '", None, 0, ""),
        ("INSERT", Some("--end"), 0, ""),
    ] {
        let pid = pid(text).context("the query is listed")?;
        let said = bed.pgstead(&Vec::from_iter(["queries", "cancel", "app", &pid].into_iter().chain(end))).await?;
        ensure!(said.code == Some(code) && said.stderr.contains(says), "{text}: {said:?}");
    }
    let cancelled = waiter.await?.err().context("the query was cancelled")?;
    ensure!(cancelled.code() == Some(&SqlState::QUERY_CANCELED), "{cancelled:?}");
    ensure!(direct.await?.is_err());
    holder.batch_execute("COMMIT").await?;

    let is_listed = async || client.statements("app", None).await.map_err(|error| error.to_string());
    let top = bed.wait_for("the top statements are listed", SOON, is_listed).await?;
    ensure!(top.statements.iter().any(|one| one.text.contains("CREATE TABLE orders") && one.calls == 1), "{top:?}");
    ensure!(top.statements.iter().all(|one| one.role == "app"), "{top:?}");
    Ok(())
}
