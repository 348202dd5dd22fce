//! Tests the patience: a short pause costs no leader, a false alarm is counted, and a replaced leader stops answering.

use super::{LabSetup, Together, all_know, another_leads, heal, in_lab, leader_and_raft, let_it_last};
use crate::support::{Bed, LATER, SOON, session};
use anyhow::ensure;
use pgstead_cluster_tests::{Target, between, check};
use pgstead_types::Tick;
use std::time::Duration;

/// Freezes or cuts off the leader's host for each of the times in turn, under clients. Nothing may change, and no client may fail.
async fn pauses_change_nothing(bed: &Bed, lengths: impl Iterator<Item = Duration>) -> anyhow::Result<()> {
    let leader = bed.leader_node("app").await?;
    let (epoch, writers) = (bed.client()?.cluster("app").await?.epoch, bed.writers().await?);
    for (number, length) in lengths.enumerate() {
        let is_cut = number % 2 == 1;
        if is_cut {
            bed.lab()?.cut(&between(&[leader], &bed.others(leader)))?;
        } else {
            bed.freeze_node(leader);
        }
        let_it_last(length).await;
        if is_cut {
            bed.lab()?.heal()?;
        } else {
            bed.thaw_node(leader);
        }
        bed.all_write_again(&writers, SOON).await?;
        let view = bed.wait_healthy("app", SOON).await?;
        ensure!(view.epoch == epoch, "fault {number} of {length:?} replaced the leader\n{}", bed.describe().await);
    }
    let written = writers.stop().await;
    ensure!(written.failures == 0, "{:?}", written.errors);
    ensure!(check(&bed.read_write("app").await?, &written.acknowledged).await?.lost.is_empty());
    Ok(())
}

#[test]
fn by_default_a_short_pause_or_cut_costs_no_leader_and_no_session() -> anyhow::Result<()> {
    in_lab(LabSetup { every_node_leads: true, ..LabSetup::with_real_timers() }, async |bed| {
        for together in [Together::No, Together::Yes] {
            leader_and_raft(bed, together).await?;
            pauses_change_nothing(bed, [500, 500, 2000, 2000].into_iter().map(Duration::from_millis)).await?;
        }
        Ok(())
    })
}

/// The pause is longer than the default lease, and than every other wait that replaces a leader.
#[test]
fn a_chosen_patience_takes_the_lease_along_but_delays_no_proven_death() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        let leader = leader_and_raft(bed, Together::No).await?;
        let client = session(&on_member(bed, leader).await?).await?;
        bed.expect_output("patience 100s", &["The lease is 104s"]).await?;
        // The node asks for its next lease within 2.5 s, and the API does not show the lease.
        let_it_last(Duration::from_secs(4)).await;
        let epoch = bed.client()?.cluster("app").await?.epoch;
        bed.freeze_node(leader);
        let_it_last(Duration::from_secs(15)).await;
        bed.thaw_node(leader);
        client.batch_execute("create table after_the_pause ()").await?;
        ensure!(bed.wait_healthy("app", SOON).await?.epoch == epoch, "{}", bed.describe().await);

        let killed = Tick::now();
        bed.kill_node(leader)?;
        another_leads(bed, leader, &bed.others(leader)).await?;
        ensure!(Tick::now().since(killed) < Duration::from_secs(50), "a killed host got the patience");
        Ok(())
    })
}

async fn on_member(bed: &Bed, node: usize) -> anyhow::Result<Target> {
    let (view, host) = (bed.connection("app").await?, &bed.node(node).host);
    Ok(Target::under_name(&view, host, host.parse()?, view.direct.port)?)
}

#[test]
fn a_replaced_leader_ends_its_sessions_before_its_lease_and_counts_as_a_false_alarm() -> anyhow::Result<()> {
    in_lab(LabSetup::with_real_timers(), async |bed| {
        let leader = leader_and_raft(bed, Together::No).await?;
        // A new controller needs one report from before the silence to know that so young a daemon has not restarted.
        bed.wait_healthy("app", SOON).await?;
        let (others, postmaster) = (bed.others(leader), bed.postmaster("app", leader).await?);
        let reader = session(&on_member(bed, leader).await?).await?;
        bed.lab()?.cut(&between(&[leader], &others))?;
        let cut = Tick::now();
        let has_ended = async || reader.simple_query("select 1").await.err().ok_or("it answers".to_string());
        bed.wait_for("the old leader ends its sessions", SOON, has_ended).await?;
        println!("the old leader answered for {:?} after the cut", Tick::now().since(cut));
        ensure!(postmaster.is_alive(), "only the end of the lease stopped it");
        another_leads(bed, leader, &others).await?;
        heal(bed, &others).await?;

        let is_counted = async || {
            let hosts = bed.client().map_err(|it| it.to_string())?.patience().await.map_err(|it| it.to_string())?.hosts;
            let own = hosts.iter().find(|host| host.node == bed.node(leader).name && host.pauses.false_alarms == 1);
            own.map(|host| host.wait_ms).ok_or(format!("{hosts:?}"))
        };
        ensure!(bed.wait_for("the false alarm is counted", SOON, is_counted).await? == 6000);
        // The asked node lists its own copy of the events, and it may be the one that is still catching up.
        let is_listed = async || {
            let events = bed.expect_output("events --after 0 --kinds false_alarm", &["was alive when it was replaced"]);
            events.await.map_err(|error| error.to_string())
        };
        bed.wait_for("the false alarm is listed", SOON, is_listed).await?;
        bed.expect_output("status", &["LONGEST PAUSE"]).await?;
        all_know(bed, &others).await?;
        bed.wait_healthy("app", LATER).await.map(drop)
    })
}

/// Every node leads a cluster at first, so the next controller would like to hand over.
#[test]
fn a_pause_of_the_controllers_own_host_counts_as_a_false_alarm() -> anyhow::Result<()> {
    in_lab(LabSetup { every_node_leads: true, ..LabSetup::with_real_timers() }, async |bed| {
        let leader = leader_and_raft(bed, Together::Yes).await?;
        bed.freeze_node(leader);
        another_leads(bed, leader, &bed.others(leader)).await?;
        bed.thaw_node(leader);
        let is_counted = async || {
            let hosts = bed.client().map_err(|it| it.to_string())?.patience().await.map_err(|it| it.to_string())?.hosts;
            let is_own = hosts.iter().any(|host| host.node == bed.node(leader).name && host.pauses.false_alarms > 0);
            is_own.then_some(()).ok_or(format!("{hosts:?}"))
        };
        bed.wait_for("the false alarm is counted", SOON, is_counted).await
    })
}

/// The test freezes both standbys' hosts with SIGSTOP, so no controller can promote a standby.
#[test]
fn a_cut_off_leader_that_was_not_replaced_serves_again_without_a_restart() -> anyhow::Result<()> {
    let mut setup = LabSetup::with_real_timers();
    setup.setup.config += "\nlease_ms = 30000";
    in_lab(setup, async |bed| {
        let leader = leader_and_raft(bed, Together::No).await?;
        let postmaster = bed.postmaster("app", leader).await?;
        let reader = session(&on_member(bed, leader).await?).await?;
        bed.others(leader).into_iter().for_each(|other| drop(bed.freeze_node(other)));
        let has_ended = async || reader.simple_query("select 1").await.err().ok_or("it answers".to_string());
        bed.wait_for("the leader ends its sessions", SOON, has_ended).await?;
        bed.others(leader).into_iter().for_each(|other| drop(bed.thaw_node(other)));
        bed.sql("app", "create table if not exists after_the_hold ()").await?;
        bed.wait_healthy("app", SOON).await?;
        ensure!(postmaster.is_alive() && bed.leader_node("app").await? == leader, "{}", bed.describe().await);
        Ok(())
    })
}

mod long {
    use super::*;

    /// The patience is fixed, so that no pause profits from an earlier one. `PAUSES` gives another number.
    #[test]
    #[ignore = "takes about seven minutes, and needs a quiet machine"]
    fn two_hundred_pauses_and_cuts_of_up_to_two_and_a_half_seconds_change_nothing() -> anyhow::Result<()> {
        let count: u64 = std::env::var("PAUSES").map_or(Ok(200), |text| text.parse())?;
        in_lab(LabSetup::with_real_timers(), async |bed| {
            bed.run_command("patience 3s --fixed").await?;
            leader_and_raft(bed, Together::No).await?;
            // Each length from 0.1 to 2.5 s comes as a pause and as a cut.
            pauses_change_nothing(bed, (0..count).map(|number| Duration::from_millis(2500 - number / 2 * 7 % 25 * 100)))
                .await
        })
    }
}
