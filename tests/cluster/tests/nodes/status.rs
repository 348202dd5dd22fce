//! The status on real nodes: its forecasts come true, and it still answers when the quorum is lost.

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::{Condition, Impact, Level, StatusNodeView, StatusView};
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);

/// Waits until the node's answer `is_expected`.
async fn status_at(
    bed: &Bed,
    number: usize,
    what: &str,
    is_expected: impl Fn(&StatusView) -> bool,
) -> anyhow::Result<StatusView> {
    let client = bed.client_of(number)?;
    let read = async || match client.status().await {
        Ok(status) if is_expected(&status) => Ok(status),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(what, PATIENCE, read).await
}

fn impact(node: &StatusNodeView) -> Option<Impact> {
    node.if_lost.as_ref().map(|forecast| forecast.impact)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_forecasts_come_true_as_one_host_after_the_other_is_lost() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let leader = bed.leader_node("app").await?;
    let (second, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let name = bed.node(leader).name.clone();
    status_at(&bed, last, "only the loss of the leader's host would be felt", |status| {
        let expected = |node: &StatusNodeView| if node.name == name { Impact::Failover } else { Impact::Nothing };
        status.verdict.level == Level::Ok && status.nodes.iter().all(|node| impact(node) == Some(expected(node)))
    })
    .await?;

    bed.kill_node(leader)?;
    let status = status_at(&bed, last, "the failover is over, and no host is left to spare", |status| {
        let expected = |node: &StatusNodeView| (node.name != name).then_some(Impact::WritesWait);
        status.verdict.writes == "app takes writes."
            && status.clusters[0].last_change.is_some()
            && status.nodes.iter().all(|node| impact(node) == expected(node))
    })
    .await?;
    let (app, lost) =
        (&status.clusters[0], status.nodes.iter().find(|node| node.name == name).context("it is listed")?);
    ensure!(app.last_change.as_ref().is_some_and(|change| change.failover && !change.may_have_lost), "{app:?}");
    ensure!(
        app.members.iter().any(|member| member.node.name == name && member.condition == Condition::Lost),
        "{app:?}"
    );
    ensure!(lost.unreachable_since.is_some() && lost.members_replaced_at.is_none(), "no host is spare: {lost:?}");
    let has_remedy = async || {
        let said = bed.pgstead(&["findings", "--cluster", "app"]).await.map_err(|error| error.to_string())?;
        if said.stdout.contains("No host can take") && !said.stdout.contains("node drain") {
            Ok(())
        } else {
            Err(format!("{said:?}"))
        }
    };
    bed.wait_for("the findings say that no host can take the members", PATIENCE, has_remedy).await?;

    bed.kill_node(second)?;
    status_at(&bed, last, "the last node says that there is no quorum", |status| {
        (status.quorum, status.verdict.level) == (Some(false), Level::Error)
            && status.clusters[0].takes_writes != Some(true)
            && status.findings.iter().any(|finding| finding.code == "no_quorum")
    })
    .await?;
    Ok(())
}

mod long {
    use crate::support::{Bed, SOON};
    use anyhow::ensure;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a loaded machine has unplanned elections, which may take longer than a read waits"]
    async fn every_node_answers_with_observations_while_the_controller_moves() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(3).await?;
        let read_from = async |number: usize| -> anyhow::Result<()> {
            let client = bed.client_of(number)?;
            loop {
                let nodes = client.nodes().await?;
                ensure!(nodes.iter().all(|node| node.observed.is_some()), "n{number} answers {nodes:?}");
            }
        };
        let controller_but = async |leader: usize| {
            let nodes = bed.client().map_err(|error| error.to_string())?.nodes().await;
            let place = nodes.map_err(|error| error.to_string())?.iter().position(|node| node.controller);
            place.map(|place| place + 1).filter(|number| *number != leader).ok_or(format!("it is n{leader}"))
        };
        let moves = async {
            for _ in 0..6 {
                let leader = bed.leader_node("app").await?;
                let next = bed.wait_for("the controller moves", SOON, async || controller_but(leader).await).await?;
                bed.lead_from(next).await?;
            }
            Ok(())
        };
        tokio::select! {
            read = futures::future::try_join_all((1..=3).map(read_from)) => read.map(drop),
            moved = moves => moved,
        }
    }
}
