//! The leader returns to its home region unless it must stay, and members move to the regions of `members_in`.

use super::in_prepared_regions;
use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use std::fs;

async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&line.split(' ').collect::<Vec<_>>()).await?.output()
}

async fn refuses(bed: &Bed, line: &str, why: &str) -> anyhow::Result<()> {
    let said = bed.pgstead(&line.split(' ').collect::<Vec<_>>()).await?;
    ensure!(!said.succeeded() && said.stderr.contains(why), "{line}: {said:?}");
    Ok(())
}

/// Waits until a finding of the cluster has this text.
async fn explains(bed: &Bed, text: &str) -> anyhow::Result<()> {
    let client = bed.client()?;
    let has_it = async || {
        let findings = client.cluster("app").await.map_err(|error| error.to_string())?.findings;
        if findings.iter().any(|finding| finding.message.contains(text)) {
            Ok(())
        } else {
            Err(format!("{findings:?}"))
        }
    };
    bed.wait_for(&format!("a finding says {text:?}"), SOON, has_it).await
}

async fn comes_to_lead(bed: &Bed, node: usize) -> anyhow::Result<()> {
    let leads = async || match bed.leader_node("app").await {
        Ok(leader) if leader == node => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("node {node} leads"), SOON, leads).await?;
    bed.wait_healthy("app", SOON).await.map(drop)
}

/// Starts the nodes with a wait of one second before the leader's first return.
async fn start(bed: &mut Bed) -> anyhow::Result<()> {
    for node in bed.nodes() {
        let config = fs::read_to_string(node.config())?;
        fs::write(node.config(), config.replace("[timing]", "[timing]\nhome_after_ms = 1000"))?;
    }
    bed.found_and_join().await?;
    bed.wait_reachable(bed.nodes().len()).await
}

#[test]
fn the_leader_returns_home_unless_an_operator_or_unlogged_rows_keep_it_away() -> anyhow::Result<()> {
    in_prepared_regions("abc", async |mut bed, wan| {
        start(&mut bed).await?;
        refuses(&bed, "cluster create app --leader-regions x", "expected one of a, b, c").await?;
        run(&bed, "cluster create app --survive region --leader-regions b").await?;
        ensure!(bed.leader_node("app").await? == 2, "the first leader is not at home");
        let writers = bed.writers().await?;

        wan.cut('b', 'a');
        wan.cut('b', 'c');
        let client = bed.client_of(1)?;
        let has_left = async || match client.cluster("app").await.map_err(|error| error.to_string())?.findings {
            findings if findings.iter().any(|finding| finding.code == "leader_not_home") => Ok(()),
            findings => Err(format!("{findings:?}")),
        };
        bed.wait_for("another region leads", SOON, has_left).await?;
        wan.heal();
        comes_to_lead(&bed, 2).await?;

        bed.lead_from(3).await?;
        explains(&bed, "suspended its return").await?;
        let app = session(&bed.read_write("app").await?).await?;
        app.batch_execute("create unlogged table carts as select 1").await?;
        run(&bed, "cluster update app --leader-regions b").await?;
        explains(&bed, "1 unlogged tables").await?;
        let shown = run(&bed, "cluster show app").await?;
        ensure!(shown.contains("leader in b") && shown.contains("leader_not_home"), "{shown}");
        ensure!(bed.leader_node("app").await? == 3 && app.query("table carts", &[]).await?.len() == 1);

        // Another home region starts without the pause that follows a refusal.
        app.batch_execute("alter table carts set logged").await?;
        run(&bed, "cluster update app --leader-regions a,b").await?;
        comes_to_lead(&bed, 1).await?;
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

#[test]
fn members_move_to_their_regions_and_forks_stay_there() -> anyhow::Result<()> {
    in_prepared_regions("abb", async |mut bed, _| {
        start(&mut bed).await?;
        run(&bed, "cluster create app --members-in a=1,b=1 --leader-regions a").await?;
        let writers = bed.writers().await?;
        refuses(&bed, "cluster update app --members 3", "--members-in").await?;
        refuses(&bed, "cluster update app --members-in a=2", "only 1 node there").await?;

        // The leader is in the region that loses its member, so it must hand over first.
        run(&bed, "cluster update app --members-in b=2 --leader-regions none").await?;
        let view = bed.nothing_is_lost(writers).await?;
        ensure!(
            view.members.len() == 2 && view.members.iter().all(|member| member.node.name != bed.node(1).name),
            "{view:?}"
        );
        refuses(&bed, "cluster fork app copy --members 3", "in another region").await
    })
}
