//! Tests warm standbys, readers and rebalancing.

use crate::support::{Bed, LATER, SOON, session, started_at};
use anyhow::{Context, ensure};
use pgstead_api::view::{MemberView, Role};
use pgstead_cluster_tests::{Setup, Target, check};
use pgstead_types::Tick;
use pgstead_types::record::{Duty, Standing};
use std::collections::BTreeMap;
use tokio_postgres::Client;

fn three_nodes() -> Setup {
    Setup { nodes: 3, ..Setup::default() }.with_short_waits()
}

fn node_of(member: &MemberView) -> anyhow::Result<usize> {
    Ok(member.node.name.trim_start_matches('n').parse()?)
}

/// Waits until all members of `app` are settled, and exactly `wanted` are the duties of the extra ones.
async fn extras(bed: &Bed, wanted: &[Duty]) -> anyhow::Result<Vec<MemberView>> {
    let client = bed.client_of_any(&[1, 2, 3])?;
    let settled = async || {
        let mut members = client.cluster("app").await.map_err(|error| error.to_string())?.members;
        let is_settled = members.iter().all(|member| member.standing == Standing::Settled);
        members.retain(|member| !member.duty.is_full());
        let has_duties = members.iter().map(|member| &member.duty).eq(wanted);
        if is_settled && has_duties { Ok(members) } else { Err(format!("{members:?}")) }
    };
    bed.wait_for(&format!("the extra standbys are {wanted:?}"), LATER, settled).await
}

/// The sessions by the start time of their servers.
async fn by_server(sessions: &[Client]) -> anyhow::Result<BTreeMap<String, Vec<&Client>>> {
    let mut servers: BTreeMap<String, Vec<&Client>> = BTreeMap::new();
    for session in sessions {
        servers.entry(started_at(session).await?).or_default().push(session);
    }
    Ok(servers)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_standby_becomes_a_reader_is_drained_and_replaces_a_lost_host_without_a_copy() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(three_nodes()).await?;
    bed.expect_refusal("cluster create app --members 1 --warm 1", "one member has no warm standby").await?;
    bed.create("app", "--members 2 --warm 1").await?;
    let writers = bed.writers().await?;
    let warm = extras(&bed, &[Duty::Warm]).await?.remove(0);
    bed.expect_refusal(&format!("cluster switchover app --to {}", warm.name), "does not lead").await?;
    let log = bed.node(node_of(&warm)?).log();
    let has_loaded = async || {
        let text = std::fs::read_to_string(&log).map_err(|error| error.to_string())?;
        let line = text.lines().find(|line| line.contains("hot blocks")).unwrap_or_default();
        (line.contains("loaded the") && !line.contains("bytes=0")).then_some(()).ok_or(line.to_string())
    };
    bed.wait_for("the hot blocks are loaded", SOON, has_loaded).await?;

    for pool in ["session", "transaction"] {
        bed.run_command(&format!("cluster update app --gateway pool={pool} --gateway switchover_patience=60s")).await?;
        sessions_follow_a_reader(&bed).await.context(pool)?;
    }

    // The only other full member could not confirm a new epoch alone.
    let leader = bed.leader_node("app").await?;
    let target = bed.read_write("app").await?;
    bed.kill_node(leader)?;
    writers.all_write_again(Tick::now(), LATER).await?;
    let members = bed.client_of_any(&bed.others(leader))?.cluster("app").await?.members;
    let now = members.iter().find(|member| member.volume == warm.volume).context("the warm standby is gone")?;
    ensure!(now.duty.is_full() && now.in_sync_set && now.role == Role::Standby, "{now:?}");
    ensure!(node_of(&extras(&bed, &[Duty::Warm]).await?[0])? == leader, "the absent member has not stayed");
    let checked = check(&target, &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_standby_that_is_ahead_of_the_new_leader_is_rebuilt_and_fills_in() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(three_nodes()).await?;
    bed.create("app", "--members 2 --warm 1 --replace-after 1h").await?;
    let warm = extras(&bed, &[Duty::Warm]).await?.remove(0);
    let (leader, target) = (bed.leader_node("app").await?, bed.read_write("app").await?);
    let standby =
        bed.others(leader).into_iter().find(|node| node_of(&warm).ok() != Some(*node)).context("no standby")?;
    let (writers, on_leader) = (bed.writers().await?, bed.superuser("app", "app").await?);

    // The leader's node is killed at once, before the warm standby could fill in for the standby. The standby's daemon survives. After a
    // restart of its host, its position would be doubted, and the warm standby would lead.
    let frozen = bed.freeze_node(standby);
    let receiver = frozen.iter().find(|process| process.role() == "walreceiver").context("no WAL receiver")?;
    on_leader.batch_execute("SET synchronous_commit = local; CREATE TABLE never_acknowledged ()").await?;
    let end: String = on_leader.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
    let is_ahead = async || {
        let query = format!("SELECT FROM pg_stat_get_wal_senders() WHERE flush_lsn >= '{end}'");
        let senders = on_leader.query(&query, &[]).await.map_err(|error| error.to_string())?;
        if senders.is_empty() { Err(format!("no standby has {end}")) } else { Ok(()) }
    };
    bed.wait_for("the warm standby is ahead", SOON, is_ahead).await?;
    bed.kill_node(leader)?;
    ensure!(receiver.signal(rustix::process::Signal::KILL));
    bed.thaw_node(standby);

    writers.all_write_again(Tick::now(), LATER).await?;
    let members = bed.client_of_any(&bed.others(leader))?.cluster("app").await?.members;
    let now = members.iter().find(|member| member.id == warm.id).context("the warm standby is gone")?;
    ensure!(now.duty.is_full() && now.in_sync_set && now.incarnation > warm.incarnation, "{now:?}");
    let checked = check(&target, &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    Ok(())
}

async fn sessions_follow_a_reader(bed: &Bed) -> anyhow::Result<()> {
    let want = async |bounds: &str| {
        let keys = ["--autoscale", bounds, "--autoscale", "mode=act", "--autoscale", "target=1000 sessions"];
        bed.pgstead(&[&["cluster", "update", "app", "--no-wait"][..], &keys].concat()).await?.output()
    };
    let (target, mut sessions) = (bed.read_only("app").await?.only(0), Vec::new());
    for _ in 0..6 {
        sessions.push(session(&target).await?);
    }
    let before = by_server(&sessions).await?;
    ensure!(before.len() == 1, "a warm standby serves reads");

    want("readers=1..1").await?;
    ensure!(!extras(bed, &[Duty::Reader]).await?[0].in_sync_set);
    let spread = async || {
        let servers = by_server(&sessions).await.map_err(|error| error.to_string())?;
        let counts: Vec<usize> = servers.values().map(Vec::len).collect();
        if counts == [3, 3] { Ok(()) } else { Err(format!("{counts:?}")) }
    };
    bed.wait_for("half of the sessions are on the reader", SOON, spread).await?;
    let servers = by_server(&sessions).await?;
    let (reader, there) = servers.iter().find(|(server, _)| !before.contains_key(*server)).context("no new server")?;

    there[0].batch_execute("BEGIN; SELECT 1").await?;
    want("readers=0..0").await?;
    bed.finding("app", "awaiting_sessions").await?;
    ensure!(started_at(there[0]).await? == *reader);
    there[0].batch_execute("COMMIT").await?;
    extras(bed, &[Duty::Warm]).await?;
    ensure!(!by_server(&sessions).await?.contains_key(reader));
    Ok(())
}

/// Restarts the node's daemon with a hundredth of a CPU for its members, so that a few queries make it busy.
fn shrink(bed: &mut Bed, node: usize) -> anyhow::Result<()> {
    let (path, cpus) = (bed.node(node).config(), std::thread::available_parallelism()?.get());
    std::fs::write(&path, format!("{}\n[reserve]\ncpu = {}.99\n", std::fs::read_to_string(&path)?, cpus - 1))?;
    bed.kill_daemon(node)?;
    bed.start_daemon(node)
}

/// Runs queries at `target` until the plan has the text `expected`.
async fn plans(bed: &Bed, target: &Target, expected: &str) -> anyhow::Result<()> {
    let session = session(target).await?;
    let has_it = async || {
        session
            .batch_execute("SELECT count(*) FROM (SELECT generate_series(1, 2000000)) s")
            .await
            .map_err(|error| error.to_string())?;
        let plan = bed.run_command("rebalance --dry-run").await.map_err(|error| error.to_string())?;
        plan.contains(expected).then_some(()).ok_or(plan)
    };
    bed.wait_for(expected, SOON, has_it).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalancing_switches_a_leader_over_once_but_never_empties_unlogged_tables() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(three_nodes()).await?;
    bed.create("app", "--members 2").await?;
    bed.sql("app", "CREATE UNLOGGED TABLE IF NOT EXISTS carts AS SELECT 1").await?;
    let (busy, target) = (bed.leader_node("app").await?, bed.read_write("app").await?);
    shrink(&mut bed, busy)?;
    plans(&bed, &target, "stays: 1 unlogged tables").await?;
    bed.sql("app", "DROP TABLE IF EXISTS carts").await?;
    let writers = bed.writers().await?;
    plans(&bed, &target, "1. switch app over").await?;
    ensure!(bed.leader_node("app").await? == busy, "a dry run has changed the leader");
    bed.expect_output("rebalance", &["1. switch app over"]).await?;
    ensure!(bed.leader_node("app").await? != busy);
    bed.expect_output("rebalance", &["nothing to rebalance"]).await?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalancing_moves_a_standby_unless_it_has_snapshots() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(three_nodes()).await?;
    bed.create("app", "--members 2").await?;
    let (busy, target) = (bed.standbys("app").await?[0], bed.read_only("app").await?);
    let standby = bed.member_on("app", busy).await?;
    bed.run_command(&format!("snapshot create app --member {}", standby.name)).await?;
    shrink(&mut bed, busy)?;
    plans(&bed, &target, "might delete snapshots").await?;
    let snapshot = bed.client()?.snapshots().await?.first().context("no snapshot")?.id;
    bed.run_command(&format!("snapshot remove {snapshot}")).await?;
    plans(&bed, &target, &format!("1. move {}", standby.name)).await?;
    bed.run_command("rebalance").await?;
    ensure!(!bed.standbys("app").await?.contains(&busy));
    bed.expect_output("rebalance", &["nothing to rebalance"]).await
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a host must be silent for a minute, twice"]
    async fn an_early_copy_ends_when_the_host_returns_and_takes_over_when_it_does_not() -> anyhow::Result<()> {
        let mut bed = Bed::start_with(Setup { nodes: 4, ..three_nodes() }).await?;
        bed.create("app", "--replace-after 1h").await?;
        let silent = bed.standbys("app").await?.into_iter().max().context("no standby")?;
        bed.kill_node(silent)?;
        extras(&bed, &[Duty::Warm]).await?;
        bed.start_daemon(silent)?;
        extras(&bed, &[]).await?;

        bed.kill_node(silent)?;
        let early = extras(&bed, &[Duty::Warm]).await?.remove(0);
        let writers = bed.writers().await?;
        bed.run_command("cluster update app --replace-after 10s --no-wait").await?;
        extras(&bed, &[]).await?;
        let members = bed.nothing_is_lost(writers).await?.members;
        ensure!(
            members.len() == 3
                && members.iter().any(|one| one.id == early.id && one.incarnation == 1 && one.in_sync_set),
            "{members:?}"
        );
        Ok(())
    }
}

/// Begins the copy of a warm standby at 1 MB a second. Also returns a session on the leader, and a time before the copy.
async fn begin_limited_copy() -> anyhow::Result<(Bed, Client, Tick)> {
    let config = "disk_rate = \"100MB\"\nnetwork_rate = \"4MB\"".to_string();
    let bed = Bed::start_with(Setup { nodes: 3, config, ..Setup::default() }).await?;
    bed.create("app", "--members 2").await?;
    let on_leader = bed.superuser("app", "app").await?;
    let begun = Tick::now();
    bed.run_command("cluster update app --warm 1 --no-wait").await?;
    Ok((bed, on_leader, begun))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_copy_keeps_its_rate() -> anyhow::Result<()> {
    let (mut bed, on_leader, begun) = begin_limited_copy().await?;
    let finds = async |query: &str| match on_leader.query(query, &[]).await {
        Ok(rows) if !rows.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    let has_logged = |bed: &Bed, node: usize, text: &str| {
        std::fs::read_to_string(bed.node(node).log()).is_ok_and(|log| log.contains(text))
    };
    let size = "SELECT (sum(pg_database_size(oid)) / 2 ^ 20)::float8 FROM pg_database";
    let megabytes: f64 = on_leader.query_one(size, &[]).await?.get(0);
    let has_part = "SELECT 1 FROM pg_stat_progress_basebackup WHERE backup_streamed > 3e6";
    bed.wait_for("a part is copied", LATER, async || finds(has_part).await).await?;
    let node = (1..=3).find(|node| has_logged(&bed, *node, "at a limited rate")).context("no copy is limited")?;
    bed.kill_daemon(node)?;
    bed.start_daemon(node)?;
    let both_stream = "SELECT 1 FROM pg_stat_replication HAVING count(replay_lsn) = 2";
    bed.wait_for("the warm standby streams", LATER, async || finds(both_stream).await).await?;
    // A slow machine only adds time.
    let took = Tick::now().since(begun);
    ensure!(has_logged(&bed, node, "the copy resumes"), "the copy has begun again");
    ensure!(took.as_secs_f64() > 0.8 * megabytes, "{megabytes} MB took {took:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_warm_standby_takes_a_quarter_of_the_slower_rate() -> anyhow::Result<()> {
    let (bed, on_leader, _) = begin_limited_copy().await?;
    let is_limited = async || {
        let query = "SELECT query FROM pg_stat_activity WHERE query LIKE 'BASE_BACKUP%'";
        let rows = on_leader.query(query, &[]).await.map_err(|error| error.to_string())?;
        let commands = Vec::from_iter(rows.iter().map(|row| row.get::<_, String>(0)));
        commands.iter().any(|command| command.contains("MAX_RATE 1024")).then_some(()).ok_or(format!("{commands:?}"))
    };
    bed.wait_for("the leader sends 1 MB a second", LATER, is_limited).await
}
