//! What confirms an epoch between regions, and what becomes of the clients of other gateways when the leader's host falls silent.

use super::in_regions;
use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Target, Wan};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;
use std::time::Duration;

/// Far less than is left of the gateway's own time limits when the failover has ended.
const GRACE: Duration = Duration::from_secs(1);

async fn lead_from_c(bed: &Bed) -> anyhow::Result<()> {
    bed.create_cluster(&ClusterSpec { survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
    bed.lead_from(3).await?;
    Ok(())
}

/// Drops the packets to the Postgres of the other surviving node that `matches` selects.
async fn drop_between_survivors(bed: &Bed, wan: &Wan, matches: &str) -> anyhow::Result<()> {
    let port = bed.connection("app").await?.direct.port;
    let chain = "nft add table ip test; nft add chain ip test out '{ type filter hook output priority 0; }'";
    for (from, to) in [(1, 2), (2, 1)] {
        let rule = format!("nft add rule ip test out ip daddr {} tcp dport {port} {matches} drop", wan.address(to));
        wan.shell(from, &format!("{chain}; {rule}"))?;
    }
    Ok(())
}

fn drop_nothing(wan: &Wan) -> anyhow::Result<()> {
    [1, 2].into_iter().try_for_each(|node| wan.shell(node, "nft delete table ip test").map(drop))
}

async fn confirmations(bed: &Bed) -> anyhow::Result<usize> {
    Ok(bed.pgstead(&["events", "--cluster", "app"]).await?.output()?.matches("leader_confirmed").count())
}

#[test]
fn a_far_standby_confirms_the_epoch_before_its_wal_receiver_has_logged_in() -> anyhow::Result<()> {
    in_regions("abc", async |mut bed, wan| {
        lead_from_c(&bed).await?;
        let (writers, before) = (bed.writers().await?, confirmations(&bed).await?);
        // TCP's handshake passes, and that of TLS does not.
        drop_between_survivors(&bed, &wan, "meta length gt 200").await?;
        bed.kill_node(3)?;
        let is_confirmed = async || match confirmations(&bed).await {
            Ok(count) if count > before => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the epoch is confirmed", SOON, is_confirmed).await?;
        drop_nothing(&wan)?;
        bed.start_daemon(3)?;
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

#[test]
fn a_far_standby_that_cannot_reach_the_leaders_postgres_confirms_nothing() -> anyhow::Result<()> {
    in_regions("abc", async |mut bed, wan| {
        lead_from_c(&bed).await?;
        let (writers, before) = (bed.writers().await?, confirmations(&bed).await?);
        drop_between_survivors(&bed, &wan, "").await?;
        bed.kill_node(3)?;
        let has_followed = async || {
            let logs = [1, 2].map(|node| std::fs::read_to_string(bed.node(node).log()).unwrap_or_default());
            let follows = |log: &String| {
                log.split_once("Postgres accepts no connection")
                    .is_some_and(|(_, after)| after.contains("action=follow"))
            };
            if logs.iter().any(follows) { Ok(()) } else { Err(logs.concat()) }
        };
        bed.wait_for("the standby follows without the fetched WAL", SOON, has_followed).await?;
        ensure!(confirmations(&bed).await? == before, "{}", bed.describe().await);
        drop_nothing(&wan)?;
        bed.start_daemon(3)?;
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

#[test]
fn no_client_of_another_gateway_waits_for_a_silent_leader_after_the_failover() -> anyhow::Result<()> {
    in_regions("abc", async |bed, wan| {
        lead_from_c(&bed).await?;
        let (view, host) = (bed.connection("app").await?, &bed.node(1).host);
        let at_a = Target::under_name(&view, host, host.parse()?, view.read_write.port)?;
        let (running, observer) = (session(&at_a).await?, session(&at_a).await?);
        let pooled = session(&at_a.clone().with_options("-c pgstead.pool=transaction")).await?;
        let (is_cut, cut) = tokio::sync::oneshot::channel();
        let waiting = async {
            let others = async {
                cut.await.ok();
                tokio::join!(
                    pooled.batch_execute("insert into notes values (1)"),
                    at_a.connect(),
                    at_a.cancel(&running)
                )
            };
            tokio::join!(running.batch_execute("select pg_sleep(600)"), others)
        };
        let fail_over = async {
            let sleeps = async || {
                let sleeping = observer.query("select from pg_stat_activity where wait_event = 'PgSleep'", &[]).await;
                sleeping.is_ok_and(|rows| !rows.is_empty()).then_some(()).ok_or("no statement sleeps".to_string())
            };
            bed.wait_for("the statement runs", SOON, sleeps).await?;
            // After DDL, the gateway reads the session's state once the client has its answer.
            pooled.batch_execute("create table notes (number int)").await?;
            wan.cut('c', 'a');
            wan.cut('c', 'b');
            is_cut.send(()).ok();
            at_a.in_a_session(async |client| client.batch_execute("insert into notes values (2)").await).await?;
            anyhow::Ok(())
        };
        let (mut waiting, mut fail_over) = (Box::pin(waiting), Box::pin(fail_over));
        let (slept, (inserted, login, _cancel)) = tokio::select! {
            ended = &mut waiting => ended,
            failed_over = &mut fail_over => {
                failed_over?;
                tokio::time::timeout(GRACE, &mut waiting).await.context("a client still waits for the old leader")?
            }
        };
        ensure!(format!("{slept:?}").contains("57P01"), "{slept:?}");
        // This session was not idle for a second, so it may end: the cut meets that reading, or its insert was already sent.
        ensure!(inserted.is_ok() || format!("{inserted:?}").contains("57P01"), "{inserted:?}");
        let rows = login?.query("select from notes where number = 1", &[]).await?;
        ensure!(rows.len() == usize::from(inserted.is_ok()));
        Ok(())
    })
}
