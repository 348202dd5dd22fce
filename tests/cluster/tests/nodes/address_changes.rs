//! Tests hosts whose IP address changes, one at a time and two at once.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Setup, Target};
use pgstead_types::spec::ClusterSpec;

/// Returns the loopback address that a node gets in these tests. No other process listens there.
pub fn new_address(number: usize) -> String {
    format!("127.0.{}.1", 40 + number)
}

/// Waits until the record has the node's new address and the node is reachable and votes. Then calls its API at that address.
async fn wait_known_at_new_address(bed: &Bed, number: usize) -> anyhow::Result<()> {
    let (name, host) = (bed.node(number).name.clone(), bed.node(number).host.clone());
    let client = bed.client()?;
    let settled = async || {
        let node = client.node(&name).await.map_err(|error| error.to_string())?;
        let reachable = node.observed.as_ref().is_some_and(|seen| seen.reachable);
        if node.host == host && reachable && node.votes { Ok(()) } else { Err(format!("{node:?}")) }
    };
    bed.wait_for(&format!("{name} is known at {host}"), SOON, settled).await?;
    // An ordinary HTTPS client must accept the node's certificate for the new address.
    bed.client_of(number)?.nodes().await.with_context(|| format!("{name} at {host}"))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_change_their_addresses_one_by_one_and_clients_keep_writing() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    for number in 1..=3 {
        let writers = bed.writers().await?;
        let old = bed.node(number).host.clone();
        bed.kill_daemon(number)?;
        bed.move_to(number, &new_address(number))?;
        bed.start_daemon(number)?;
        wait_known_at_new_address(&bed, number).await?;
        bed.wait_healthy("app", LATER).await?;
        let named = async || {
            let connection = bed.connection("app").await.map_err(|error| error.to_string())?;
            let hosts = &connection.read_write.hosts;
            if hosts.contains(&new_address(number)) { Ok(connection) } else { Err(format!("{hosts:?}")) }
        };
        let strings = serde_json::to_string(&bed.wait_for("the strings name the new address", SOON, named).await?)?;
        ensure!(!strings.contains(&old), "{old} is still named: {strings}");
        // Connect only through this node's gateway, and verify that its certificate names the new address.
        let through_gateway = async || {
            let connection = bed.connection("app").await.map_err(|error| error.to_string())?;
            let host = &bed.node(number).host;
            let at = host.parse().map_err(|error| format!("{error}"))?;
            let target = Target::under_name(&connection, host, at, connection.read_write.port);
            let client = target.map_err(|error| error.to_string())?.connect().await;
            client.map(drop).map_err(|error| error.to_string())
        };
        bed.wait_for(&format!("the gateway answers at {}", new_address(number)), SOON, through_gateway).await?;
        bed.nothing_is_lost(writers).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_hosts_restart_with_new_addresses_and_find_the_third() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    // With two of three nodes down there is no quorum, so no node can learn the new addresses from the record.
    for number in [2, 3] {
        bed.kill_node(number)?;
        bed.move_to(number, &new_address(number))?;
    }
    for number in [2, 3] {
        bed.start_daemon(number)?;
    }
    for number in [2, 3] {
        wait_known_at_new_address(&bed, number).await?;
    }
    bed.wait_healthy("app", LATER).await?;
    Ok(())
}

/// The node advertises a `host` address on which no process listens, as behind a NAT without hairpinning.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_listens_on_another_address_than_the_one_that_others_dial() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 1, ..Setup::default() }).await?;
    let (path, private, public) = (bed.node(1).config(), bed.node(1).host.clone(), new_address(9));
    let written = std::fs::read_to_string(&path)?;
    let with_host = |lines: &str| std::fs::write(&path, written.replace(&format!("host = \"{private}\""), lines));
    with_host("host = '192.0.2.7'")?;
    let refused = format!("{:#}", bed.found().await.err().context("it was founded on another host's address")?);
    ensure!(refused.contains("cannot listen on 192.0.2.7") && refused.contains("add `listen`"), "{refused}");
    with_host(&format!("host = '{public}'\nlisten = '{private}'"))?;
    bed.found().await?;
    bed.wait_reachable(1).await?;
    let created = bed.pgstead(&["cluster", "create", "app", "--members", "1"]).await?;
    created.output()?;
    let connection = bed.connection("app").await?;
    ensure!(connection.read_write.hosts == [public.clone()], "{:?}", connection.read_write.hosts);
    for port in [connection.read_write.port, connection.direct.port] {
        let target = Target::under_name(&connection, &public, private.parse()?, port)?;
        target.in_a_session(async |client| client.batch_execute("create table if not exists t ()").await).await?;
    }
    Ok(())
}
