//! Tests the inquiry with the patience `fast`, under which it replaces a silent host before the fixed wait has passed.

use super::{LabSetup, Together, in_lab, leader_and_raft, let_it_last};
use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::between;
use rustix::process::Signal;
use std::time::Duration;

/// Longer than the history of heartbeats that an inquiry needs.
const QUIET: Duration = Duration::from_secs(4);

/// How many inquiries have found a host silent.
fn verdicts(bed: &Bed) -> anyhow::Result<usize> {
    let count = |log| anyhow::Ok(std::fs::read_to_string(log)?.matches("no sign of life in an inquiry").count());
    bed.nodes().iter().map(|node| count(node.log())).sum()
}

/// The cluster is idle, so only the answers of its Postgres show that the host lives.
#[test]
fn no_inquiry_condemns_a_frozen_daemon_or_a_host_that_has_just_stalled() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        bed.run_command("patience fast --fixed").await?;
        let leader = leader_and_raft(bed, Together::No).await?;
        let daemon = bed.processes(leader).into_iter().find(|process| process.role() == "daemon");
        let daemon = daemon.context("the leader's node has no daemon")?;
        let_it_last(QUIET).await;
        ensure!(daemon.signal(Signal::STOP), "{daemon} had ended before");
        let_it_last(Duration::from_millis(700)).await;
        daemon.signal(Signal::CONT);
        let_it_last(Duration::from_millis(500)).await;
        ensure!(verdicts(bed)? == 0, "a frozen daemon passed for a silent host");
        bed.freeze_node(leader);
        let_it_last(Duration::from_millis(700)).await;
        bed.thaw_node(leader);
        ensure!(verdicts(bed)? == 0, "the earlier stall has not lengthened the wait");
        Ok(())
    })
}

/// The standby on the controller's node hears nothing of the leader either.
#[test]
fn a_controller_that_is_cut_off_condemns_no_other_host() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        bed.run_command("patience fast --fixed").await?;
        leader_and_raft(bed, Together::No).await?;
        let_it_last(QUIET).await;
        let controller = bed.controller().await?;
        let cut = between(&[controller], &bed.others(controller));
        bed.lab()?.cut(&cut)?;
        let_it_last(Duration::from_millis(1200)).await;
        bed.lab()?.heal()?;
        ensure!(verdicts(bed)? == 0, "the controller took its own broken line for a silent host");
        Ok(())
    })
}

mod long {
    use super::super::{Clients, all_know, another_leads};
    use super::*;
    use crate::support::LATER;
    use pgstead_types::Tick;

    /// The fixed wait lasts 1.6 s from a report, which may be 0.5 s old. A quicker failover cannot have waited for it.
    const FIXED_WAIT_MIN: Duration = Duration::from_millis(1100);
    /// A stall of the test's machine rightly lengthens the wait, so one quick failover is the proof.
    const ATTEMPTS: usize = 4;

    /// Has the leader replaced, and returns the time until it counted as lost.
    async fn replace(bed: &Bed, together: Together, is_cut: bool) -> anyhow::Result<Duration> {
        let leader = leader_and_raft(bed, together).await?;
        let others = bed.others(leader);
        let_it_last(QUIET).await;
        if is_cut {
            bed.lab()?.cut(&between(&[leader], &others))?;
        } else {
            bed.freeze_node(leader);
        }
        let begun = Tick::now();
        let logs = || others.iter().map(|other| std::fs::read_to_string(bed.node(*other).log()).unwrap_or_default());
        // A request for the API may be forwarded to the silent host, and wait there.
        let lost = || logs().map(|log| log.matches("leader_lost").count()).sum::<usize>();
        let before = lost();
        let is_lost = async || if lost() > before { Ok(()) } else { Err("it is not".to_string()) };
        bed.wait_for("the leader counts as lost", LATER, is_lost).await?;
        let took = Tick::now().since(begun);
        another_leads(bed, leader, &others).await?;
        // A shorter silence would count as a stall.
        let_it_last(Duration::from_secs(2)).await;
        bed.thaw_node(leader);
        bed.lab()?.heal()?;
        all_know(bed, &others).await?;
        bed.wait_healthy("app", LATER).await?;
        Ok(took)
    }

    #[test]
    #[ignore = "needs a quiet machine"]
    fn a_frozen_or_cut_off_host_is_replaced_before_the_fixed_wait_also_with_the_controller() -> anyhow::Result<()> {
        in_lab(LabSetup { every_node_leads: true, ..LabSetup::with_real_timers() }, async |bed| {
            bed.run_command("patience fast --fixed").await?;
            let clients = Clients::start(bed).await?;
            for (together, is_cut) in [(Together::No, false), (Together::No, true), (Together::Yes, false)] {
                let mut times = Vec::<Duration>::new();
                while times.last().is_none_or(|took| *took >= FIXED_WAIT_MIN) {
                    ensure!(times.len() < ATTEMPTS, "with the controller: {together:?}, cut: {is_cut}: {times:?}");
                    times.push(replace(bed, together, is_cut).await?);
                }
                println!("with the controller: {together:?}, cut: {is_cut}: lost after {times:?}");
            }
            ensure!(verdicts(bed)? >= 3, "no inquiry has ended these waits");
            clients.verify(bed).await.map(drop)
        })
    }
}
