//! Tests `pgstead node remove --compromised` on a running host that holds a leader and is the controller.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::{Client, Profile};
use pgstead_api::view::{CaPhase, ExposureView, NodeServiceView};
use pgstead_cluster_tests::{Setup, check, run};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::net::SocketAddr;
use std::path::Path;
use tokio::net::TcpSocket;

/// Makes node 1 lead `app` and stay the controller. The controller moves to any voter that leads no cluster, so the others lead one each.
async fn lead_and_control_from_the_first_node(bed: &Bed) -> anyhow::Result<()> {
    let client = bed.client()?;
    for only in ["n2", "n3", "all"] {
        for node in ["n1", "n2", "n3"] {
            let service = if only == node || only == "all" { NodeServiceView::Open } else { NodeServiceView::Cordoned };
            client.set_node_service(node, service).await?;
        }
        if only != "all" {
            client.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named(&format!("on-{only}")) }).await?;
        }
    }
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    bed.lead_from(1).await?;
    ensure!(client.node("n1").await?.controller, "the controller has moved");
    Ok(())
}

/// Whether any file of the node contains the text.
async fn is_on_disk(bed: &Bed, number: usize, text: &str) -> anyhow::Result<bool> {
    let (pattern, folder) = (bed.folder().join("pattern"), &bed.node(number).folder);
    std::fs::write(&pattern, text)?;
    let (pattern, folder) = (pattern.display().to_string(), folder.display().to_string());
    Ok(run(Path::new("grep"), &["-rqsaF", "-D", "skip", "-f", &pattern, &folder], &[]).await?.succeeded())
}

async fn as_superuser(bed: &Bed, query: &str) -> anyhow::Result<String> {
    Ok(bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", query]).await?.output()?.trim().to_string())
}

/// The owner's password and verifier, and one line of the newest CA certificate of the deployment and of `app`. A CA's key is in the same
/// Raft entry as its certificate, and the API never shows it.
async fn secrets(bed: &Bed, client: &Client) -> anyhow::Result<Vec<String>> {
    // In WAL, a page header may split the verifier. After a checkpoint, the leader has it whole in a data file.
    as_superuser(bed, "CHECKPOINT").await?;
    let verifier = as_superuser(bed, "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'").await?;
    let mut all = vec![client.connection("app").await?.password, verifier];
    for cluster in [None, Some("app")] {
        // The last full line of the Base64 is part of the signature, so no other certificate has it.
        let bundle = client.ca(cluster).await?.ca_pem;
        all.push(bundle.lines().rev().nth(2).context("a certificate")?.to_string());
    }
    Ok(all)
}

/// The gateway's error for a client at this address. The client sends no password.
async fn refusal(from: &str, host: &str, port: u16) -> anyhow::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from.parse()?, 0))?;
    let stream = socket.connect(SocketAddr::new(host.parse()?, port)).await?;
    let refused = tokio_postgres::Config::new().user("app").connect_raw(stream, tokio_postgres::NoTls).await.err();
    Ok(format!("{:?}", refused.context("it was let in")?))
}

fn entries(view: &ExposureView) -> Vec<&str> {
    view.entries.iter().map(|entry| entry.id.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locking_out_the_running_host_of_leader_and_controller_loses_no_row_and_leaks_no_secret() -> anyhow::Result<()>
{
    let mut bed = Bed::found(Setup { nodes: 4, ..Setup::default() }.with_short_waits(), 3).await?;
    lead_and_control_from_the_first_node(&bed).await?;
    let (client, address) = (bed.client_of_any(&[2, 3])?, bed.node(1).host.clone());
    let remove = ["node", "remove", "n1", "--compromised"];
    let old = secrets(&bed, &client).await?;
    let writers = bed.writers().await?;

    // The profile lists node 1 first, and that node refuses a request about itself. So a success shows that the command has avoided it.
    let forecast = bed.pgstead(&[&remove[..], &["--dry-run"]].concat()).await?.output()?;
    ensure!(forecast.contains("app continues: another member is elected") && forecast.contains(&address), "{forecast}");
    let unconfirmed = bed.pgstead(&remove).await?;
    ensure!(!unconfirmed.succeeded() && unconfirmed.stderr.contains("--yes"), "{unconfirmed:?}");
    ensure!(client.node("n1").await?.controller, "a dry run cuts no node off");
    let listed = bed.pgstead(&[&remove[..], &["--yes"]].concat()).await?.output()?;
    ensure!(listed.contains("pgstead access rotate admin") && !listed.contains("raft:n1"), "{listed}");
    let mut profile = Profile::load(&bed.profile())?;
    profile.servers[0] = profile.servers[1].clone();
    profile.save(&bed.profile())?;
    let leader = bed.leader_leaves("app", 1).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let written = writers.stop().await;
    ensure!(bed.finding("app", "secret_exposed").await?.contains("pgstead"));

    bed.pgstead(&[&remove[..], &["--yes", "--rotate-passwords"]].concat()).await?.output()?;
    let settled = async || {
        let phases = [client.ca(None).await, client.ca(Some("app")).await].map(|ca| ca.map(|ca| ca.phase).ok());
        let view = client.exposure().await.map_err(|error| error.to_string())?;
        let waits = view.entries.iter().any(|entry| ["unheard", "password"].contains(&entry.kind.as_str()));
        if phases == [Some(CaPhase::Announced); 2] && !waits { Ok(()) } else { Err(format!("{phases:?} {view:?}")) }
    };
    bed.wait_for("new CAs are announced, and every node has heard", SOON, settled).await?;
    let target = bed.read_write("app").await?;
    session(&target).await?;
    let checked = check(&target, &written.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    for (number, (old, new)) in old.iter().zip(secrets(&bed, &client).await?).enumerate() {
        ensure!(
            is_on_disk(&bed, 1, old).await? && is_on_disk(&bed, leader, &new).await?,
            "the search misses secret {number}"
        );
        ensure!(!is_on_disk(&bed, 1, &new).await?, "new secret {number} has reached the locked-out host");
    }

    let (gateway, port) = (bed.node(2).host.clone(), client.connection("app").await?.read_write.port);
    let rejecting = format!("SELECT count(*) FROM pg_hba_file_rules WHERE address = '{address}' AND error IS NULL");
    ensure!(refusal(&address, &gateway, port).await?.contains("locked out"));
    ensure!(as_superuser(&bed, &rejecting).await? == "1");
    for step in [&["ca", "switch", "--cluster", "app"][..], &["ca", "retire", "--cluster", "app"]] {
        bed.pgstead(step).await?.output()?;
    }
    let done = ["exposure", "done", "sql_passwords:app"];
    ensure!(bed.pgstead(&done).await?.stderr.contains("pgstead access recover"), "an exposed token closes no entry");
    let config = bed.node(2).config().display().to_string();
    let (own, honest) = (bed.profile().display().to_string(), bed.folder().join("honest.json").display().to_string());
    bed.pgstead(&["access", "recover", "--config", &config, "--save", &honest]).await?.output()?;
    bed.pgstead(&["access", "rotate", "admin", "--profile", &honest, "--save", &own]).await?.output()?;
    // The saved profile has the servers of the honest one, but the testbed expects one for each node.
    Profile { servers: profile.servers, ..Profile::load(&bed.profile())? }.save(&bed.profile())?;
    bed.pgstead(&done).await?.output()?;
    let client = bed.client_of_any(&[2, 3])?;
    let left = client.exposure().await?;
    let is_done = |entry: &&str| entry.ends_with(":app") || *entry == "token:admin";
    ensure!(!entries(&left).iter().any(is_done) && entries(&left).contains(&"ca:deployment"), "{left:?}");

    // The reinstalled host joins at the same address, and takes the lost member's place.
    bed.kill_node(1)?;
    bed.move_to(4, &address)?;
    bed.join(4).await?;
    let replaced = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let denied = client.exposure().await.map_err(|error| error.to_string())?.denied;
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        if names.contains(&"n1") || !denied.is_empty() { Err(format!("{names:?}, denied {denied:?}")) } else { Ok(()) }
    };
    bed.wait_for("n1 has left, and its address is allowed", LATER, replaced).await?;
    bed.wait_healthy("app", LATER).await?;
    ensure!(!refusal(&address, &gateway, port).await?.contains("locked out"));
    Ok(())
}
