//! The user's own names and certificates, for a cluster and for the API, beside the strings and profiles from before.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::Profile;
use pgstead_api::view::ConnectionView;
use pgstead_cluster_tests::{Said, Setup, Target};
use pgstead_types::spec::ClusterSpec;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer};
use std::path::Path;
use tokio::net::{TcpListener, TcpStream};

const NAME: &str = "db.example.test";

/// A certificate from a CA of its own, so a client's CA tells which certificate a server presents.
struct Issued {
    root: String,
    leaf: String,
    key: String,
}

impl Issued {
    fn new(name: &str) -> anyhow::Result<Self> {
        let (root_key, key) = (pgstead_tls::generate_key()?, pgstead_tls::generate_key()?);
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::CommonName, format!("corp {}", uuid::Uuid::now_v7()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = params.self_signed(&root_key)?.pem();
        let leaf = CertificateParams::new(vec![name.to_string()])?.signed_by(&key, &Issuer::new(params, root_key))?;
        Ok(Self { root, leaf: leaf.pem(), key: key.serialize_pem() })
    }
}

async fn set(bed: &Bed, chain: &str, key: &str, more: &[&str]) -> anyhow::Result<Said> {
    let file = bed.folder().join("chain.pem");
    std::fs::write(&file, format!("\u{feff}{}", chain.replace('\n', "\r\n")))?;
    let file = file.display().to_string();
    let args = [&["cluster", "certificate", "set", "app", "--cert", &file, "--key", "-"][..], more].concat();
    bed.pgstead_with(&args, key).await
}

/// A client that reaches the gateway under `NAME`, and trusts only `ca_pem`.
async fn by_name(bed: &Bed, ca_pem: &str) -> anyhow::Result<Target> {
    let view = ConnectionView { ca_pem: ca_pem.to_string(), ..bed.connection("app").await? };
    Ok(Target::under_name(&view, NAME, bed.node(1).host.parse()?, view.read_write.port)?.with_channel_binding())
}

async fn string(bed: &Bed, more: &[&str]) -> anyhow::Result<String> {
    bed.pgstead(&[&["cluster", "connection", "app", "--format", "uri"][..], more].concat()).await?.output()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_certificates_are_presented_by_name_and_replaced_under_open_sessions() -> anyhow::Result<()> {
    let api_files = tempfile::tempdir()?;
    let (cert_file, key_file) = (api_files.path().join("cert.pem"), api_files.path().join("key.pem"));
    let config = format!("[api]\ncert_file = {cert_file:?}\nkey_file = {key_file:?}");
    let api = Issued::new("localhost")?;
    std::fs::write(&cert_file, &api.leaf)?;
    std::fs::write(&key_file, &api.key)?;
    let bed = Bed::start_with(Setup { nodes: 1, config, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    for_a_cluster(&bed).await?;
    for_the_api(&bed, &api, &cert_file, &key_file).await
}

async fn for_a_cluster(bed: &Bed) -> anyhow::Result<()> {
    let (old, cluster_ca) = (bed.read_write("app").await?, bed.connection("app").await?.ca_pem);
    let (first, second) = (Issued::new(NAME)?, Issued::new("*.example.test")?);
    let host = bed.node(1).host.as_str();
    ensure!(set(bed, &first.leaf, &first.key, &[]).await?.stderr.contains("--server-name"));
    ensure!(
        bed.pgstead(&["cluster", "update", "app", "--server-name", host]).await?.stderr.contains("host of node n1")
    );
    bed.pgstead(&["cluster", "update", "app", "--server-name", NAME]).await?.output()?;
    ensure!(string(bed, &[]).await?.contains(&format!("@{NAME}:")));
    ensure!(string(bed, &["--hosts"]).await?.contains(&format!("@{host}:")));
    let mut open = vec![session(&old).await?, session(&by_name(bed, &cluster_ca).await?).await?];

    ensure!(set(bed, &first.leaf, &second.key, &[]).await?.stderr.contains("does not belong"));
    set(bed, &first.leaf, &first.key, &[]).await?.output()?;
    open.push(session(&by_name(bed, &first.root).await?).await?);
    old.connect().await.context("the string from before")?;
    ensure!(string(bed, &[]).await?.contains("sslrootcert=/etc/ssl/"), "pgstead does not have this root");

    set(bed, &format!("{}{}", second.leaf, second.root), &second.key, &[]).await?.output()?;
    let with_root = bed.pgstead(&["cluster", "connection", "app", "--ca"]).await?.output()?;
    ensure!(with_root == format!("{cluster_ca}{}", second.root), "{with_root}");
    open.push(session(&by_name(bed, &second.root).await?).await?);
    ensure!(by_name(bed, &first.root).await?.connect().await.is_err(), "the replaced certificate is still presented");
    let shown = bed.pgstead(&["cluster", "certificate", "show", "app", "--output", "json"]).await?.output()?;
    ensure!(shown.contains("*.example.test") && !shown.contains("PRIVATE"), "{shown}");

    set(bed, &second.leaf, &second.key, &["--default"]).await?.output()?;
    let refused = async || old.connect().await.err().map(drop).ok_or_else(|| "it connects".to_string());
    bed.wait_for("a client without a server name gets the user's certificate", SOON, refused).await?;
    bed.pgstead(&["psql", "app", "--", "-c", "select 1"]).await?.output()?;

    bed.pgstead(&["cluster", "certificate", "remove", "app"]).await?.output()?;
    session(&by_name(bed, &cluster_ca).await?).await?;
    old.connect().await.context("the string from before")?;
    for client in open {
        client.simple_query("select 1").await.context("an open session")?;
    }
    Ok(())
}

/// Relays connections from `localhost` to the node's API, as a load balancer does. Returns its address.
async fn balancer(bed: &Bed) -> anyhow::Result<String> {
    let node = Profile::load(&bed.profile())?.servers[0].trim_start_matches("https://").to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("localhost:{}", listener.local_addr()?.port());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let Ok(mut server) = TcpStream::connect(&node).await else { continue };
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    Ok(address)
}

async fn for_the_api(bed: &Bed, first: &Issued, cert_file: &Path, key_file: &Path) -> anyhow::Result<()> {
    let server = balancer(bed).await?;
    let ask = async || bed.pgstead(&["node", "show", "n1", "--server", &server]).await?.output();
    let trust = async |root: &str| bed.pgstead_with(&["ca", "trust", "-", "--server", &server], root).await?.output();
    ensure!(ask().await.is_err(), "the profile does not trust the user's CA yet");
    trust(&first.root).await?;
    ask().await?;
    ensure!(Profile::load(&bed.profile())?.servers[0] == format!("https://{server}"));
    bed.client_of(1)?.nodes().await.context("the node's own address")?;

    let second = Issued::new("localhost")?;
    std::fs::write(cert_file, &second.leaf)?;
    let is_reported = async || match ask().await {
        Ok(shown) if shown.contains("api_certificate_unusable") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the old certificate stays, and a finding says why", SOON, is_reported).await?;
    std::fs::write(key_file, &second.key)?;
    let is_replaced = async || ask().await.err().map(drop).ok_or_else(|| "the old one is presented".to_string());
    bed.wait_for("the new certificate is presented", SOON, is_replaced).await?;
    trust(&second.root).await?;
    ask().await?;
    bed.wait_until_joined().await
}
