//! Tests changes of the sync set under a running leader: the number of required standbys, the members of the set, and commits without a
//! standby. At each change the leader's daemon dies before or after Postgres loads the new set.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::SpecChange;
use pgstead_api::view::{ClusterView, RpoState, SyncSetView};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{Step, Tick};
use std::time::Duration;

/// Waits until the recorded sync set has `members` standbys, requires `needed` of them, and has no pending change.
async fn set_is(bed: &Bed, needed: u8, members: usize) -> anyhow::Result<ClusterView> {
    let client = bed.client()?;
    let is_so = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let set = &view.sync_set;
        if set.needed == needed && set.members.len() == members && set.becoming.is_none() {
            Ok(view)
        } else {
            Err(format!("{set:?}: {}", view.why))
        }
    };
    bed.wait_for(&format!("{needed} of {members} acknowledge"), LATER, is_so).await
}

/// Tests one change of the sync set, which `cause` triggers. The leader's daemon aborts before or after (`when`) Postgres loads the new
/// set, and is restarted. The set must end up with `members` standbys, of which a commit needs `needed`.
async fn changes_though_the_daemon_dies(
    bed: &mut Bed,
    when: &str,
    (needed, members): (u8, usize),
    cause: impl AsyncFnOnce(&mut Bed, usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let leader = bed.leader_node("app").await?;
    let point = format!("{when}:{}", Step::UpdateSyncSet);
    let mark = bed.node(leader).data_dir().join("members").join(format!("aborted-{point}"));
    if mark.exists() {
        std::fs::remove_file(&mark)?;
    }
    bed.kill_daemon(leader)?;
    bed.start_daemon_with(leader, &[("PGSTEAD_TEST_ABORT".to_string(), point)])?;
    cause(bed, leader).await?;
    let client = bed.client()?;
    let died = async || {
        // Also stop waiting if the sync set changes without an abort. That happens if another member has become the leader on a very busy
        // machine, because only the old leader's daemon has the kill point.
        let set = client.cluster("app").await.map(|view| view.sync_set);
        let there = |set: &SyncSetView| set.needed == needed && set.members.len() == members && set.becoming.is_none();
        if mark.exists() || set.as_ref().is_ok_and(there) { Ok(()) } else { Err(format!("{set:?}")) }
    };
    bed.wait_for(&format!("the set changes, or the daemon dies {when} that"), LATER, died).await?;
    if bed.daemon_runs(leader) {
        bed.kill_daemon(leader)?;
    }
    bed.start_daemon(leader)?;
    set_is(bed, needed, members).await?;
    Ok(())
}

/// Updates the spec of `app` through the API, and retries while Raft has no leader.
pub async fn ask(bed: &Bed, change: &SpecChange) -> anyhow::Result<()> {
    let client = bed.client()?;
    let taken = async || {
        if client.cluster("app").await.is_ok_and(|view| change.apply_to(view.spec.clone()) == view.spec) {
            return Ok(());
        }
        client.update_cluster("app", change, None).await.map(drop).map_err(|error| error.to_string())
    };
    bed.wait_for(&format!("{change:?} is taken"), SOON, taken).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_replicas_changes_though_the_leaders_daemon_dies_during_the_change() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;
    for (needed, when) in [(2, "before"), (1, "before"), (2, "after"), (1, "after")] {
        let asks = async |bed: &mut Bed, _| {
            let change = SpecChange { sync_replicas: Some(needed), ..SpecChange::default() };
            ask(bed, &change).await
        };
        changes_though_the_daemon_dies(&mut bed, when, (needed, 2), asks).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
    }
    // Change `--sync-replicas` through the command line too: 3 must be refused, and for 2 the command must wait until the change is made.
    let refused = bed.pgstead(&["cluster", "update", "app", "--sync-replicas", "3"]).await?;
    ensure!(refused.code == Some(2) && refused.stderr.contains("2 standbys"), "{refused:?}");
    let done = async || {
        let said = bed.pgstead(&["cluster", "update", "app", "--sync-replicas", "2"]).await;
        let said = said.map_err(|error| error.to_string())?;
        // An error that says "already" means that an earlier attempt of the command succeeded and its response was lost.
        if said.succeeded() || said.stderr.contains("already") { Ok(()) } else { Err(format!("{said:?}")) }
    };
    bed.wait_for("the command takes", LATER, done).await?;
    set_is(&bed, 2, 2).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

/// The test uses five nodes, so that Raft keeps its quorum when two nodes die.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_standby_leaves_the_sync_set_and_rejoins_it_when_it_returns() -> anyhow::Result<()> {
    let mut bed = Bed::start(5).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let writers = bed.writers().await?;
    let away = *bed.standbys("app").await?.first().context("a standby")?;

    let leaves = async |bed: &mut Bed, _| bed.kill_node(away).map(drop);
    changes_though_the_daemon_dies(&mut bed, "after", (1, 1), leaves).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let returns = async |bed: &mut Bed, _| bed.start_daemon(away);
    changes_though_the_daemon_dies(&mut bed, "before", (1, 2), returns).await?;
    writers.all_write_again(Tick::now(), SOON).await?;

    // Kill one standby, and kill the leader once that standby has left the sync set. The remaining standby could not commit alone, so
    // the controller begins no failover. It does when the killed standby runs again, although that one has left the sync set.
    bed.kill_node(away)?;
    set_is(&bed, 1, 1).await?;
    let leader = bed.leader_node("app").await?;
    bed.kill_node(leader)?;
    bed.finding("app", "leader_needed").await?;
    bed.start_daemon(away)?;
    bed.leader_leaves("app", leader).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    bed.start_daemon(leader)?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_available_cluster_commits_without_a_standby_until_the_standby_returns() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let writers = bed.writers().await?;
    ask(&bed, &SpecChange { durability: Some(Durability::Available), ..SpecChange::default() }).await?;
    let standby = *bed.standbys("app").await?.first().context("a standby")?;

    let alone = async |bed: &mut Bed, _| bed.kill_node(standby).map(drop);
    changes_though_the_daemon_dies(&mut bed, "before", (0, 0), alone).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    bed.finding("app", "degraded").await?;
    let view = bed.client()?.cluster("app").await?;
    ensure!(view.rpo.state == RpoState::Unbounded, "{:?}", view.rpo);

    let back = async |bed: &mut Bed, _| bed.start_daemon(standby);
    changes_though_the_daemon_dies(&mut bed, "after", (1, 1), back).await?;
    // The returned standby has caught up with the commits that the leader acknowledged without it, so a failover must lose nothing.
    let leader = bed.leader_node("app").await?;
    bed.kill_node(leader)?;
    let next = bed.leader_leaves("app", leader).await?;
    ensure!(next == standby);
    bed.start_daemon(leader)?;
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.spec.durability == Durability::Available && view.rpo.state == RpoState::Zero, "{:?}", view.rpo);
    let events = bed.client()?.events(None, Some("app"), Duration::ZERO).await?.events;
    for kind in ["durability_degraded", "durability_restored"] {
        ensure!(events.iter().any(|event| event.kind == kind), "no event {kind}: {events:?}");
    }
    Ok(())
}
