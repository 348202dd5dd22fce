//! Tests failovers after leaders and standbys are killed or frozen. No acknowledged commit may be lost, and every cluster must become
//! healthy again after the faults.

use crate::support::{Bed, LATER, LOAD, LONG_LEASE, REAL_TIMERS, SOON, session};
use anyhow::ensure;
use pgstead_api::view::{Health, MemberState, Phase};
use pgstead_cluster_tests::{Process, Setup, Testbed, Writers, check};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;

/// The count of checksum failures gives up after 5 s. A loop that waited for it could never end a failover before that, so one quick
/// failover is the proof. The other attempts are for a busy machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_hangs_does_not_lengthen_a_failover() -> anyhow::Result<()> {
    let bed = Bed::start_with(Setup { nodes: 3, config: REAL_TIMERS.to_string(), ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let hang = "SET allow_system_table_mods = on; ALTER VIEW pg_stat_database RENAME TO real_stat_database; \
                CREATE VIEW pg_catalog.pg_stat_database AS SELECT real.* FROM real_stat_database AS real, pg_sleep(20)";
    bed.superuser("app", "postgres").await?.batch_execute(hang).await?;
    let just_begun = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~ 'wrong checksums' \
                      AND query_start > clock_timestamp() - interval '1 s'";
    let mut times = Vec::new();
    for _ in 0..4 {
        let epoch = bed.wait_healthy("app", LATER).await?.epoch;
        let postmaster = bed.postmaster("app", bed.leader_node("app").await?).await?;
        let standby = bed.superuser_on("app", bed.standbys("app").await?[0], "postgres").await?;
        let hangs = async || {
            let (asked_at, found) = (Tick::now(), standby.query(just_begun, &[]).await);
            if found.as_ref().is_ok_and(|rows| !rows.is_empty()) { Ok(asked_at) } else { Err(format!("{found:?}")) }
        };
        let seen_at = bed.wait_for("the only standby's check hangs", SOON, hangs).await?;
        ensure!(postmaster.signal(Signal::KILL), "the postmaster had ended");
        bed.leader_after("app", epoch).await?;
        let time = Tick::now().since(seen_at);
        if time < std::time::Duration::from_secs(4) {
            return Ok(());
        }
        times.push(time);
    }
    anyhow::bail!("every failover outlasted the hanging check: {times:?}")
}

/// Waits until a commit on the leader waits for a synchronous standby, as the backend's process title shows.
async fn a_commit_waits(bed: &Testbed, leader: usize) -> anyhow::Result<()> {
    let waits = async || {
        let titles: Vec<String> =
            bed.processes(leader).into_iter().filter_map(|one| one.words.into_iter().next()).collect();
        let waiting = titles.iter().any(|title| title.contains("INSERT waiting for"));
        if waiting { Ok(()) } else { Err(format!("{titles:?}")) }
    };
    bed.wait_for("a commit waits for standbys", SOON, waits).await
}

/// The test uses five nodes, so that Raft keeps its quorum when any two nodes die.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_need_one_standby_and_an_election_needs_enough_promises() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(Setup { nodes: 5, config: LONG_LEASE.to_string(), ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let writers = bed.writers().await?;
    let leader = bed.leader_node("app").await?;
    let epoch = bed.client()?.cluster("app").await?.epoch;
    let standbys = bed.standbys("app").await?;

    bed.kill_node(standbys[0])?;
    bed.health("app", Health::Degraded).await?;
    writers.all_write_again(Tick::now(), SOON).await?;

    bed.kill_node(standbys[1])?;
    bed.health("app", Health::WritesWait).await?;
    a_commit_waits(&bed, leader).await?;
    let client = bed.client()?;
    for standby in &standbys {
        let name = bed.member_on("app", *standby).await?.name;
        // Wait for the finding that names the standby: findings come from the controller's last decision, and may lag behind the cluster's
        // reported health.
        let is_named = async || {
            let view = client.cluster("app").await.map_err(|error| error.to_string())?;
            let mut about = view.findings.iter().filter(|found| found.code == "not_streaming");
            let named = view.health == Health::WritesWait && about.any(|found| found.message.contains(&name));
            if named { Ok(()) } else { Err(format!("{:?}, {:?}", view.health, view.findings)) }
        };
        bed.wait_for(&format!("it is said that {name} does not stream"), SOON, is_named).await?;
    }
    let waiting_since = Tick::now();
    bed.start_daemon(standbys[0])?;
    writers.all_write_again(waiting_since, LATER).await?;
    bed.start_daemon(standbys[1])?;
    let view = bed.wait_healthy("app", LATER).await?;
    ensure!(view.epoch == epoch, "losing standbys led to epoch {} after {epoch}", view.epoch);

    // Kill the leader and one standby. Acknowledged commits may exist only on these two members, so no election may succeed.
    let lost = [leader, standbys[0]];
    let names = [bed.member_on("app", lost[0]).await?.name, bed.member_on("app", lost[1]).await?.name];
    // Freeze the standby's node and then the leader's node before killing either. Otherwise the node that is killed second could still
    // complete an election together with the surviving member.
    bed.freeze_node(standbys[0]);
    bed.freeze_node(leader);
    for number in lost {
        bed.kill_node(number)?;
    }
    let message = bed.finding("app", "promise_missing").await?;
    ensure!(names.iter().all(|name| message.contains(name)), "{names:?} are missing, and it says: {message}");
    let view = bed.client()?.cluster("app").await?;
    ensure!(view.phase != Phase::Confirmed || view.epoch == epoch, "somebody was elected: {}", view.why);

    // An election can succeed as soon as either killed member returns and promises to acknowledge no more WAL of the old epoch. The old
    // leader's promise is enough alone. Otherwise both standbys must promise.
    bed.start_daemon(lost[1])?;
    bed.leader_leaves("app", leader).await?;
    bed.start_daemon(lost[0])?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

/// Sends SIGSTOP to every Postgres process of a node, and repeats until a scan finds no new process.
fn freeze_postgres(bed: &Testbed, number: usize) -> Vec<Process> {
    let mut told: Vec<Process> = Vec::new();
    loop {
        let all = bed.processes(number).into_iter().filter(|process| process.program == "postgres");
        let new: Vec<Process> = all.filter(|one| told.iter().all(|old| old.pid != one.pid)).collect();
        if new.is_empty() {
            return told;
        }
        for process in &new {
            process.signal(Signal::STOP);
        }
        told.extend(new);
    }
}

/// Only the standbys' Postgres processes are frozen. Their daemons keep running, so Raft keeps its quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_while_the_postgres_of_both_standbys_is_frozen() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    let writers = bed.writers().await?;
    let leader = bed.leader_node("app").await?;
    let mut frozen = Vec::new();
    for standby in bed.standbys("app").await? {
        frozen.extend(freeze_postgres(&bed, standby));
    }
    a_commit_waits(&bed, leader).await?;
    bed.health("app", Health::WritesWait).await?;
    for process in &frozen {
        process.signal(Signal::CONT);
    }
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_one_restarts_automatically_and_a_cluster_of_two_fails_over() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(Setup { nodes: 3, config: REAL_TIMERS.to_string(), ..Setup::default() }).await?;
    for (name, members) in [("one", 1), ("two", 2)] {
        bed.create_cluster(&ClusterSpec { members, ..ClusterSpec::named(name) }).await?;
    }
    let writers = [bed.writers_on("one").await?, bed.writers_on("two").await?];
    let [one, two] = writers;
    let leader = bed.leader_node("one").await?;
    bed.kill_postmaster("one", leader).await?;
    bed.nothing_is_lost_of("one", one).await?;

    bed.crash_leader("two").await?;
    two.all_write_again(Tick::now(), LATER).await?;
    bed.wait_healthy("two", LATER).await?;

    // A cluster of two cannot acknowledge commits while one member is down. Writes resume as soon as both members run again.
    let leader = bed.leader_node("two").await?;
    bed.kill_node(leader)?;
    bed.start_daemon(leader)?;
    bed.nothing_is_lost_of("two", two).await?;
    Ok(())
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn losing_the_nodes_of_successive_leaders_loses_no_commit() -> anyhow::Result<()> {
        let mut bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
        let writers = bed.writers().await?;

        let first = bed.leader_node("app").await?;
        let killed_at = Tick::now();
        bed.kill_node(first)?;
        let second = bed.leader_leaves("app", first).await?;
        writers.all_write_again(killed_at, SOON).await?;
        bed.start_daemon(first)?;
        bed.wait_healthy("app", LATER).await?;

        // Kill the next leader as soon as it is confirmed, while the previous leader is still down.
        bed.kill_node(second)?;
        let third = bed.leader_leaves("app", second).await?;
        bed.kill_node(third)?;
        bed.start_daemon(second)?;
        bed.start_daemon(third)?;
        bed.nothing_is_lost(writers).await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_that_is_frozen_and_thawed_loses_no_acknowledged_commit() -> anyhow::Result<()> {
        let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
        let through_gateways = bed.writers().await?;
        // These clients connect directly, so they stay connected to the frozen leader until their statements time out.
        let direct = Writers::start_at(&bed.direct("app").await?, LOAD, 1_000_000).await?;
        direct.all_write_again(Tick::now(), SOON).await?;
        let leader = bed.leader_node("app").await?;

        bed.freeze_node(leader);
        bed.leader_leaves("app", leader).await?;
        bed.thaw_node(leader);
        direct.all_write_again(Tick::now(), LATER).await?;
        let direct = direct.stop().await;
        let view = bed.nothing_is_lost(through_gateways).await?;
        let checked = check(&bed.read_write("app").await?, &direct.acknowledged).await?;
        ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
        let primaries = view.members.iter().filter_map(|member| member.observed.as_ref());
        let primaries = primaries.filter(|seen| matches!(seen.state, MemberState::Primary | MemberState::StrayPrimary));
        ensure!(primaries.count() == 1, "not one leader: {:?}", view.members);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_postmaster_dies_while_a_backend_is_busy_and_another_writes() -> anyhow::Result<()> {
        let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
        let through_gateways = bed.writers().await?;
        let direct = Writers::start_at(&bed.direct("app").await?, LOAD, 1_000_000).await?;
        let leader = bed.leader_node("app").await?;
        let busy = session(&bed.direct("app").await?).await?;
        // A backend that runs this long query does not notice that its postmaster has died.
        let query = "select sum(length(md5(n::text))) from generate_series(1, 1000000000) n";
        let busy = tokio::spawn(async move { busy.query_one(query, &[]).await });
        let computes = async || {
            let busy = |one: &Process| one.words.first().is_some_and(|title| title.ends_with("SELECT"));
            bed.processes(leader).iter().any(busy).then_some(()).ok_or_else(|| "nobody computes".to_string())
        };
        bed.wait_for("a backend is busy", SOON, computes).await?;

        let epoch = bed.client()?.cluster("app").await?.epoch;
        bed.kill_postmaster("app", leader).await?;
        bed.leader_after("app", epoch).await?;
        ensure!(busy.await?.is_err(), "the busy backend outlived its postmaster");
        direct.all_write_again(Tick::now(), SOON).await?;
        let direct = direct.stop().await;
        bed.nothing_is_lost(through_gateways).await?;
        let checked = check(&bed.read_write("app").await?, &direct.acknowledged).await?;
        ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
        Ok(())
    }
}
