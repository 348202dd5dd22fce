//! Tests access tokens on real nodes: a cluster's token from its creation to its revocation, and recovery after every profile is lost.

use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_api::Code;
use pgstead_api::client::{Client, Profile};
use pgstead_cluster_tests::Setup;
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::path::Path;
use std::time::Duration;

async fn three_nodes() -> anyhow::Result<Bed> {
    Bed::start_with(Setup { nodes: 3, ..Setup::default() }.with_short_waits()).await
}

/// Runs a command that has no quoted arguments, and returns its output.
async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&Vec::from_iter(line.split(' '))).await?.output().with_context(|| line.to_string())
}

/// A client with the token of a saved profile, which asks only one node.
fn client_on(bed: &Bed, number: usize, saved: &Path) -> anyhow::Result<Client> {
    let server = Profile::load(&bed.profile())?.servers[number - 1].clone();
    Ok(Client::new(&Profile { servers: vec![server], named: Vec::new(), ..Profile::load(saved)? })?)
}

/// Follows the events of `app` until a request fails. The revocation's own event belongs to no cluster, so it ends no poll.
async fn follow(client: Client, mut after: Option<u64>) -> (Option<Code>, Tick) {
    loop {
        match client.events(after, Some("app"), Duration::from_secs(30)).await {
            Ok(view) => after = view.next_after,
            Err(error) => return (error.code(), Tick::now()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_ends_open_long_polls_on_every_node_within_a_second() -> anyhow::Result<()> {
    let mut bed = three_nodes().await?;
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    let (ci, child) = (bed.folder().join("ci.json"), bed.folder().join("child.json"));
    let as_ci = format!("--profile {}", ci.display());
    run(&bed, &format!("access create ci --role owner --cluster app --ttl 2d --save {}", ci.display())).await?;
    run(&bed, &format!("access create child --role viewer --cluster app --save {} {as_ci}", child.display())).await?;
    ensure!(run(&bed, "status").await?.contains("token_expiring"));
    // A token that rotates itself updates its profile.
    let first = Profile::load(&ci)?.token;
    run(&bed, &format!("access rotate ci {as_ci}")).await?;
    ensure!(Profile::load(&ci)?.token != first);
    run(&bed, &format!("cluster fork app copy {as_ci}")).await?;
    let (own, of_child) = (client_on(&bed, 2, &ci)?.clusters().await?, client_on(&bed, 2, &child)?.clusters().await?);
    ensure!((own.len(), of_child.len()) == (2, 1), "only the maker of a fork sees it");
    let refused = bed.pgstead(&["cluster", "restart", "app", "--profile", &child.display().to_string()]).await?;
    ensure!(refused.code == Some(4) && refused.stderr.contains("needs the role operator"), "{refused:?}");

    let mut polls = Vec::new();
    for number in 1..=3 {
        let client = client_on(&bed, number, &child)?;
        let after = client.events(None, Some("app"), Duration::ZERO).await?.next_after;
        polls.push(tokio::spawn(follow(client, after)));
    }
    let admin = bed.client()?;
    let other = bed.others(bed.settled_controller().await?)[0];
    ensure!(run(&bed, "access list").await?.contains("child"));
    // The read is on a follower and just before the revocation, so its event may not be in the record yet.
    let on_other = Profile::load(&bed.profile())?.servers[other - 1].clone();
    run(&bed, &format!("cluster connection app {as_ci} --server {on_other}")).await?;
    let begun = Tick::now();
    let revoked = admin.revoke_access_token("ci").await?;
    for poll in polls {
        let (code, ended) = poll.await?;
        println!("a long poll ended {:?} after the request to revoke", ended.since(begun));
        ensure!(code == Some(Code::Unauthorized) && begun < ended, "{code:?}");
        ensure!(ended.since(begun) < Duration::from_secs(1), "it took {:?}", ended.since(begun));
    }
    ensure!(revoked.tokens == ["ci", "child"] && revoked.unconfirmed_nodes.is_empty(), "{revoked:?}");
    ensure!(revoked.passwords_read.iter().any(|read| read.cluster.name == "app" && read.token == "ci"), "{revoked:?}");

    let ops = bed.folder().join("ops.json");
    run(&bed, &format!("access create ops --role admin --save {}", ops.display())).await?;
    run(&bed, &format!("token create --profile {}", ops.display())).await?;
    ensure!(run(&bed, "token list").await?.contains("ops"));
    bed.kill_daemon(other)?;
    let said = run(&bed, "access revoke ops").await?;
    ensure!(said.contains("Revoked join token") && said.contains(&format!("the revocation: n{other}.")), "{said}");
    ensure!(admin.join_tokens().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_on_another_host_recovers_access_and_drains_the_lost_first_host() -> anyhow::Result<()> {
    let mut bed = three_nodes().await?;
    run(&bed, "node cordon n3").await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    run(&bed, "node uncordon n3").await?;
    // A cluster of two that loses its leader waits for a forced failover, so the first host gets the standby.
    if bed.leader_node("app").await? == 1 {
        run(&bed, "cluster switchover app").await?;
        bed.wait_healthy("app", SOON).await?;
    }
    let lost = Client::new(&Profile::load(&bed.profile())?)?;
    bed.kill_node(1)?;
    std::fs::remove_dir_all(bed.node(1).data_dir())?;
    std::fs::remove_file(bed.profile())?;

    // One of the two hosts is not the controller, and passes the request on.
    let recover = |number: usize, path: &Path| {
        format!("access recover --config {} --save {}", bed.node(number).config().display(), path.display())
    };
    run(&bed, &recover(2, &bed.folder().join("second.json"))).await?;
    run(&bed, &recover(3, &bed.profile())).await?;
    let again = run(&bed, &recover(3, &bed.profile())).await.err().context("a profile was overwritten")?;
    ensure!(format!("{again:#}").contains("exists already"), "{again:#}");
    let listed = run(&bed, "access list").await?;
    ensure!(listed.contains("root on n2") && listed.contains("root on n3"), "{listed}");
    ensure!(run(&bed, "events").await?.contains("access_recovered"));
    run(&bed, "access revoke admin").await?;
    ensure!(lost.whoami().await.err().and_then(|error| error.code()) == Some(Code::Unauthorized));

    run(&bed, "node drain n1 --yes --timeout 90s").await?;
    let view = bed.wait_healthy("app", SOON).await?;
    ensure!(
        view.members.len() == 2 && view.members.iter().all(|member| member.node.name != "n1"),
        "{:?}",
        view.members
    );
    Ok(())
}
