//! Tests whole nodes that die at chosen steps of a switchover, a promotion and a rejoin. The daemon aborts at the step, as in
//! `kill_points`, and the test then kills the node's other processes.

use super::{Clients, LabSetup, another_leads, diverge_leader_and_kill_all, in_lab, leader_of};
use crate::support::{Bed, LATER};
use anyhow::ensure;
use pgstead_cluster_tests::until;
use pgstead_types::{Step, Tick};
use std::fs;

/// Returns the kill point before a step, in the syntax of `PGSTEAD_TEST_ABORT`.
fn before(step: Step) -> String {
    format!("before:{step}")
}
fn after(step: Step) -> String {
    format!("after:{step}")
}

/// Starts a node's daemon so that it aborts at these kill points, once per point in the whole test.
fn start_with_kill_points(bed: &mut Bed, node: usize, points: &[String]) -> anyhow::Result<()> {
    bed.start_daemon_with(node, &[("PGSTEAD_TEST_ABORT".to_string(), points.join(","))])
}

/// Deletes the marker files of kill points that were hit, so that the daemons abort at those points again.
fn remove_abort_marks(bed: &Bed, nodes: &[usize]) -> anyhow::Result<()> {
    for node in nodes {
        for note in fs::read_dir(bed.node(*node).data_dir().join("members"))? {
            let path = note?.path();
            if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("aborted-")) {
                fs::remove_file(path)?;
            }
        }
    }
    Ok(())
}

/// Whenever a daemon aborts at a kill point, kills the rest of its node and restarts the node with the same kill points. Returns how many
/// times a node died, once that count has reached `at_least` and the cluster is healthy.
async fn nodes_die(bed: &mut Bed, armed: &[(usize, Vec<String>)], at_least: usize) -> anyhow::Result<usize> {
    nodes_die_while(bed, armed, at_least, async |_| "nothing more is done".to_string()).await
}

/// Kills and restarts each node whose daemon aborts at a kill point. Whenever the cluster is healthy and too few nodes have died, calls
/// `provoke` to make a daemon reach a kill point.
async fn nodes_die_while(
    bed: &mut Bed,
    armed: &[(usize, Vec<String>)],
    at_least: usize,
    provoke: impl AsyncFn(&Bed) -> String,
) -> anyhow::Result<usize> {
    let mut deaths = 0;
    let outcome = until(LATER, async || {
        for (node, points) in armed {
            if !bed.daemon_runs(*node) {
                deaths += 1;
                let again = |bed: &mut Bed| {
                    bed.kill_node(*node)?;
                    start_with_kill_points(bed, *node, points)
                };
                again(bed).map_err(|error| format!("{error:#}"))?;
            }
        }
        let client = bed.client().map_err(|error| error.to_string())?;
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        bed.are_reachable(3).await?;
        let healthy = leader_of(bed, &view).is_some() && view.health == pgstead_api::view::Health::Healthy;
        match (deaths >= at_least, healthy) {
            (true, true) => Ok(()),
            (false, true) => Err(format!("{deaths} of {at_least} nodes died; {}", provoke(bed).await)),
            (_, false) => Err(format!("{deaths} of {at_least} nodes died: {}", view.why)),
        }
    });
    match outcome.await {
        Ok(()) => Ok(deaths),
        Err((passed, seen)) => {
            anyhow::bail!("after {passed:?} and {deaths} deaths: {seen}\n{}", bed.describe().await)
        }
    }
}

/// Restarts the daemons without kill points and waits until the cluster is healthy.
async fn clear_kill_points(bed: &mut Bed, nodes: &[usize]) -> anyhow::Result<()> {
    for node in nodes {
        if bed.daemon_runs(*node) {
            bed.kill_daemon(*node)?;
        } else {
            bed.kill_node(*node)?;
        }
        bed.start_daemon(*node)?;
    }
    bed.wait_reachable(3).await?;
    bed.wait_healthy("app", LATER).await.map(drop)
}

#[test]
fn nodes_die_during_switchovers() -> anyhow::Result<()> {
    in_lab(LabSetup::default(), async |bed| {
        let clients = Clients::start(bed).await?;
        // In three switchovers, a node dies at a different moment: the old leader's after its clean stop, the new leader's before it
        // prepares its promotion, and the new leader's after its promotion.
        let moments = [after(Step::StopCleanly), before(Step::PreparePromotion), after(Step::Promote)];
        for moment in moments {
            bed.wait_healthy("app", LATER).await?;
            let armed: Vec<_> = [1, 2, 3].map(|node| (node, vec![moment.clone()])).to_vec();
            for (node, points) in &armed {
                bed.kill_daemon(*node)?;
                start_with_kill_points(bed, *node, points)?;
            }
            // A switchover that is blocked or ends before the kill point kills no node, so the test requests another.
            let switch_over = async |bed: &Bed| match bed.client() {
                Ok(client) => {
                    let asked = client.switchover("app", &Default::default(), None).await;
                    format!("a switchover was asked for: {:?}", asked.map(|_| ()))
                }
                Err(error) => format!("{error:#}"),
            };
            nodes_die_while(bed, &armed, 1, switch_over).await?;
            clear_kill_points(bed, &[1, 2, 3]).await?;
        }
        clients.verify(bed).await.map(drop)
    })
}

/// Restarts the standbys' daemons so that they abort at the kill point `moment`. Returns the leader's node, the standbys' nodes, and a list
/// that pairs each standby's node with its kill point.
async fn arm_standbys(bed: &mut Bed, moment: &str) -> anyhow::Result<(usize, Vec<usize>, Vec<(usize, Vec<String>)>)> {
    let begun = Tick::now();
    loop {
        bed.wait_healthy("app", LATER).await?;
        let leader = bed.leader_node("app").await?;
        let others = bed.others(leader);
        let armed: Vec<_> = others.iter().map(|node| (*node, vec![moment.to_string()])).collect();
        for (node, points) in &armed {
            bed.kill_daemon(*node)?;
            start_with_kill_points(bed, *node, points)?;
        }
        // Restarting the daemons may cause an election, in which a daemon aborts at its kill point before the test's own fault. Let that
        // election finish, and then make the kill points active again.
        nodes_die(bed, &armed, 0).await?;
        remove_abort_marks(bed, &others)?;
        if bed.leader_node("app").await? == leader {
            return Ok((leader, others, armed));
        }
        ensure!(Tick::now().since(begun) < LATER, "the leader does not stay where it is: {}", bed.describe().await);
        clear_kill_points(bed, &others).await?;
    }
}

/// In the second round of this test, the new leader dies just after its promotion, before any standby of its sync set follows it.
#[test]
fn new_leaders_die_before_and_right_after_they_promote() -> anyhow::Result<()> {
    in_lab(LabSetup::default(), async |bed| {
        let clients = Clients::start(bed).await?;
        for moment in [before(Step::Promote), after(Step::Promote), before(Step::OpenClients)] {
            let (leader, others, armed) = arm_standbys(bed, &moment).await?;
            bed.kill_node(leader)?;
            // The standby that is elected dies at its kill point. Only one of three nodes is then left, so the old leader's node must be
            // restarted.
            let mut died = false;
            let dies = until(LATER, async || {
                died = others.iter().any(|node| !bed.daemon_runs(*node));
                if died { Ok(()) } else { Err("nobody died".to_string()) }
            });
            if let Err((passed, seen)) = dies.await {
                anyhow::bail!("after {passed:?} {seen} at {moment}\n{}", bed.describe().await);
            }
            for node in &others {
                if !bed.daemon_runs(*node) {
                    bed.kill_node(*node)?;
                    bed.start_daemon(*node)?;
                }
            }
            bed.start_daemon(leader)?;
            nodes_die(bed, &armed, 0).await?;
            clear_kill_points(bed, &others).await?;
        }
        clients.verify(bed).await.map(drop)
    })
}

/// The old leader has WAL that no standby received, so its rejoin includes `pg_rewind`.
#[test]
fn a_node_dies_at_every_step_of_its_rejoin() -> anyhow::Result<()> {
    in_lab(LabSetup::default(), async |bed| {
        let clients = Clients::start(bed).await?;
        let leader = bed.leader_node("app").await?;
        let others = bed.others(leader);
        diverge_leader_and_kill_all(bed, leader).await?;
        for other in &others {
            bed.start_daemon(*other)?;
        }
        another_leads(bed, leader, &others).await?;
        let steps = [Step::SavePromise, Step::Rewind, Step::StartStandby, Step::Follow];
        let points: Vec<String> = steps.iter().flat_map(|step| [before(*step), after(*step)]).collect();
        start_with_kill_points(bed, leader, &points)?;
        let deaths = nodes_die(bed, &[(leader, points)], 6).await?;
        println!("the node died {deaths} times on its way back");
        let log = std::fs::read_to_string(bed.node(leader).log())?;
        for point in [before(Step::Rewind), after(Step::Rewind)] {
            ensure!(log.contains(&point), "it did not die at {point}: {}", bed.describe().await);
        }
        clear_kill_points(bed, &[leader]).await?;
        clients.verify(bed).await.map(drop)
    })
}
