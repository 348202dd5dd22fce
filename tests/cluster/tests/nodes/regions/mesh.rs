//! The mesh on real WireGuard: enabling it against faults, a broken line, NAT, restarts, and disabling it.

use super::in_prepared_regions;
use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::{MeshStage, MeshView};
use pgstead_cluster_tests::{Line, ROUTER, Target, Wan};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::path::PathBuf;
use std::time::Duration;
use tokio_postgres::Client;

/// By then, the peers have noticed that a daemon sends no probes.
const LONGER_THAN_PROBES: Duration = Duration::from_millis(1200);

/// Removes the control sockets that a killed wireguard-go leaves behind.
struct Sockets(Vec<PathBuf>);

impl Sockets {
    async fn of(bed: &Bed) -> anyhow::Result<Self> {
        let nodes = bed.client()?.nodes().await?;
        Ok(Self(nodes.iter().map(|node| format!("/run/wireguard/pgstead{}.sock", node.id.short()).into()).collect()))
    }
}

impl Drop for Sockets {
    fn drop(&mut self) {
        self.0.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    }
}

/// `before` has keys of the file's top level, and `mesh` those of the section.
fn configure(bed: &Bed, node: usize, before: &str, mesh: &str) -> anyhow::Result<()> {
    let file = bed.node(node).config();
    Ok(std::fs::write(&file, format!("{before}\n{}\n[mesh]\n{mesh}\n", std::fs::read_to_string(&file)?))?)
}

/// Replaces the test's own table on a host.
fn firewall(wan: &Wan, host: usize, chains: &str) -> anyhow::Result<()> {
    let rules = format!("table ip test {{}}\ndelete table ip test\ntable ip test {{\n{chains}\n}}");
    wan.shell(host, &format!("nft -f - <<'END'\n{rules}\nEND")).map(drop)
}

fn drop_udp(which: &str) -> String {
    format!("chain arriving {{ type filter hook input priority 0; udp dport 7481 {which} drop; }}")
}

async fn mesh_until(bed: &Bed, what: &str, holds: impl Fn(&MeshView) -> bool) -> anyhow::Result<MeshView> {
    let client = bed.client()?;
    let seen = async || match client.mesh().await {
        Ok(view) if holds(&view) => Ok(view),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(what, SOON, seen).await
}

fn has_finding(view: &MeshView, code: &str) -> bool {
    view.findings.iter().any(|finding| finding.code == code)
}

fn relay<'a>(view: &'a MeshView, between: [&str; 2]) -> Option<&'a str> {
    view.tunnels.iter().find(|tunnel| tunnel.between == between)?.relay.as_deref()
}

/// A session at the gateway of `node`. Its temporary table ties it to one backend, so it cannot survive by moving.
async fn tied_session(bed: &Bed, node: usize) -> anyhow::Result<Client> {
    let (view, host) = (bed.connection("app").await?, &bed.node(node).host);
    let client = session(&Target::under_name(&view, host, host.parse()?, view.read_write.port)?).await?;
    client.batch_execute("create temporary table tie (); create table if not exists wide (text text)").await?;
    Ok(client)
}

/// Commits a row, moves packets of full size in both directions, and returns the backend's pid and the address that it sees.
async fn work(client: &Client) -> anyhow::Result<(i32, String)> {
    let sql = "insert into wide values ($1) returning pg_backend_pid(), host(inet_client_addr()), text, (select count(*) from tie)";
    let row = tokio::time::timeout(SOON, client.query_one(sql, &[&"x".repeat(20_000)])).await??;
    Ok((row.get(0), row.get(1)))
}

#[test]
fn a_session_outlives_the_change_over_a_broken_line_and_the_end_of_the_mesh() -> anyhow::Result<()> {
    in_prepared_regions("abc", async |mut bed, wan| {
        for node in 1..=3 {
            configure(&bed, node, "", &format!("endpoint = '{}:7481'", wan.address(node)))?;
        }
        bed.found_and_join().await?;
        let _sockets = Sockets::of(&bed).await?;
        bed.create_cluster(&ClusterSpec { members: 3, ..ClusterSpec::named("app") }).await?;
        bed.lead_from(1).await?;
        for (one, other, rtt_ms) in [('a', 'b', 10), ('a', 'c', 20), ('b', 'c', 30)] {
            wan.set_line(one, other, Line::of_ms(rtt_ms));
        }
        let (writers, far) = (bed.writers().await?, tied_session(&bed, 3).await?);
        let (backend, epoch) = (work(&far).await?, bed.client()?.cluster("app").await?.epoch);

        firewall(&wan, 2, &drop_udp("udp length > 1400"))?;
        firewall(&wan, 3, &drop_udp(""))?;
        wan.shell(1, "ip route add blackhole 10.77.200.0/24")?;
        bed.pgstead(&["mesh", "enable", "--mtu", "1420", "--no-wait"]).await?.output()?;
        let is_taken = |view: &MeshView| format!("{view:?}").contains("already (10.77.200.0/24)");
        mesh_until(&bed, "the route into the mesh's network is named", is_taken).await?;
        wan.shell(1, "ip route del blackhole 10.77.200.0/24")?;
        let both = |view: &MeshView| has_finding(view, "mesh_tunnel_down") && has_finding(view, "mesh_mtu_too_large");
        let view = mesh_until(&bed, "the closed port and the wrong MTU are named", both).await?;
        ensure!(view.stage == MeshStage::Proving && view.tunnels.iter().all(|one| !one.carries_traffic), "{view:?}");
        firewall(&wan, 3, "")?;
        let shown = bed.pgstead(&["mesh", "enable", "--mtu", "1280", "--timeout", "100s"]).await?.output()?;
        ensure!(shown.contains("The mesh is on") && shown.matches("in the mesh").count() == 3, "{shown}");
        let is_direct = |view: &MeshView| view.is_complete() && view.tunnels.iter().all(|one| one.relay.is_none());
        mesh_until(&bed, "all paths are direct", is_direct).await?;
        ensure!(work(&far).await? == backend);

        let cut_at = Tick::now();
        wan.cut('a', 'c');
        ensure!(work(&far).await? == backend);
        println!("with the mesh, a session wrote again {:?} after its line was cut", Tick::now().since(cut_at));
        mesh_until(&bed, "n2 relays", |view| view.is_complete() && relay(view, ["n1", "n3"]) == Some("n2")).await?;
        let lines = bed.pgstead(&["network"]).await?.output()?;
        ensure!(lines.contains("through n2"), "{lines}");
        wan.heal();
        mesh_until(&bed, "the healed line is used again", is_direct).await?;
        ensure!(work(&far).await? == backend);
        ensure!(bed.client()?.cluster("app").await?.epoch == epoch, "there was an election");

        // The port closes while the mesh is on. The traffic finds the way outside.
        firewall(&wan, 3, &drop_udp(""))?;
        ensure!(work(&far).await? == backend);
        let has_left = |view: &MeshView| view.tunnels.iter().filter(|one| one.carries_traffic).count() == 1;
        mesh_until(&bed, "both pairs of n3 have left the mesh", has_left).await?;
        firewall(&wan, 3, "")?;
        let is_sound = |view: &MeshView| view.is_complete() && view.nodes.iter().all(|node| node.trouble.is_none());
        mesh_until(&bed, "they are back", is_sound).await?;
        // The repairs meanwhile have added no rule twice.
        let rules = wan.shell(1, "ip rule | grep -c '^7482:.*goto 7489'; ip rule | sort | uniq -d")?;
        ensure!(rules.split_whitespace().eq(["2"]), "{}", wan.shell(1, "ip rule")?);

        bed.pgstead(&["mesh", "disable"]).await?.output()?;
        let is_clean = async || {
            let left = (1..=3).map(|node| wan.shell(node, "ip link; ip rule; ip route show table all"));
            let left = left.collect::<anyhow::Result<String>>().map_err(|error| error.to_string())?;
            if left.contains("pgstead") || left.contains("lookup 748") { Err(left) } else { Ok(()) }
        };
        bed.wait_for("devices, rules and routes are gone", SOON, is_clean).await?;
        ensure!(work(&far).await? == backend);
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

/// n2 is behind a 1:1 NAT with the public address 10.2.1.1. n3 and n4 leave through addresses that no node knows, and cannot be dialled.
const NAT: &str = r#"chain crossing { type filter hook prerouting priority -300
    iifname "region*" ip daddr { 10.2.0.2, 10.3.0.3, 10.4.0.4 } drop
    iifname "region2" ip saddr set 10.2.1.1
    iifname "region3" ip daddr != 10.3.0.254 ip saddr set 10.3.1.1
    iifname "region4" ip daddr != 10.4.0.254 ip saddr set 10.4.1.1
    ip daddr 10.2.1.1 ip daddr set 10.2.0.2
    ip daddr 10.3.1.1 ip daddr set 10.3.0.3
    ip daddr 10.4.1.1 ip daddr set 10.4.0.4
}
chain own { type route hook output priority -300; ip daddr 10.2.1.1 ip daddr set 10.2.0.2; }"#;

#[test]
fn nodes_behind_nat_join_and_come_back_from_a_power_failure_with_only_udp_open() -> anyhow::Result<()> {
    in_prepared_regions("abcd", async |mut bed, wan| {
        wan.shell(ROUTER, "ip route add 10.2.1.1 dev region2 src 10.2.0.254")?;
        firewall(&wan, ROUTER, NAT)?;
        configure(&bed, 1, "", "endpoint = '10.1.0.1:7481'")?;
        configure(&bed, 2, "listen = '10.2.0.2'", "endpoint = '10.2.1.1:7481'")?;
        configure(&bed, 3, "", "")?;
        configure(&bed, 4, "", "")?;
        bed.found().await?;
        bed.move_to(2, "10.2.1.1")?;
        bed.join(2).await?;
        bed.wait_reachable(2).await?;
        bed.pgstead(&["mesh", "enable", "--timeout", "100s"]).await?.output()?;
        bed.join(3).await?;
        bed.join(4).await?;
        let _sockets = Sockets::of(&bed).await?;
        let view =
            mesh_until(&bed, "all six tunnels work", |view| view.is_complete() && view.tunnels.len() == 6).await?;
        ensure!(relay(&view, ["n3", "n4"]).is_some(), "{view:?}");

        let no_tcp = "chain through { type filter hook forward priority 0; ip protocol tcp drop; }";
        firewall(&wan, ROUTER, &format!("{NAT}\n{no_tcp}"))?;
        bed.wait_reachable(4).await?;
        // One member, because copies through wireguard-go take long on a busy machine.
        let spec = ClusterSpec { members: 1, regions: ["c".to_string()].into(), ..ClusterSpec::named("app") };
        bed.create_cluster(&spec).await?;
        let (writers, far) = (bed.writers().await?, tied_session(&bed, 2).await?);
        let backend = work(&far).await?;
        ensure!(backend.1 == "10.2.1.1", "Postgres sees the gateway of n2 at {}", backend.1);

        let relayed = work(&tied_session(&bed, 4).await?).await?;
        ensure!(relayed.1 == "10.4.0.4", "Postgres sees the gateway of n4 at {}", relayed.1);

        // The device outlives the daemon.
        bed.kill_daemon(2)?;
        let killed_at = Tick::now();
        while Tick::now().since(killed_at) < LONGER_THAN_PROBES {
            ensure!(work(&far).await? == backend);
        }
        bed.start_daemon(2)?;
        mesh_until(&bed, "n2 answers again", |view| view.nodes.iter().all(|node| node.trouble.is_none())).await?;
        let refused = bed.pgstead(&["mesh", "disable"]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains("n1 cannot reach n2, n3, n4"), "{refused:?}");
        ensure!(work(&far).await? == backend);

        for node in 1..=4 {
            bed.freeze_node(node);
        }
        for node in 1..=4 {
            bed.kill_node(node)?;
            wan.shell(node, "while ip rule del pref 7484 2>/dev/null; do :; done; nft flush ruleset")?;
        }
        (1..=4).try_for_each(|node| bed.start_daemon(node))?;
        mesh_until(&bed, "the mesh is back", MeshView::is_complete).await.context("after the power failure")?;
        bed.nothing_is_lost(writers).await?;

        // The controller cannot be removed, and it may be either of these nodes.
        let removed = bed.pgstead(&["node", "remove", "n4"]).await?.succeeded();
        if !removed {
            bed.pgstead(&["node", "remove", "n2"]).await?.output()?;
        }
        let has_two_peers =
            async || match wan.shell(1, "wg show $(ip -oneline link | grep -o 'pgstead[0-9a-f]*') peers") {
                Ok(peers) if peers.lines().count() == 2 => Ok(()),
                other => Err(format!("{other:?}")),
            };
        bed.wait_for("n1 has dropped the removed node's key", SOON, has_two_peers).await
    })
}
