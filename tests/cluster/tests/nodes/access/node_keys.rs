//! Tests node keys and the nodes' own certificates over long times, with a signing clock that the test moves.

use crate::https;
use crate::support::{Bed, SOON};
use anyhow::ensure;
use pgstead_api::client::Profile;
use pgstead_cluster_tests::Setup;
use pgstead_types::WallTime;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const DAY_SECONDS: i64 = 24 * 3600;

/// The signing clock of the daemons that get its variable.
struct Clock(tempfile::TempDir);

impl Clock {
    fn new() -> anyhow::Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn env(&self) -> Vec<(String, String)> {
        vec![("PGSTEAD_TEST_CLOCK".into(), self.0.path().join("offset").display().to_string())]
    }

    fn set_to_day(&self, day: i64) -> anyhow::Result<()> {
        let new = self.0.path().join("new");
        fs::write(&new, (day * DAY_SECONDS).to_string())?;
        Ok(fs::rename(new, self.0.path().join("offset"))?)
    }
}

/// A client's clock, this many days from now.
#[derive(Debug)]
struct Day(i64);

impl TimeProvider for Day {
    fn current_time(&self) -> Option<UnixTime> {
        let seconds = u64::try_from(WallTime::now().0 / 1000 + self.0 * DAY_SECONDS).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
    }
}

/// Asks for `/readyz` as a client that verifies the node's certificate on the given day. Returns the response's status code.
async fn readyz_on(bed: &Bed, number: usize, day: i64) -> anyhow::Result<u16> {
    let profile = Profile::load(&bed.profile())?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(profile.ca_pem.as_bytes())?)?;
    let config = ClientConfig::builder_with_details(pgstead_tls::PROVIDER.clone(), Arc::new(Day(day)))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let exchange = async {
        let tcp = TcpStream::connect(profile.servers[number - 1].trim_start_matches("https://")).await?;
        let name = ServerName::from(tcp.peer_addr()?.ip());
        let mut tls = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await?;
        tls.write_all(b"GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").await?;
        let mut start = [0; "HTTP/1.1 200".len()];
        tls.read_exact(&mut start).await?;
        anyhow::Ok(std::str::from_utf8(&start[9..])?.parse::<u16>()?)
    };
    tokio::time::timeout(SOON, exchange).await?
}

async fn wait_for_status(bed: &Bed, number: usize, day: i64, status: u16) -> anyhow::Result<()> {
    let answers = async || match readyz_on(bed, number, day).await {
        Ok(seen) if seen == status => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("node {number} answers {status} to a client on day {day}"), SOON, answers).await
}

fn secret_file(bed: &Bed, number: usize, name: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(bed.node(number).data_dir().join("secrets").join(name))?)?)
}

/// Joins a host and leaves its daemon off.
async fn join_only(bed: &Bed, number: usize) -> anyhow::Result<()> {
    bed.join_with(number, &bed.client()?.create_token(None).await?.token).await
}

async fn remove(bed: &Bed, name: &str) -> anyhow::Result<()> {
    let removed = async || {
        let said = bed.pgstead(&["node", "remove", name]).await;
        said.and_then(|said| said.output()).map(drop).map_err(|error| format!("{error:#}"))
    };
    bed.wait_for(&format!("{name} is removed"), SOON, removed).await
}

async fn wait_for_voters(bed: &Bed, names: &[&str]) -> anyhow::Result<()> {
    let client = bed.client()?;
    let vote = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let mut voters: Vec<&str> = nodes.iter().filter(|node| node.votes).map(|node| node.name.as_str()).collect();
        voters.sort_unstable();
        if voters == names { Ok(()) } else { Err(format!("{voters:?}")) }
    };
    bed.wait_for(&format!("the voters are {names:?}"), SOON, vote).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_is_outvoted_and_a_node_renews_for_60_days_without_a_quorum() -> anyhow::Result<()> {
    let (clock, wrong) = (Clock::new()?, Clock::new()?);
    let mut bed = Bed::found(Setup { nodes: 3, env: clock.env(), ..Setup::default() }, 2).await?;
    join_only(&bed, 3).await?;
    wrong.set_to_day(10)?;
    bed.start_daemon_with(3, &wrong.env())?;
    bed.wait_reachable(3).await?;
    let client = bed.client()?;
    let is_named = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let found = nodes.iter().flat_map(|node| &node.findings).filter(|found| found.code == "clock_wrong");
        let said: Vec<&str> = found.map(|found| found.message.as_str()).collect();
        let is_right = said.len() == 1 && said[0].contains("the clock of n3 is 10 days ahead of the other nodes'");
        if is_right { Ok(()) } else { Err(format!("{said:?}")) }
    };
    bed.wait_for("the wrong clock is named", SOON, is_named).await?;
    // The certificate from its join is valid today too, so wait for one that the host has signed when it knew the others' time.
    let has_renewed = async || {
        let log = fs::read_to_string(bed.node(3).log()).map_err(|error| error.to_string())?;
        if log.contains("has renewed its certificate") { Ok(()) } else { Err(log) }
    };
    bed.wait_for("n3 has signed a certificate", SOON, has_renewed).await?;
    wait_for_status(&bed, 3, 0, 200).await?;

    let key = secret_file(&bed, 1, "node.json")?["key_pem"].clone();
    bed.kill_daemon(2)?;
    bed.kill_daemon(3)?;
    wait_for_status(&bed, 1, 0, 503).await?;
    let late = readyz_on(&bed, 1, 31).await;
    ensure!(late.as_ref().is_err_and(|why| why.to_string().contains("expired")), "it lasts over 30 days: {late:?}");
    for day in [25, 60] {
        clock.set_to_day(day)?;
        wait_for_status(&bed, 1, day + 29, 503).await?;
        ensure!(readyz_on(&bed, 1, day).await? == 503);
    }
    ensure!(secret_file(&bed, 1, "node.json")?["key_pem"] == key, "a renewal has changed the key");

    bed.start_daemon(2)?;
    wait_for_status(&bed, 2, 60, 200).await?;
    wait_for_status(&bed, 1, 60, 200).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_returns_after_a_year_in_which_the_only_node_that_it_knew_was_replaced() -> anyhow::Result<()> {
    let clock = Clock::new()?;
    let mut bed = Bed::found(Setup { nodes: 4, env: clock.env(), ..Setup::default() }, 1).await?;
    refuses_an_older_build(&bed).await?;
    // This host has no record and no vote when it is switched off.
    join_only(&bed, 4).await?;
    let listed = &secret_file(&bed, 4, "keys.json")?["listed"];
    ensure!(listed["enforced"] == true && listed["roots"].as_object().map(|roots| roots.len()) == Some(2), "{listed}");
    bed.join(2).await?;
    bed.join(3).await?;
    wait_for_voters(&bed, &["n1", "n2", "n3"]).await?;
    bed.kill_node(1)?;
    remove(&bed, "n1").await?;
    wait_for_voters(&bed, &["n2", "n3"]).await?;

    clock.set_to_day(365)?;
    bed.start_daemon(4)?;
    wait_for_status(&bed, 4, 365, 200).await?;
    let nodes = [2, 3, 4].map(|number| secret_file(&bed, number, "node.json").map(|file| file["node"].clone()));
    let nodes = nodes.into_iter().collect::<anyhow::Result<Vec<Value>>>()?;
    let is_current = async || {
        let listed = secret_file(&bed, 4, "keys.json").map_err(|error| error.to_string())?["listed"].clone();
        let keys: Vec<Value> = listed["roots"].as_object().into_iter().flatten().map(|(node, _)| json!(node)).collect();
        if keys.len() == 3 && nodes.iter().all(|node| keys.contains(node)) { Ok(()) } else { Err(listed.to_string()) }
    };
    bed.wait_for("the host lists the present nodes, and not n1", SOON, is_current).await
}

/// Asks to join as pgstead 0.2.0 does, without a root.
async fn refuses_an_older_build(bed: &Bed) -> anyhow::Result<()> {
    let request = rcgen::CertificateParams::new(Vec::new())?.serialize_request(&pgstead_tls::generate_key()?)?;
    let body = json!({ "token": bed.client()?.create_token(None).await?.token, "name": "old", "host": bed.node(2).host,
        "port": 7480, "region": "r", "zone": "z", "postgres_majors": [15], "pools": [], "csr_pem": request.pem()? });
    let head = "POST /v1/join HTTP/1.1\r\nContent-Type: application/json";
    let answer = https::send(bed, 1, None, head, body.to_string().as_bytes()).await?;
    ensure!(answer.status == 422 && answer.text.contains("runs an older version of pgstead"), "{answer:?}");
    Ok(())
}

mod long {
    use super::*;

    async fn wait_until_told(bed: &Bed, number: usize) -> anyhow::Result<()> {
        let is_told = async || {
            let log = fs::read_to_string(bed.node(number).log()).map_err(|error| error.to_string())?;
            if log.contains("was removed from the deployment") { Ok(()) } else { Err(log) }
        };
        bed.wait_for(&format!("node {number} learns that it was removed"), SOON, is_told).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a further form of the tests of node keys"]
    async fn a_recovery_from_an_older_record_keeps_a_removal_and_refuses_the_lost_node() -> anyhow::Result<()> {
        let mut bed = Bed::found(Setup { nodes: 3, ..Setup::default() }, 2).await?;
        join_only(&bed, 3).await?;
        let (store, older) = (bed.node(1).data_dir().join("record/record.redb"), bed.folder().join("older.redb"));
        bed.kill_daemon(1)?;
        fs::copy(&store, &older)?;
        bed.start_daemon(1)?;
        remove(&bed, "n3").await?;
        let is_saved = async || {
            let file = secret_file(&bed, 1, "keys.json").map_err(|error| error.to_string())?;
            if file["listed"]["removed"][0].is_string() { Ok(()) } else { Err(file.to_string()) }
        };
        bed.wait_for("n1 has saved the removal", SOON, is_saved).await?;
        bed.kill_daemon(1)?;
        bed.kill_daemon(2)?;

        fs::copy(&older, &store)?;
        let config = bed.node(1).config().display().to_string();
        let recovered = bed.pgstead(&["node", "recover-quorum", "--config", &config, "--lost", "n2", "--yes"]).await?;
        recovered.output()?;
        bed.start_daemon(1)?;
        let is_repeated = async || {
            let said = bed.pgstead(&["events", "--output", "json"]).await.map_err(|error| error.to_string())?;
            if said.stdout.contains("node_removal_repeated") { Ok(()) } else { Err(format!("{said:?}")) }
        };
        bed.wait_for("the removal is recorded again", SOON, is_repeated).await?;
        for number in [2, 3] {
            bed.start_daemon(number)?;
            wait_until_told(&bed, number).await?;
        }
        Ok(())
    }
}
