//! Tests network partitions: a primary that is isolated, packet loss in one direction only, and a flapping network.

use super::{
    Clients, LabSetup, PinnedClient, Together, another_leads, heal, in_lab, is_long_run, leader_and_raft, leader_of,
    let_it_last, rounds,
};
use crate::logical_replication::Following;
use crate::support::{Bed, LATER, REAL_TIMERS, SOON, newer_postgres, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Appends, Direction, Fault, Setup, Target, between};
use pgstead_types::Tick;
use std::time::Duration;

/// How long a partition lasts under `make faults`: longer than any lease, and so longer than an isolated leader can believe that it leads.
const LONG: Duration = Duration::from_secs(14);

/// Partitions the leader until another member leads and clients of the other nodes write again. Then heals the network.
async fn cut_around(bed: &Bed, clients: &mut Clients, leader: usize, cut: &[Direction]) -> anyhow::Result<()> {
    let others = bed.others(leader);
    let mut pinned: PinnedClient = Clients::pinned(bed, leader).await?;
    bed.lab()?.cut(cut)?;
    pinned.mark_isolated();
    another_leads(bed, leader, &others).await?;
    pinned.is_replaced(bed, &others).await?;
    clients.all_write_through(bed, &others, Tick::now()).await?;
    if is_long_run() {
        let_it_last(LONG).await;
    }
    pinned.check_nothing_acknowledged(bed, clients).await?;
    heal(bed, &others).await?;
    bed.wait_healthy("app", LATER).await?;
    Ok(())
}

#[test]
fn a_partitioned_primary_acknowledges_nothing_even_on_the_raft_leaders_node() -> anyhow::Result<()> {
    in_lab(LabSetup { every_node_leads: true, ..LabSetup::with_real_timers() }, async |bed| {
        let mut clients = Clients::start(bed).await?;
        for _ in 0..rounds() {
            for together in [Together::No, Together::Yes] {
                let leader = leader_and_raft(bed, together).await?;
                cut_around(bed, &mut clients, leader, &between(&[leader], &bed.others(leader))).await?;
            }
        }
        clients.verify(bed).await.map(drop)
    })
}

#[test]
fn a_primary_is_replaced_after_a_one_way_partition_in_either_direction() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        let mut clients = Clients::start(bed).await?;
        for _ in 0..rounds() {
            let leader = bed.leader_node("app").await?;
            let inbound: Vec<Direction> = bed.others(leader).iter().map(|other| (*other, leader)).collect();
            cut_around(bed, &mut clients, leader, &inbound).await?;
            let leader = bed.leader_node("app").await?;
            let outbound: Vec<Direction> = bed.others(leader).iter().map(|other| (leader, *other)).collect();
            cut_around(bed, &mut clients, leader, &outbound).await?;
        }
        clients.verify(bed).await.map(drop)
    })
}

/// A partitioned leader neither answers nor closes its connections, so the standbys' slot synchronization blocks on it.
#[test]
fn a_logical_consumer_misses_no_change_when_the_leader_is_partitioned() -> anyhow::Result<()> {
    let setup =
        Setup { config: format!("postgres_bin = [{:?}]\n{REAL_TIMERS}", newer_postgres()?), ..Setup::default() };
    in_lab(LabSetup { setup, logical_replication: true, ..LabSetup::default() }, async |bed| {
        let following = Following::start(bed).await?;
        for _ in 0..rounds() {
            following.copied_everywhere(bed).await?;
            following.writes_go_on(bed).await?;
            let leader = bed.leader_node("app").await?;
            let others = bed.others(leader);
            let begun = Tick::now();
            bed.lab()?.cut(&between(&[leader], &others))?;
            another_leads(bed, leader, &others).await?;
            println!("another leads after {:?}", Tick::now().since(begun));
            heal(bed, &others).await?;
            bed.wait_healthy("app", LATER).await?;
            following.writes_go_on(bed).await?;
            following.has_caught_up(bed).await?;
        }
        following.end().await
    })
}

/// Loses commits on purpose: with `synchronous_commit = local`, the isolated primary acknowledges commits that no standby has.
/// If the history check missed this loss, the other tests would prove nothing.
#[test]
fn the_history_check_detects_commits_lost_under_synchronous_commit_local() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        let leader = bed.leader_node("app").await?;
        let others = bed.others(leader);
        let (view, host) = (bed.connection("app").await?, bed.node(leader).host.clone());
        let careful = Target::under_name(&view, &host, host.parse()?, view.direct.port)?;
        session(&careful).await?;
        Appends::prepare(&careful).await?;
        let careless = Appends::start([careful.with_options("-c synchronous_commit=local")]);
        careless.all_append_again(Tick::now(), SOON).await?;
        bed.lab()?.cut(&between(&[leader], &others))?;
        let cut = Tick::now();
        careless.all_append_again(cut, SOON).await?;
        another_leads(bed, leader, &others).await?;
        heal(bed, &others).await?;
        let healthy = bed.wait_healthy("app", LATER).await?;
        let history = careless.stop().await;
        ensure!(history.acknowledged_by(&host, cut, Tick::now()) > 0, "it was acknowledged nothing after the cut");
        let now =
            leader_of(bed, &healthy).filter(|now| *now != leader).context("the one that was cut off leads again")?;
        // Read from the new leader directly, because a gateway might still route to the old leader.
        let host = &bed.node(now).host;
        let lists = Appends::lists(&Target::under_name(&view, host, host.parse()?, view.direct.port)?).await?;
        let faults = history.faults(&lists);
        ensure!(faults.iter().any(|fault| matches!(fault, Fault::Lost { .. })), "no loss was found: {faults:?}");
        Ok(())
    })
}

/// Alternately partitions the primary from its standbys and the standbys from each other, with short healthy periods in between.
#[test]
fn a_flapping_network_loses_nothing_and_settles() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        let clients = Clients::start(bed).await?;
        let leader = bed.leader_node("app").await?;
        let others = bed.others(leader);
        // The partitions last less than, about as long as, and longer than the time after which the controller suspects a silent node.
        let times = [300, 900, 1600, 2400, 3200].map(Duration::from_millis);
        for _ in 0..rounds() {
            for time in times {
                for cut in [between(&[leader], &others), between(&others[..1], &others[1..])] {
                    bed.lab()?.cut(&cut)?;
                    let_it_last(time).await;
                    bed.lab()?.heal()?;
                    let_it_last(Duration::from_millis(400)).await;
                }
            }
        }
        clients.verify(bed).await.map(drop)
    })
}
