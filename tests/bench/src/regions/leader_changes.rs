//! Measures how long writes stop in failovers and switchovers between regions.

use super::deployment::Deployment;
use super::table::Row;
use crate::outage::{CLUSTER, PATIENCE};
use pgstead_cluster_tests::Gap;
use pgstead_types::Tick;
use std::time::Duration;

const THIN_LINE_BITS_PER_SECOND: u64 = 20_000_000;

/// The part of a gap after the fault. The part before it is the ordinary time between two far commits.
pub fn after(fault: Tick, gap: Gap) -> Duration {
    (gap.from + gap.length).since(fault.max(gap.from))
}

/// The round trip of each row is that between the two surviving regions.
pub async fn killed_hosts(deployment: &mut Deployment, rounds: usize) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (victim, survivors) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        let (mut first, mut last) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            deployment.lead_from(victim).await?;
            let writers = deployment.writers(&survivors).await?;
            deployment.bed.kill_node(victim)?;
            let killed = Tick::now();
            deployment.bed.wait_for_another_leader(CLUSTER, victim, PATIENCE).await?;
            let written = deployment.stop(writers, survivors[0]).await?;
            first.push(after(killed, written.longest_gap(killed)));
            last.push(after(killed, written.longest_gap_of_a_client(killed)));
            deployment.bed.start_daemon(victim)?;
        }
        let [one, other] = survivors.map(|node| deployment.wan.region(node));
        let round_trip = deployment.distances.between(one, other);
        let what = format!("failover after the host in {} is killed", deployment.wan.region(victim));
        rows.push(Row::times(what, first, round_trip));
        rows.push(Row::times("… until both other regions write", last, round_trip));
    }
    Ok(rows)
}

pub async fn silent_region(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    let (writers, client) = (deployment.writers(&[2, 3]).await?, deployment.bed.client_of_any(&[2, 3])?);
    let (old, cut) = (client.cluster(CLUSTER).await?.epoch, Tick::now());
    deployment.wan.cut('a', 'b');
    deployment.wan.cut('a', 'c');
    let has_new_epoch = async || match client.cluster(CLUSTER).await.map_err(|error| error.to_string())? {
        view if view.epoch > old => Ok(()),
        view => Err(view.why),
    };
    deployment.bed.wait_for("a new epoch begins", PATIENCE, has_new_epoch).await?;
    for group in &writers {
        group.all_write_again(Tick::now(), PATIENCE).await?;
    }
    deployment.wan.heal();
    let gap = after(cut, deployment.stop(writers, 2).await?.longest_gap(cut));
    Ok(vec![Row::times("failover after region a falls silent", vec![gap], deployment.distances.between('b', 'c'))])
}

/// The leader moves between a and b.
pub async fn thin_switchovers(deployment: &Deployment, rounds: usize) -> anyhow::Result<Vec<Row>> {
    let (mut rows, mut leader) = (Vec::new(), 1);
    for used_mb in [1, 14] {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            deployment.lead_from(leader).await?;
            deployment.bed.fill_wal_segment(CLUSTER, used_mb * 1_000_000).await?;
            deployment.set_lines(Some(THIN_LINE_BITS_PER_SECOND));
            let (writers, asked) = (deployment.writers(&[1, 2]).await?, Tick::now());
            leader = 3 - leader;
            deployment.switch_over_to(leader).await?;
            gaps.push(deployment.stop(writers, leader).await?.longest_gap(asked).length);
            deployment.set_lines(None);
        }
        let what = format!("switchover between a and b at 20 Mbit/s, {used_mb} MB into a segment");
        rows.push(Row::times(what, gaps, deployment.distances.between('a', 'b')));
    }
    Ok(rows)
}
