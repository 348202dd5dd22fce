//! Ports and gateways in a fleet: simultaneous creates, clusters on the shared port alone, and workers that relay clients.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Place, Setup};
use pgstead_drills::load::Target;
use pgstead_types::routes::Routes;
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

fn single(name: &str) -> ClusterSpec {
    ClusterSpec { members: 1, ..ClusterSpec::named(name) }
}

fn shared_only(name: &str) -> ClusterSpec {
    let mut spec = single(name);
    (spec.gateway.shared_port, spec.gateway.own_ports) = (true, false);
    spec
}

async fn open_shared_port(bed: &Bed, spare: &Place) -> anyhow::Result<()> {
    bed.pgstead(&["shared-port", "enable", "--port", &spare.node_port.to_string()]).await?.output()?;
    bed.pgstead(&["dns", "enable", "--domain", "pg.test"]).await?.output().map(drop)
}

/// The cluster's printed name and port, resolved to one node.
async fn by_name(bed: &Bed, cluster: &str, node: usize) -> anyhow::Result<Target> {
    let view = bed.connection(cluster).await?;
    ensure!(view.read_write.hosts == [format!("{cluster}.pg.test")], "{:?}", view.read_write.hosts);
    Ok(Target::under_name(&view, &view.read_write.hosts[0], bed.node(node).host.parse()?, view.read_write.port)?)
}

async fn saved_routes(bed: &Bed, node: usize, what: &str, is_it: impl Fn(&Routes) -> bool) -> anyhow::Result<Routes> {
    let is_saved = async || {
        let bytes =
            std::fs::read(bed.node(node).data_dir().join("gateway/routes.json")).map_err(|error| error.to_string())?;
        let routes: Routes = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
        let seen = format!("{} clusters, {:?}", routes.clusters.len(), routes.network.directory.keepers);
        if is_it(&routes) { Ok(routes) } else { Err(seen) }
    };
    bed.wait_for(&format!("the gateway of node {node} {what}"), LATER, is_saved).await
}

async fn logs_in_and_cancels(target: &Target) -> anyhow::Result<()> {
    let client = session(&target.clone().with_channel_binding()).await?;
    let cancels = async {
        loop {
            target.cancel(&client).await?;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        failed = cancels => failed,
        ended = client.simple_query("SELECT pg_sleep(60)") => {
            let error = ended.err().context("no cancel arrived")?;
            ensure!(error.code() == Some(&SqlState::QUERY_CANCELED), "{error:?}");
            Ok(())
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simultaneous_creates_get_ports_of_an_added_range_and_a_cluster_may_have_none_of_its_own() -> anyhow::Result<()>
{
    let (mut bed, spare) = (Bed::prepared(Setup { nodes: 1, ..Setup::default() }).await?, Place::fresh(1)?);
    let (first, last) = spare.cluster_ports;
    let (config, three_ports) = (
        std::fs::read_to_string(bed.node(1).config())?,
        format!("ports = {{ first = {first}, last = {} }}", first + 2),
    );
    let ports = config.lines().find(|line| line.starts_with("ports = ")).context("the testbed sets ports")?;
    std::fs::write(bed.node(1).config(), config.replace(ports, &three_ports))?;
    bed.found_and_join().await?;
    open_shared_port(&bed, &spare).await?;
    let branch = bed.create_cluster(&shared_only("branch")).await?;
    ensure!((branch.ports.read_write, branch.ports.postgres) == (0, first));
    logs_in_and_cancels(&by_name(&bed, "branch", 1).await?).await?;

    let (client, specs) = (bed.client()?, ["one", "two"].map(single));
    let refused = client.create_cluster(&specs[0]).await.err().context("two ports are too few")?;
    ensure!(refused.to_string().contains("pgstead ports add"), "{refused}");
    bed.pgstead(&["ports", "add", &format!("{}-{last}", first + 10)]).await?.output()?;
    tokio::try_join!(client.create_cluster(&specs[0]), client.create_cluster(&specs[1]))?;
    let mut ports = BTreeSet::new();
    for spec in &specs {
        ports.insert(bed.wait_healthy(&spec.name, LATER).await?.ports.read_write);
        session(&bed.read_write(&spec.name).await?).await?;
    }
    ensure!(ports == [first + 10, first + 13].into(), "{ports:?}");

    bed.pgstead(&["cluster", "fork", "branch", "twig"]).await?.output()?;
    session(&by_name(&bed, "twig", 1).await?).await?;
    ensure!(bed.pgstead(&["shared-port", "disable"]).await?.output().is_err());
    ensure!(bed.pgstead(&["cluster", "update", "branch", "--gateway", "own_ports=true"]).await?.output().is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_strings_work_through_workers_and_a_join_changes_no_certificate() -> anyhow::Result<()> {
    let (mut bed, spare) = (Bed::found(Setup { nodes: 6, ..Setup::default() }, 5).await?, Place::fresh(6)?);
    bed.wait_reachable(5).await?;
    bed.create_cluster(&single("app")).await?;
    let (old, home) = (bed.connection("app").await?, bed.leader_node("app").await?);
    bed.pgstead(&["node", "keepers", "--max", "3"]).await?.output()?;
    let grown =
        saved_routes(&bed, home, "knows the keepers", |routes| routes.network.directory.keepers.present.len() == 3)
            .await?;
    let directory = &grown.network.directory;
    let is_keeper =
        |node: usize| directory.keepers.present.iter().any(|id| directory.nodes[id].name == bed.node(node).name);
    let worker = (1..=5).find(|node| *node != home && !is_keeper(*node)).context("two nodes are workers")?;
    let trusted = 3 + i32::from(!is_keeper(home));
    saved_routes(&bed, worker, "has dropped the cluster's keys", |routes| routes.clusters.is_empty()).await?;
    let host = bed.node(worker).host.clone();
    let relayed = Target::under_name(&old, &host, host.parse()?, old.read_write.port)?;
    logs_in_and_cancels(&relayed).await?;

    let postgres = bed.superuser("app", "postgres").await?;
    let has_roots = async || {
        let count = "SELECT regexp_count(pg_read_file(current_setting('ssl_ca_file')), 'BEGIN CERT')";
        let roots: i32 = postgres.query_one(count, &[]).await.map_err(|error| error.to_string())?.get(0);
        if roots == trusted { Ok(()) } else { Err(format!("{roots} roots")) }
    };
    bed.wait_for("Postgres trusts only the keepers and its own node", SOON, &has_roots).await?;
    bed.join(6).await?;
    bed.wait_reachable(6).await?;
    let joined =
        saved_routes(&bed, home, "knows the new node", |routes| routes.network.directory.nodes.len() == 6).await?;
    ensure!(joined.clusters == grown.clusters);
    has_roots().await.map_err(anyhow::Error::msg)?;
    saved_routes(&bed, 6, "has routes", |_| true).await?;
    ensure!(std::net::TcpStream::connect((bed.node(6).host.as_str(), old.read_write.port)).is_err());

    open_shared_port(&bed, &spare).await?;
    bed.create_cluster(&shared_only("branch")).await?;
    for node in [worker, 6] {
        logs_in_and_cancels(&by_name(&bed, "branch", node).await?).await?;
    }

    // The rule admits the worker's address, and not the client's.
    let spec = serde_json::json!({ "clients": { "allow": [{ "from": [host] }] } });
    bed.pgstead_with(&["cluster", "update", "app", "--file", "-"], &spec.to_string()).await?.output()?;
    let is_refused = async || match relayed.connect().await.map_err(|error| format!("{error:?}")) {
        Err(why) if why.contains("28000") => Ok(()),
        other => Err(format!("{:?}", other.err())),
    };
    bed.wait_for("the rules judge the relayed client's own address", SOON, is_refused).await
}
