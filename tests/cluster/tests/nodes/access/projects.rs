//! A project on real nodes: a race for its last place, a lost host at its quotas, its token's rate limit, and a deleted cluster's events.

use crate::https;
use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use futures::future::join_all;
use pgstead_api::Code;
use pgstead_api::client::{Client, Profile};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

/// Runs a command that has no quoted arguments, and returns its output.
async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&Vec::from_iter(line.split(' '))).await?.output().with_context(|| line.to_string())
}

/// Sends twenty creations at once, and returns the name of the only cluster that was accepted.
async fn race(owner: &Client) -> anyhow::Result<String> {
    let (volume_limit, replace_after) = (Some("1GB".parse()?), "10s".parse()?);
    let spec = |n| ClusterSpec { members: 2, volume_limit, replace_after, ..ClusterSpec::named(&format!("cart-{n}")) };
    let specs = Vec::from_iter((0..20).map(spec));
    let answers = join_all(specs.iter().map(|spec| owner.create_cluster(spec))).await;
    let codes = answers.iter().filter_map(|answer| answer.as_ref().err()?.code());
    ensure!(codes.filter(|code| *code == Code::QuotaExceeded).count() == 19, "{answers:?}");
    let accepted = answers.iter().position(Result::is_ok).context("one creation is accepted")?;
    Ok(specs[accepted].name.clone())
}

/// Sends far more changes at once than a token's burst and queue hold. None of them changes anything.
async fn flood(bed: &Bed, number: usize, token: &str) -> anyhow::Result<()> {
    let head = format!("DELETE /v1/access-tokens/absent HTTP/1.1\r\nAuthorization: Bearer {token}");
    let refused = async || {
        let answers = join_all((0..60).map(|_| https::send(bed, number, None, &head, b""))).await;
        let mut answers = answers.into_iter().flatten();
        answers.find(|answer| answer.status == 429).ok_or_else(|| "none was refused".to_string())
    };
    let answer = bed.wait_for("a flood of changes meets the rate limit", LATER, refused).await?;
    ensure!(answer.text.contains("retry-after: 1") && answer.text.contains("rate_limited"), "{answer:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_twenty_creations_gets_the_last_place_and_a_lost_member_is_replaced_at_the_quota() -> anyhow::Result<()>
{
    let setup = Setup { nodes: 3, ..Setup::default() };
    let mut bed = Bed::start_with(setup.with_short_waits()).await?;
    let saved = bed.folder().join("shop.json");
    run(&bed, "project create shop --clusters 1 --storage 2GB").await?;
    run(&bed, &format!("access create shop-ci --role owner --project shop --save {}", saved.display())).await?;
    let (profile, as_owner) = (Profile::load(&saved)?, format!("--profile {}", saved.display()));
    let owner = Client::new(&profile)?;

    let name = race(&owner).await?;
    let before = bed.wait_healthy(&name, LATER).await?;
    ensure!(before.spec.project_name() == "shop");
    for line in [format!("cluster fork {name} copy"), format!("cluster update {name} --volume-limit 2GB")] {
        let said = bed.pgstead(&Vec::from_iter(format!("{line} {as_owner}").split(' '))).await?;
        ensure!(said.code == Some(4) && said.stderr.contains("its quota is"), "{line}: {said:?}");
    }

    let (leader, standby) = (bed.leader_node(&name).await?, bed.standbys(&name).await?[0]);
    let lost = bed.member_on(&name, standby).await?.id;
    bed.kill_node(standby)?;
    flood(&bed, leader, profile.token.expose()).await?;
    let replaced = async || {
        let members = owner.cluster(&name).await.map_err(|error| error.to_string())?.members;
        let is_replaced = members.len() == 2 && members.iter().all(|member| member.id != lost);
        is_replaced.then_some(()).ok_or_else(|| format!("{members:?}"))
    };
    bed.wait_for("the lost member is replaced", LATER, replaced).await?;
    bed.wait_healthy(&name, LATER).await?;
    let project = owner.project("shop").await?;
    ensure!(project.usage.storage_bytes == 2 << 30 && !project.over_quota, "{project:?}");

    // The command waits for an operation of a cluster that is gone at its end.
    bed.start_daemon(standby)?;
    run(&bed, &format!("cluster delete {name} --now --yes {as_owner}")).await?;
    let deleted = async || {
        let events = owner.events(None, Some(&name), Duration::ZERO).await.map_err(|error| error.to_string())?.events;
        events.iter().any(|event| event.kind == "cluster_deleted").then_some(()).ok_or_else(|| format!("{events:?}"))
    };
    bed.wait_for("the project's token sees the deletion", LATER, deleted).await
}
