//! Edges: hosts with only a gateway, which learn their routes from any node and hold no secret.

use super::in_prepared_regions;
use crate::https::{self, ClientCertificate};
use crate::support::{Bed, LOAD, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::Profile;
use pgstead_api::view::EdgeView;
use pgstead_cluster_tests::{Wan, Writers};
use pgstead_drills::load::Target;
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The only internal routes that an edge may call.
const OPEN_TO_EDGES: [&str; 2] = ["/internal/directory", "/internal/ping"];

fn spec_with_consent(members: u8) -> ClusterSpec {
    let mut spec = ClusterSpec { members, ..ClusterSpec::named("app") };
    spec.gateway.edges = true;
    spec
}

fn edit_config(bed: &Bed, number: usize, edit: impl FnOnce(String) -> String) -> anyhow::Result<()> {
    let path = bed.node(number).config();
    Ok(fs::write(&path, edit(fs::read_to_string(&path)?))?)
}

/// Takes away everything that only Postgres needs.
pub(super) fn configure_as_edge(bed: &Bed, number: usize) -> anyhow::Result<()> {
    edit_config(bed, number, |text| text.replace("run_as = \"postgres\"\n", ""))?;
    bed.node(number).use_postgres(Path::new("/nonexistent"))
}

async fn edge_token(bed: &Bed) -> anyhow::Result<String> {
    Ok(bed.pgstead(&["token", "create", "--edge"]).await?.output()?.trim().to_string())
}

async fn wait_for_edge(bed: &Bed, number: usize, codes: &[&str]) -> anyhow::Result<EdgeView> {
    let client = bed.client()?;
    let is_so = async || {
        let edge = client.edge(&bed.node(number).name).await.map_err(|error| error.to_string())?;
        let is_fed = edge.reachable && edge.revision > Some(0);
        if is_fed && edge.findings.iter().map(|one| one.code.as_str()).eq(codes.iter().copied()) {
            Ok(edge)
        } else {
            Err(format!("{edge:?}"))
        }
    };
    bed.wait_for(&format!("the edge is heard with the findings {codes:?}"), SOON, is_so).await
}

/// The read-write and the read-only port at a host. The client verifies that the certificate names that host.
async fn targets_at(bed: &Bed, host: &str) -> anyhow::Result<[Target; 2]> {
    let view = bed.connection("app").await?;
    let at = |port| anyhow::Ok(Target::under_name(&view, host, host.parse()?, port)?);
    Ok([at(view.read_write.port)?, at(view.read_only.port)?])
}

fn read_json(bed: &Bed, number: usize, path: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(bed.node(number).data_dir().join(path))?)?)
}

async fn wait_for_directory(
    bed: &Bed,
    number: usize,
    what: &str,
    is_it: impl Fn(&Value) -> bool,
) -> anyhow::Result<()> {
    let is_saved = async || {
        let saved = read_json(bed, number, "directory.json").map_err(|error| error.to_string())?;
        if is_it(&saved["directory"]) { Ok(()) } else { Err(saved.to_string()) }
    };
    bed.wait_for(&format!("the edge has saved {what}"), SOON, is_saved).await
}

async fn wait_for_answer(bed: &Bed, wan: &Wan, edge: usize, path: &str, text: &str) -> anyhow::Result<()> {
    let url = format!("{}{path}", Profile::load(&bed.profile())?.servers[edge - 1]);
    // The edge signs its own certificate.
    let curl = ["curl", "--silent", "--insecure", "--noproxy", "*", url.as_str()];
    let says = async || match wan.run(edge, &curl).await {
        Ok(said) if said.stdout.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("the edge's {path} says {text:?}"), SOON, says).await
}

/// The contents of all files below a directory.
pub(super) fn text_below(directory: &Path) -> String {
    let of = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => text_below(&entry.path()),
        Ok(kind) if kind.is_file() => String::from_utf8_lossy(&fs::read(entry.path()).unwrap_or_default()).into_owned(),
        _ => String::new(),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(of).collect()
}

/// The first line of each private key in PEM, also inside JSON.
fn private_keys(text: &str) -> BTreeSet<String> {
    let first_line = |rest: &str| rest.trim_start_matches("\\n").trim_start().chars().take(64).collect();
    text.split("BEGIN PRIVATE KEY-----").skip(1).map(first_line).collect()
}

async fn check_disk_has_no_secret(bed: &Bed, edge: usize) -> anyhow::Result<()> {
    let on_edge = text_below(&bed.node(edge).folder);
    let below = |name| text_below(&bed.node(1).data_dir().join(name));
    let on_node = ["secrets", "record", "gateway"].map(below).concat();
    let password = bed.connection("app").await?.password;
    ensure!(on_node.contains(&password) && !on_edge.contains(&password) && !on_edge.contains("SCRAM-SHA-256$"));
    let (own, of_node) = (private_keys(&on_edge), private_keys(&on_node));
    ensure!(of_node.len() >= 4 && own.is_disjoint(&of_node));
    ensure!(own.len() == 2, "expected the edge's key and its gateway's signer, and found {} keys", own.len());

    let (trusted, saved) = (below("run"), read_json(bed, edge, "directory.json")?);
    for host in saved["directory"]["nodes"].as_object().context("the directory has nodes")?.values() {
        let root = host["root_pem"].as_str().context("every host has a root")?;
        ensure!(
            trusted.contains(root.trim()) != (host["is_edge"] == true),
            "members must trust nodes, and no edge: {host}"
        );
    }
    Ok(())
}

fn certificate_of(bed: &Bed, edge: usize) -> anyhow::Result<ClientCertificate> {
    let identity = read_json(bed, edge, "secrets/edge.json")?;
    let text =
        |key: &str| identity[key].as_str().map(str::to_string).context("the identity has a certificate and a key");
    Ok(ClientCertificate { cert_pem: text("cert_pem")?, key_pem: text("key_pem")? })
}

/// Checks that all routes but `expected` refuse the certificate for the reason `why`. Takes the routes from the daemon's source, so
/// that a new route is checked too.
pub(super) async fn check_key_opens_only(
    bed: &Bed,
    certificate: &ClientCertificate,
    expected: &[&str],
    why: &str,
) -> anyhow::Result<()> {
    let source = text_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../manager/daemon/src"));
    let filled = |path: &str| {
        let fill = |part| if str::starts_with(part, '{') { "00000000-0000-0000-0000-000000000001" } else { part };
        format!("/internal/{}", path.split('/').map(fill).collect::<Vec<_>>().join("/"))
    };
    let paths: BTreeSet<String> =
        source.split("\"/internal/").skip(1).filter_map(|rest| rest.split(['"', '?']).next()).map(filled).collect();
    ensure!(paths.len() >= 20, "{paths:?}");
    let mut open = Vec::new();
    for path in &paths {
        let head = format!("POST {path} HTTP/1.1\r\nContent-Type: application/json");
        let answer = https::send(bed, 1, Some(certificate), &head, b"{}").await?;
        if answer.status != 403 || !answer.text.contains(why) {
            open.push(path.as_str());
        }
    }
    ensure!(open == expected, "{open:?}");
    let answer = https::send(bed, 1, Some(certificate), "GET /v1/clusters HTTP/1.1", b"").await?;
    ensure!(answer.status == 401, "{answer:?}");
    Ok(())
}

#[test]
fn an_edge_serves_across_a_failover_without_the_controller_and_holds_no_secret() -> anyhow::Result<()> {
    const EDGE: usize = 4;
    in_prepared_regions("abcx", async |mut bed, wan| {
        bed.found().await?;
        bed.join(2).await?;
        bed.join(3).await?;
        bed.wait_reachable(3).await?;
        bed.create_cluster(&spec_with_consent(3)).await?;
        configure_as_edge(&bed, EDGE)?;
        bed.join_with(EDGE, &edge_token(&bed).await?).await?;
        bed.start_daemon(EDGE)?;
        ensure!(wait_for_edge(&bed, EDGE, &[]).await?.clusters == ["app"]);
        let client = bed.client()?;
        let nodes = client.nodes().await?;
        ensure!(nodes.len() == 3, "an edge is no node");

        let [read_write, read_only] = targets_at(&bed, &bed.node(EDGE).host).await?;
        let reader = session(&read_only).await?;
        ensure!(reader.query_one("SELECT pg_is_in_recovery()", &[]).await?.get::<_, bool>(0));
        session(&read_write).await?;
        let writers = Writers::start(&read_write, LOAD).await?;
        writers.all_write_again(Tick::now(), SOON).await?;

        let controller = client.nodes().await?.into_iter().find(|node| node.controller).context("a controller")?;
        wan.cut('x', controller.region.parse()?);
        bed.crash_leader("app").await?;
        let view = client.cluster("app").await?;
        let (id, epoch) = (view.id.to_string(), view.epoch.0);
        let has_new_leader = |directory: &Value| {
            let cluster = &directory["clusters"][&id];
            cluster["epoch"].as_u64() >= Some(epoch) && cluster["leader"].is_string()
        };
        wait_for_directory(&bed, EDGE, "the new leader", has_new_leader).await?;
        bed.nothing_is_lost(writers).await?;
        wan.heal();

        check_disk_has_no_secret(&bed, EDGE).await?;
        let certificate = certificate_of(&bed, EDGE)?;
        check_key_opens_only(&bed, &certificate, &OPEN_TO_EDGES, "it is an edge").await?;

        // An intruder would not let the edge obey its removal, so its daemon is dead. The nodes must shut it out.
        let open = session(&read_write).await?;
        bed.kill_daemon(EDGE)?;
        bed.pgstead(&["node", "remove", "n4"]).await?.output()?;
        let is_shut_out = async || match (open.is_closed(), read_write.connect().await.is_err()) {
            (true, true) => Ok(()),
            seen => Err(format!("ended, refused: {seen:?}")),
        };
        bed.wait_for("the nodes end and refuse the edge's sessions", SOON, is_shut_out).await?;
        let answer = https::send(&bed, 1, Some(&certificate), "GET /internal/directory HTTP/1.1", b"").await?;
        ensure!(answer.status == 403 && answer.text.contains("removed"), "{answer:?}");

        bed.start_daemon(EDGE)?;
        let has_ended = async || {
            Some(bed.processes(EDGE)).filter(|all| !all.is_empty()).map_or(Ok(()), |all| Err(format!("{all:?}")))
        };
        bed.wait_for("the removed edge's daemon and gateway end", SOON, has_ended).await?;
        ensure!(fs::read_to_string(bed.node(EDGE).log())?.contains("was removed from the deployment"));
        Ok(())
    })
}

#[test]
fn a_login_on_each_port_of_an_edge_wakes_a_sleeping_cluster() -> anyhow::Result<()> {
    const EDGE: usize = 2;
    in_prepared_regions("ax", async |mut bed, _| {
        bed.found().await?;
        let mut spec = spec_with_consent(1);
        (spec.gateway.shared_port, spec.tls.names) = (true, vec!["app.example".to_string()]);
        bed.create_cluster(&spec).await?;
        bed.run_command("shared-port enable --port 5439").await?;
        configure_as_edge(&bed, EDGE)?;
        bed.join_with(EDGE, &edge_token(&bed).await?).await?;
        bed.start_daemon(EDGE)?;
        wait_for_edge(&bed, EDGE, &[]).await?;
        let (client, host) = (bed.client()?, &bed.node(EDGE).host);
        let shared = Target::under_name(&bed.connection("app").await?, "app.example", host.parse()?, 5439)?;
        for target in targets_at(&bed, host).await?.into_iter().chain([shared]) {
            drop(session(&target).await?);
            let sleeps = async || client.sleep_cluster("app").await.map_err(|error| error.to_string());
            let id = bed.wait_for("the cluster is asleep", SOON, sleeps).await?.id.to_string();
            wait_for_directory(&bed, EDGE, "the sleep", |directory| directory["clusters"][&id]["sleeps"] == true)
                .await?;
            target.connect().await?.batch_execute("SELECT 1").await?;
        }
        Ok(())
    })
}

#[test]
fn an_edge_learns_new_nodes_starts_alone_and_moves_with_a_new_token() -> anyhow::Result<()> {
    const EDGE: usize = 3;
    in_prepared_regions("abx", async |mut bed, wan| {
        bed.found().await?;
        bed.create_cluster(&spec_with_consent(1)).await?;
        configure_as_edge(&bed, EDGE)?;
        let token = edge_token(&bed).await?;
        bed.join_with(EDGE, &token).await?;
        let refused = bed.join_with(2, &token).await.err().context("a token admits one host")?;
        ensure!(format!("{refused:#}").contains("used already"), "{refused:#}");
        bed.start_daemon(EDGE)?;
        let id = wait_for_edge(&bed, EDGE, &[]).await?.id;

        bed.join(2).await?;
        let lists_three = |directory: &Value| directory["nodes"].as_object().is_some_and(|all| all.len() == 3);
        wait_for_directory(&bed, EDGE, "the new node", lists_three).await?;

        // The edge starts from its disk, and then finds the only node that it can reach. That node has joined after it.
        let [read_write, _] = targets_at(&bed, &bed.node(EDGE).host).await?;
        bed.kill_node(EDGE)?;
        wan.cut('x', 'a');
        wan.cut('x', 'b');
        fs::remove_dir_all(bed.node(EDGE).data_dir().join("gateway"))?;
        bed.start_daemon(EDGE)?;
        let address = (bed.node(EDGE).host.clone(), bed.connection("app").await?.read_write.port);
        let listens =
            async || tokio::net::TcpStream::connect(&address).await.map(drop).map_err(|error| error.to_string());
        bed.wait_for("the edge listens without any node", SOON, listens).await?;
        wait_for_answer(&bed, &wan, EDGE, "/readyz", "reaches no node").await?;
        wan.heal();
        wan.cut('x', 'a');
        wait_for_answer(&bed, &wan, EDGE, "/readyz", "ready\n").await?;
        wait_for_answer(&bed, &wan, EDGE, "/metrics", "pgstead_edge_ready{").await?;
        let open = session(&read_write).await?;
        wan.heal();

        // Other settings make the daemon replace its gateway, as a new binary does.
        bed.kill_daemon(EDGE)?;
        edit_config(&bed, EDGE, |text| format!("{text}\n[gateway]\nhold_ms = 14000\n"))?;
        bed.start_daemon(EDGE)?;
        wait_for_edge(&bed, EDGE, &["gateway_retiring"]).await?;
        open.execute("CREATE TABLE kept ()", &[]).await?;
        drop(open);

        let moved = "10.3.0.33";
        wan.shell(EDGE, &format!("ip address add {moved}/24 dev eth0"))?;
        bed.kill_daemon(EDGE)?;
        bed.move_to(EDGE, moved)?;
        bed.start_daemon(EDGE)?;
        let edge = wait_for_edge(&bed, EDGE, &["edge_moved"]).await?;
        ensure!(edge.host != moved, "an edge cannot change the record without a token");
        let token = edge_token(&bed).await?;
        let refused = bed.join_with(EDGE, &token).await.err().context("the daemon runs")?;
        ensure!(format!("{refused:#}").contains("stop it first"), "{refused:#}");
        bed.kill_daemon(EDGE)?;
        bed.join_with(EDGE, &token).await?;
        // The gateway listens there already, and the certificates name the address once the command has returned.
        let [read_write, _] = targets_at(&bed, moved).await?;
        read_write.connect().await?.execute("DROP TABLE kept", &[]).await?;
        bed.start_daemon(EDGE)?;
        let edge = wait_for_edge(&bed, EDGE, &[]).await?;
        ensure!((edge.id, edge.host.as_str()) == (id, moved));
        Ok(())
    })
}
