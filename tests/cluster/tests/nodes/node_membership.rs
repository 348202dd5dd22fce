//! Tests the messages about hosts that join with an unusable address, are removed while they run, or become unreachable.

use crate::https;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::Setup;
use pgstead_types::Tick;
use std::fs;

/// Returns the log of a node's daemon, starting at byte offset `from`.
fn log(bed: &Bed, number: usize, from: usize) -> anyhow::Result<String> {
    let all = fs::read_to_string(bed.node(number).log())?;
    Ok(all.get(from..).unwrap_or_default().to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_with_an_unusable_address_is_refused_before_it_joins() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 2, ..Setup::default() }, 1).await?;
    let token = bed.client()?.create_token(None).await?.token;
    let own = bed.node(2).host.clone();
    let copied = bed.node(1).host.clone();
    for (host, why) in
        [(copied.as_str(), "the address of node n1"), ("localhost", "means this host itself on every host")]
    {
        bed.move_to(2, host)?;
        let refused = format!("{:#}", bed.join_with(2, &token).await.err().context("it was let in")?);
        ensure!(refused.contains(why) && refused.contains("node.toml"), "{host}: {refused}");
    }
    // The join token must still work, because a join that is refused for its address does not use the token up.
    bed.move_to(2, &own)?;
    bed.join_with(2, &token).await?;
    bed.start_daemon(2)?;
    bed.wait_reachable(2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_exits_and_logs_why() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    let client = bed.client()?;
    let nodes = client.nodes().await?;
    let gone = nodes.iter().find(|node| !node.controller).context("a node that does not lead Raft")?.name.clone();
    let number = bed.nodes().iter().find(|node| node.name == gone).context("one of these")?.number;
    bed.pgstead(&["node", "remove", &gone]).await?.output()?;
    for start in ["while it runs", "when it is started again"] {
        let from = fs::read_to_string(bed.node(number).log())?.len();
        if start != "while it runs" {
            // The previous daemon may still be exiting, so retry the start.
            let begun = Tick::now();
            while let Err(error) = bed.start_daemon(number) {
                ensure!(Tick::now().since(begun) < SOON, "{error:#}");
                tokio::task::yield_now().await;
            }
            // A process that has only just begun has no command line yet, and would count as ended.
            wait_logged(&bed, number, from, "was removed", "from the deployment").await?;
        }
        let ended = async || {
            let left: Vec<String> = bed.processes(number).iter().map(|process| process.role().to_string()).collect();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?} run")) }
        };
        bed.wait_for(&format!("{gone} ends {start}"), SOON, ended).await?;
        let said = fs::read_to_string(bed.node(number).log())?;
        let said = if start == "while it runs" { &said[..] } else { &said[from..] };
        ensure!(said.contains("was removed from the deployment") && said.contains("pgstead node join"), "{said}");
    }

    // Of two voters, each is needed for the quorum. The last node must still record changes after the other one has exited.
    let nodes = client.nodes().await?;
    let second = nodes.iter().find(|node| !node.controller).context("a follower")?.name.clone();
    let number = bed.nodes().iter().find(|node| node.name == second).context("one of these")?.number;
    bed.pgstead(&["node", "remove", &second]).await?.output()?;
    let records = async || match bed.processes(number).is_empty() {
        true => client.create_token(None).await.map(drop).map_err(|error| error.to_string()),
        false => Err(format!("{second} runs")),
    };
    bed.wait_for("the last node has a quorum", SOON, records).await
}

/// Waits until the node's log, after offset `from`, has a line that contains both `what` and `of`.
async fn wait_logged(bed: &Bed, number: usize, from: usize, what: &str, of: &str) -> anyhow::Result<()> {
    let said = async || {
        let said = log(bed, number, from).map_err(|error| error.to_string())?;
        if said.lines().any(|line| line.contains(what) && line.contains(of)) { Ok(()) } else { Err(said) }
    };
    bed.wait_for(&format!("{what}: {of}"), SOON, said).await
}

async fn readyz(bed: &Bed, number: usize) -> Result<String, String> {
    let answer = https::send(bed, number, None, "GET /readyz HTTP/1.1", b"").await;
    answer.map(|answer| answer.text).map_err(|error| format!("{error:#}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_reported_everywhere_and_an_unreachable_node_is_logged_once() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    let nodes = bed.client()?.nodes().await?;
    ensure!(nodes.iter().all(|node| node.votes), "{nodes:?}");
    let version = nodes.iter().map(|node| node.observed.as_ref().and_then(|seen| seen.version.clone()));
    let told = version.flatten().filter(|version| version == env!("CARGO_PKG_VERSION")).count();
    ensure!(told == 3, "{nodes:?}");
    let controller = nodes.iter().find(|node| node.controller).context("a controller")?.name.clone();
    let controller = bed.nodes().iter().find(|node| node.name == controller).context("one of these")?.number;
    let others = bed.others(controller);
    let names: Vec<String> = others.iter().map(|number| bed.node(*number).name.clone()).collect();

    let from = log(&bed, controller, 0)?.len();
    bed.kill_node(others[0])?;
    wait_logged(&bed, controller, from, "a node cannot be reached", &names[0]).await?;
    bed.start_daemon(others[0])?;
    wait_logged(&bed, controller, from, "a node can be reached again", &names[0]).await?;
    let said = log(&bed, controller, from)?;
    let warnings: Vec<&str> = said.lines().filter(|line| line.contains(" WARN ") && line.contains(&names[0])).collect();
    ensure!(warnings.len() <= 2, "{} warnings of one node that was away: {warnings:#?}", warnings.len());

    bed.wait_reachable(3).await?;
    for number in &others {
        bed.kill_node(*number)?;
    }
    let told = async || {
        let status = bed.pgstead(&["status"]).await.map_err(|error| error.to_string())?.stdout;
        let text = format!("2 of 3 voters do not answer: {}, {}", names[0], names[1]);
        let ready = readyz(&bed, controller).await?;
        let one_line = status.split_whitespace().collect::<Vec<_>>().join(" ");
        let all = status.contains("NO QUORUM") && one_line.contains(&text) && ready.contains(&text);
        if all { Ok(()) } else { Err(format!("{status}\n{ready}")) }
    };
    bed.wait_for("status and /readyz say with whom it takes", SOON, told).await?;

    // Check the messages about unreachable nodes again, this time with a Raft follower as the only surviving node. Unlike the controller, a
    // follower receives no reports from other nodes.
    for number in &others {
        bed.start_daemon(*number)?;
    }
    bed.wait_reachable(3).await?;
    let nodes = bed.client()?.nodes().await?;
    let leads = nodes.iter().find(|node| node.controller).context("a controller")?.name.clone();
    let left = bed.nodes().iter().find(|node| node.name != leads).context("a follower")?.number;
    for number in bed.others(left) {
        bed.kill_node(number)?;
    }
    let told = async || {
        let ready = readyz(&bed, left).await?;
        if ready.contains("2 of 3 voters do not answer") { Ok(()) } else { Err(ready) }
    };
    bed.wait_for("the one that has followed says so too", SOON, told).await
}
