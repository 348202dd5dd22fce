//! A copy between regions that is interrupted fetches only what it lacks.

use super::in_regions;
use crate::support::{Bed, LATER, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::fixtures::Contents;
use pgstead_cluster_tests::{Line, Wan};

const MB: u64 = 1_000_000;
/// The table has random bytes, so a copy sends about this much. The catalogs add 5 MB.
const TABLE_BYTES: u64 = 40 * MB;
const BULK: &str = "create extension amcheck; create table bulk (n int primary key, noise bytea); \
    insert into bulk select n, (select string_agg(uuid_send(gen_random_uuid()), '') from generate_series(n, n + 63)) \
    from generate_series(1, 40000) n; create table doomed as select n from generate_series(1, 50000) n";
const CHANGES: &str =
    "update bulk set noise = 'x' where n in (7, 9000, 39000); drop table doomed; create table late as select 1 n";

async fn await_bytes(bed: &Bed, sent: impl Fn() -> u64, bytes: u64) -> anyhow::Result<()> {
    let has_sent = async || (sent() > bytes).then_some(()).ok_or(format!("{} bytes", sent()));
    bed.wait_for("the copy has got far enough", LATER, has_sent).await
}

/// Adds the member of `node`, and interrupts its copy twice: by the end of its connections, and by the death of its daemon.
async fn add_member_with_interruptions(bed: &mut Bed, wan: &Wan, node: usize, source: usize) -> anyhow::Result<()> {
    let (region, members) = if node == 2 { ('b', "a=1,b=1") } else { ('c', "a=1,b=1,c=1") };
    let others = || ['a', 'b', 'c'].into_iter().filter(|other| *other != region);
    others()
        .for_each(|other| wan.set_line(other, region, Line { bits_per_second: Some(60_000_000), ..Line::of_ms(5) }));
    let received = || others().map(|other| wan.bytes(other, region)).sum::<u64>();
    let (before, on_source) = (received(), bed.superuser_on("app", source, "app").await?);
    let sent = || received() - before;
    bed.pgstead(&["cluster", "update", "app", "--members-in", members, "--no-wait"]).await?.output()?;

    await_bytes(bed, sent, 20 * MB).await?;
    let end = "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'pgstead_copy'";
    ensure!(!on_source.query(end, &[]).await?.is_empty(), "no copy reads node {source}");
    await_bytes(bed, sent, 30 * MB).await?;
    bed.kill_daemon(node)?;
    if node == 2 {
        bed.superuser("app", "app").await?.batch_execute(CHANGES).await?;
    }
    bed.start_daemon(node)?;
    let has_joined = async || match bed.wait_healthy("app", LATER).await {
        Ok(view) if view.members.len() == node && view.operation.is_none() => Ok(()),
        other => Err(format!("{:?}", other.map(|view| view.why))),
    };
    bed.wait_for("the standby has joined", LATER, has_joined).await?;
    // Two copies from the start would send 50 MB more. A stream may send the rest of a WAL segment.
    ensure!(sent() < TABLE_BYTES + 38 * MB, "{} bytes were sent\n{}", sent(), bed.describe().await);
    println!("node {node} received {} bytes", sent());

    let (leader, standby) = (bed.superuser("app", "app").await?, bed.superuser_on("app", node, "app").await?);
    let expected = Contents::read(&leader).await?;
    let is_equal = async || {
        async { expected.ensure_same(&Contents::read(&standby).await?) }.await.map_err(|why| format!("{why:#}"))
    };
    bed.wait_for("the standby has the leader's contents", SOON, is_equal).await?;
    Ok(standby.batch_execute("select bt_index_check('bulk_pkey', true)").await?)
}

#[test]
fn a_copy_resumes_from_the_leader_and_from_a_standby() -> anyhow::Result<()> {
    in_regions("abc", async |mut bed, wan| {
        bed.pgstead(&["cluster", "create", "app", "--members-in", "a=1"]).await?.output()?;
        let leader = bed.superuser("app", "app").await?;
        // Otherwise the first reader would change every page during the copy.
        for statements in [BULK, "vacuum (freeze, analyze)", "checkpoint"] {
            leader.batch_execute(statements).await?;
        }
        add_member_with_interruptions(&mut bed, &wan, 2, 1).await?;
        add_member_with_interruptions(&mut bed, &wan, 3, 2).await
    })
}
