//! Nodes measure their lines, name the faulty ones, and keep their routes current without a line to the controller.

use super::in_prepared_regions;
use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_api::view::{LineStateView, LineView};
use pgstead_cluster_tests::{Line, Target, Wan};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;

fn set_lines(wan: &Wan, round_trips_ms: [u64; 3], line: Line) {
    for ((one, other), ms) in [('a', 'b'), ('a', 'c'), ('b', 'c')].into_iter().zip(round_trips_ms) {
        wan.set_line(one, other, Line { rtt: Line::of_ms(ms).rtt, ..line });
    }
}

/// Waits until the node `from` sees its line to `to` in this state.
async fn line_is(bed: &Bed, from: usize, to: usize, state: LineStateView) -> anyhow::Result<LineView> {
    let (client, ends) = (bed.client_of(from)?, (&bed.node(from).name, &bed.node(to).name));
    let is_so = async || {
        let lines = client.network().await.map_err(|error| error.to_string())?.lines;
        let line = lines.iter().find(|line| (&line.from, &line.to) == ends && line.state == state);
        line.cloned().ok_or_else(|| format!("{lines:?}"))
    };
    bed.wait_for(&format!("the line from node {from} to node {to} is {state:?}"), SOON, is_so).await
}

/// Waits until the node `asked` gives the controller's finding with this code, and returns its text.
async fn told(bed: &Bed, asked: usize, code: &str) -> anyhow::Result<String> {
    let client = bed.client_of(asked)?;
    let is_told = async || {
        let findings = client.nodes().await.map_err(|error| error.to_string())?.remove(0).findings;
        assert!(findings.iter().all(|finding| finding.code != "no_quorum"), "{findings:?}");
        let found = findings.iter().find(|finding| finding.code == code);
        found.map(|finding| finding.message.clone()).ok_or_else(|| format!("{findings:?}"))
    };
    bed.wait_for(&format!("node {asked} tells of {code}"), SOON, is_told).await
}

async fn get(bed: &Bed, node: usize, path: &str) -> anyhow::Result<String> {
    Ok(crate::https::send(bed, node, None, &format!("GET {path} HTTP/1.1"), b"").await?.text)
}

async fn answers_with(bed: &Bed, node: usize, path: &str, wanted: &str) -> anyhow::Result<()> {
    let has_it = async || match get(bed, node, path).await {
        Ok(text) if text.contains(wanted) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("{path} of node {node} has {wanted:?}"), SOON, has_it).await
}

/// Node 1 in b is the controller, node 2 in c loses its line to it, and both members are in a.
#[test]
fn a_node_without_a_line_to_the_controller_follows_the_leader_and_the_faults_are_named() -> anyhow::Result<()> {
    in_prepared_regions("bcaa", async |mut bed, wan| {
        set_lines(&wan, [10, 20, 40], Line::default());
        bed.found_and_join().await?;
        let [b, c, a, other_a] = [1, 2, 3, 4].map(|node| bed.node(node).name.clone());
        for name in [&b, &c] {
            bed.pgstead(&["node", "cordon", name]).await?.output()?;
        }
        bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
        let (view, host) = (bed.connection("app").await?, bed.node(2).host.clone());
        let in_c = Target::under_name(&view, &host, host.parse()?, view.read_write.port)?;
        let measured = line_is(&bed, 2, 1, LineStateView::Up).await?;
        ensure!(measured.round_trip_us >= Some(40_000), "{measured:?}");
        let next = if bed.leader_node("app").await? == 3 { 4 } else { 3 };

        let cut = Tick::now();
        wan.cut('b', 'c');
        line_is(&bed, 2, 1, LineStateView::Down).await?;
        println!("the line was down after {:?}", Tick::now().since(cut));
        let broken = told(&bed, 2, "line_broken").await?;
        ensure!(broken.contains(&format!("region b ({b}) and region c ({c})")), "{broken}");
        answers_with(&bed, 2, "/metrics", &format!("peer=\"{b}\",peer_region=\"b\"}} 1\n")).await?;
        answers_with(&bed, 2, "/readyz", "the other nodes have a quorum").await?;
        told(&bed, 2, "line_broken").await?;
        let shown = bed.pgstead(&["network"]).await?.output()?;
        ensure!(shown.contains("down") && shown.contains("[line_broken]"), "{shown}");
        println!("{shown}");

        // A change that is asked of c reaches the controller through a peer.
        bed.client_of(2)?.create_token(None).await?;
        let member = bed.member_on("app", next).await?.name;
        bed.pgstead(&["cluster", "switchover", "app", "--to", &member, "--accept-loss"]).await?.output()?;
        let switched = Tick::now();
        let writes = async || {
            let client = in_c.connect().await.map_err(|error| format!("{error:#}"))?;
            let row = client.query_one("select host(inet_server_addr()), txid_current()", &[]).await;
            Ok(row.map_err(|error| error.to_string())?.get::<_, String>(0))
        };
        let served_by = bed.wait_for("the gateway of c writes", SOON, writes).await?;
        println!("c wrote {:?} after the switchover", Tick::now().since(switched));
        ensure!(served_by == bed.node(next).host, "{served_by} served the session");

        let healed = Tick::now();
        wan.heal();
        line_is(&bed, 2, 1, LineStateView::Up).await?;
        println!("the line was up after {:?}", Tick::now().since(healed));
        answers_with(&bed, 2, "/readyz", "ready\n").await?;
        println!("c heard the controller after {:?}", Tick::now().since(healed));

        let (from, port) = (wan.address(4), bed.client()?.node(&a).await?.port);
        let chain = "nft add table ip test; nft add chain ip test input '{ type filter hook input priority 0; }'";
        wan.shell(3, &format!("{chain}; nft add rule ip test input ip saddr {from} tcp dport {port} drop"))?;
        for _ in 0..2 {
            wan.cut_one_way('c', 'b');
            line_is(&bed, 2, 1, LineStateView::Down).await?;
            wan.heal();
            line_is(&bed, 2, 1, LineStateView::Up).await?;
        }
        let (flapping, one_way) = (told(&bed, 1, "line_flapping").await?, told(&bed, 1, "line_one_way").await?);
        ensure!(flapping.contains(&format!("region b ({b}) and region c ({c})")), "{flapping}");
        ensure!(one_way.contains(&format!("{other_a} cannot open connections to {a}")), "{one_way}");
        bed.finding("app", "line_one_way").await?;

        bed.kill_daemon(4)?;
        let refused = line_is(&bed, 1, 4, LineStateView::Unknown).await?;
        ensure!(refused.outages == 0, "a dead daemon is no outage of the line: {refused:?}");
        Ok(())
    })
}

#[test]
fn the_controller_moves_near_a_majority_and_a_thin_line_is_named() -> anyhow::Result<()> {
    in_prepared_regions("abc", async |mut bed, wan| {
        set_lines(&wan, [50, 5, 55], Line::default());
        bed.found_and_join().await?;
        bed.create_cluster(&ClusterSpec { survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
        bed.lead_from(1).await?;
        // The lowest id among the voters that lead nothing is node 2's.
        let (client, near) = (bed.client()?, &bed.node(3).name);
        let is_near = async || {
            let nodes = client.nodes().await.map_err(|error| error.to_string())?;
            let controller = nodes.into_iter().find(|node| node.controller).map(|node| node.name);
            if controller.as_ref() == Some(near) { Ok(()) } else { Err(format!("{controller:?} is the controller")) }
        };
        bed.wait_for("the controller is in c", SOON, is_near).await?;

        wan.set_line('a', 'b', Line { bits_per_second: Some(8_000_000), ..Line::of_ms(50) });
        let load = "select pg_logical_emit_message(true, 'load', repeat('x', 1000000)) from generate_series(1, 20)";
        session(&bed.read_write("app").await?).await?.batch_execute(load).await?;
        let thin = bed.finding("app", "line_too_thin").await?;
        println!("{thin}");
        ensure!(
            thin.contains(&format!("region a ({}) to region b ({})", bed.node(1).name, bed.node(2).name)),
            "{thin}"
        );
        ensure!(line_is(&bed, 1, 2, LineStateView::Up).await?.outages == 0, "a full line is not down");
        Ok(())
    })
}

mod long {
    use super::*;

    #[test]
    #[ignore = "watches lossy lines for a minute and a half"]
    fn five_percent_loss_is_measured_and_no_line_goes_down() -> anyhow::Result<()> {
        in_prepared_regions("abc", async |mut bed, wan| {
            set_lines(&wan, [30, 80, 150], Line::default());
            bed.found_and_join().await?;
            set_lines(&wan, [30, 80, 150], Line { loss_percent: 5, ..Line::default() });
            let (client, begun) = (bed.client()?, Tick::now());
            let is_over = async || {
                let view = client.network().await.map_err(|error| error.to_string())?;
                assert!(view.lines.iter().all(|line| line.outages == 0), "{view:?}");
                assert!(view.findings.iter().all(|finding| finding.code == "line_lossy"), "{view:?}");
                if Tick::now().since(begun).as_secs() >= 90 { Ok(view) } else { Err("it goes on".to_string()) }
            };
            let view = bed.wait_for("the lines have been watched", SOON, is_over).await?;
            println!("{:?}", view.regions);
            ensure!(view.regions.iter().all(|line| line.loss_percent > Some(0)), "{view:?}");
            ensure!(!view.findings.is_empty(), "no finding names the loss: {view:?}");
            Ok(())
        })
    }
}
