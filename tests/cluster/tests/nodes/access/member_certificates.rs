//! Tests the certificates that members and gateways sign for a cluster: who can stream with them, and their renewal under logins.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, bail, ensure};
use pgstead_api::view::ConnectionView;
use pgstead_cluster_tests::{Said, Setup, Target, postgres_bin, run};
use pgstead_types::routes::Routes;
use pgstead_types::spec::ClusterSpec;
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The nodes of the cluster's members. Node 3 joins later.
const MEMBERS: [usize; 2] = [1, 2];

/// The certificate that a server presents, verified against the cluster's CA and the host's name.
async fn presented(view: &ConnectionView, host: &str, port: u16) -> anyhow::Result<CertificateDer<'static>> {
    let mut stream = tokio::net::TcpStream::connect((host, port)).await?;
    stream.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).await?;
    ensure!(stream.read_u8().await? == b'S', "{host}:{port} offers no TLS");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(view.ca_pem.as_bytes())?)?;
    let config = rustls::ClientConfig::builder_with_provider(pgstead_tls::PROVIDER.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_string())?;
    let tls = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(tls
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|chain| chain.first())
        .context("no certificate")?
        .clone()
        .into_owned())
}

/// The certificates of the member and of the gateway on each of these nodes.
async fn leaves(bed: &Bed, view: &ConnectionView, nodes: &[usize]) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let mut found = Vec::new();
    for number in nodes {
        for port in [view.direct.port, view.read_write.port] {
            found.push(presented(view, &bed.node(*number).host, port).await?);
        }
    }
    Ok(found)
}

/// Waits until these nodes present none of the certificates in `before`, and returns the new ones.
async fn renewed(
    bed: &Bed,
    view: &ConnectionView,
    nodes: &[usize],
    before: &[CertificateDer<'static>],
) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all_new = async || {
        let now = leaves(bed, view, nodes).await.map_err(|error| format!("{error:#}"))?;
        let old = now.iter().filter(|leaf| before.contains(leaf)).count();
        if old == 0 { Ok(now) } else { Err(format!("{old} are not renewed")) }
    };
    bed.wait_for("every certificate is renewed", SOON, all_new).await
}

fn bound_login(bed: &Bed, view: &ConnectionView, number: usize) -> anyhow::Result<Target> {
    let host = &bed.node(number).host;
    Ok(Target::under_name(view, host, host.parse()?, view.read_write.port)?.with_channel_binding())
}

/// Runs `work` while a client logs in again and again through the gateways, with `channel_binding=require`. Any failed login is an error.
async fn under_logins<T>(gateways: &[Target], work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let done = AtomicBool::new(false);
    let logins = async {
        loop {
            // One more round follows the work, so that its result is tried too.
            let is_last = done.load(Ordering::Relaxed);
            for gateway in gateways {
                gateway.connect().await.context("a login failed")?;
            }
            if is_last {
                return anyhow::Ok(());
            }
        }
    };
    let work = async {
        let result = work.await;
        done.store(true, Ordering::Relaxed);
        result
    };
    Ok(tokio::try_join!(work, logins)?.0)
}

async fn tls_directory(bed: &Bed, number: usize) -> anyhow::Result<PathBuf> {
    let member = bed.member_on("app", number).await?;
    Ok(bed.node(number).data_dir().join("run").join(member.id.short()).join("tls"))
}

/// Opens a replication connection to the member at `host` with libpq.
async fn try_replication(bed: &Bed, host: &str, port: u16, chain_pem: &str, key_pem: &str) -> anyhow::Result<Said> {
    let (cert, key) = (bed.folder().join("client.crt"), bed.folder().join("client.key"));
    fs::write(&cert, chain_pem)?;
    fs::write(&key, key_pem)?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
    let (cert, key) = (cert.display(), key.display());
    let conninfo = format!(
        "host={host} port={port} user=pgstead_replication replication=true sslmode=require sslcert={cert} sslkey={key}"
    );
    run(&postgres_bin()?.join("psql"), &["--no-psqlrc", "--no-password", "-c", "IDENTIFY_SYSTEM", &conninfo], &[]).await
}

/// Checks with Postgres' own OpenSSL that a standby's certificate opens a replication connection, and no certificate of a gateway does.
async fn check_gateway_cannot_stream(bed: &Bed, view: &ConnectionView) -> anyhow::Result<()> {
    let standby = bed.standbys("app").await?[0];
    let (host, port) = (&bed.node(bed.leader_node("app").await?).host, view.direct.port);
    let (member, epoch) = (bed.member_on("app", standby).await?, bed.client()?.cluster("app").await?.epoch);
    let tls = tls_directory(bed, standby).await?;
    let read = |kind: &str| fs::read_to_string(tls.join(format!("epoch{epoch}.{kind}")));
    try_replication(bed, host, port, &read("crt")?, &read("key")?).await?.output()?;

    let routes: Routes = serde_json::from_slice(&fs::read(bed.node(standby).data_dir().join("gateway/routes.json"))?)?;
    let signer = routes.signer.context("the gateway has no signer")?;
    let issuer = Issuer::from_ca_cert_pem(&signer.certificate_pem, KeyPair::from_pem(signer.key_pem.expose())?)?;
    // The name constraint refuses the standby's own subject. The other subject passes it, and `pg_ident.conf` refuses that.
    for (organization, refusal) in [(None, "SSL"), (Some("gateway"), "certificate authentication failed")] {
        let (mut params, key) = (CertificateParams::default(), pgstead_tls::generate_key()?);
        params.distinguished_name = DistinguishedName::new();
        organization.into_iter().for_each(|name| params.distinguished_name.push(DnType::OrganizationName, name));
        let name = format!("{}_{}.e{epoch}", member.id.simple(), member.incarnation);
        params.distinguished_name.push(DnType::CommonName, name);
        let chain = format!("{}{}", params.signed_by(&key, &issuer)?.pem(), signer.certificate_pem);
        let said = try_replication(bed, host, port, &chain, &key.serialize_pem()).await?;
        ensure!(!said.succeeded() && said.stderr.contains(refusal), "with O={organization:?}: {said:?}");
    }
    Ok(())
}

fn set_clock(file: &Path, hours_ahead: u64) -> anyhow::Result<()> {
    // Replace the file in one step, so that no daemon reads it while it is empty.
    let next = file.with_extension("next");
    fs::write(&next, (hours_ahead * 3600).to_string())?;
    Ok(fs::rename(next, file)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_host_renews_its_own_certificates_and_no_login_fails() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let clock = directory.path().join("clock");
    let env = vec![("PGSTEAD_TEST_CLOCK".to_string(), clock.display().to_string())];
    let mut bed = Bed::found(Setup { nodes: 3, env, ..Setup::default() }, 2).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let view = bed.connection("app").await?;
    let tls = tls_directory(&bed, 1).await?;
    let (key, roots) = (fs::read(tls.join("server.key"))?, fs::read_to_string(tls.join("roots.crt"))?);
    ensure!(!roots.contains(view.ca_pem.trim()), "a new cluster trusts its CA for logins");
    ensure!(!bed.pgstead(&["events"]).await?.output()?.contains("node keys too"), "it began with a shared certificate");
    let first = renewed(&bed, &view, &MEMBERS, &[]).await?;
    if let Some(twice) = (1..first.len()).find(|at| first[..*at].contains(&first[*at])) {
        bail!("certificate {twice} is shared");
    }
    check_gateway_cannot_stream(&bed, &view).await?;

    bed.join(3).await?;
    let third = bound_login(&bed, &view, 3)?;
    let logs_in = async || third.connect().await.map(drop).map_err(|error| error.to_string());
    bed.wait_for("the new node's gateway serves the cluster", SOON, logs_in).await?;
    bed.wait_reachable(3).await?;
    ensure!(leaves(&bed, &view, &MEMBERS).await? == first, "the join changed a certificate");

    let gateways = [bound_login(&bed, &view, 1)?, bound_login(&bed, &view, 2)?, third];
    let a_day_later = async {
        set_clock(&clock, 25)?;
        renewed(&bed, &view, &MEMBERS, &first).await
    };
    let second = under_logins(&gateways, a_day_later).await?;

    // The crash comes before the first login, because a login that it interrupts fails with any certificate.
    let (leader, epoch) = (bed.leader_node("app").await?, bed.client()?.cluster("app").await?.epoch);
    set_clock(&clock, 50)?;
    bed.kill_postmaster("app", leader).await?;
    let election = async {
        bed.leader_after("app", epoch).await?;
        bed.wait_healthy("app", LATER).await?;
        renewed(&bed, &view, &MEMBERS, &second).await
    };
    let latest = under_logins(&gateways, election).await?;

    for number in [2, 3] {
        bed.kill_daemon(number)?;
    }
    let without_quorum = async {
        set_clock(&clock, 75)?;
        renewed(&bed, &view, &[1], &latest).await
    };
    under_logins(&gateways, without_quorum).await?;
    ensure!(fs::read(tls.join("server.key"))? == key, "a renewal changed the member's key");
    Ok(())
}
