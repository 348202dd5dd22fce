//! A limit on lag, from the command line to the gateways and the members' role for them.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;

#[tokio::test]
async fn a_limit_in_the_spec_lets_readers_see_their_writes() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(2).await?;
    bed.pgstead(&["cluster", "update", "app", "--gateway", "read_max_lag=0"]).await?.output()?;
    bed.pgstead(&["role", "create", "app", "web", "--transactions-per-second", "50"]).await?.output()?;
    let listed = bed.client()?.roles("app").await?;
    ensure!(listed.iter().any(|role| role.name == "web" && role.transactions_per_second == Some(50)), "{listed:?}");

    let writer = session(&bed.read_write("app").await?).await?;
    writer.batch_execute("CREATE TABLE notes (n int); SET synchronous_commit = off").await?;
    let reader = session(&bed.read_only("app").await?).await?;
    let on_standby = async || match reader.query_one("SELECT pg_is_in_recovery()", &[]).await {
        Ok(row) if row.get(0) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    for rows in 1..=5_i64 {
        // The standby serves only if the gateway's role may read both members' positions, and the standby's timeline.
        bed.wait_for("the reader is on the standby", SOON, &on_standby).await?;
        writer.batch_execute("INSERT INTO notes VALUES (1)").await?;
        let seen: i64 = reader.query_one("SELECT count(*) FROM notes", &[]).await?.get(0);
        ensure!(seen == rows, "the reader saw {seen} of {rows} rows");
    }
    Ok(())
}
