//! `pgstead init` and `pgstead node join`, which make a host a node. Both write the node's keys and identity atomically, and leave the rest
//! to the daemon's first start.

use super::join_attempts::{self, Asked};
use super::round_trips;
use crate::host::config::NodeConfig;
use crate::host::files;
use crate::host::files::Layout;
use crate::host::identity::{Founding, NodeIdentity, describe};
use crate::host::saved_keys::SavedKeys;
use crate::network::join_token::{TokenBody, has_ca, parse_token};
use crate::network::{address_check, tls};
use crate::pki;
use crate::pki::node_key::NodeSigner;
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::presented::PublicKey;
use crate::pki::validity::SigningClock;
use crate::tasks;
use anyhow::{Context, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use pgstead_api::backend::{JoinAnswer, JoinRequest};
use pgstead_api::servers::authority;
use pgstead_types::record::{Deployment, FORM};
use pgstead_types::{DeploymentId, NodeId, Secret, WallTime};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpStream;
use uuid::Uuid;

/// The operator's credentials, in the form that the commands read.
#[derive(Serialize, Deserialize)]
struct Profile {
    servers: Vec<String>,
    ca_pem: String,
    token: Secret,
}

fn check_new(layout: &Layout) -> anyhow::Result<()> {
    if let Some(identity) = [layout.identity(), layout.edge_identity()].into_iter().find(|path| path.exists()) {
        bail!(
            "this directory already belongs to a node ({}); start it with `pgstead node run`, or choose another \
             data_dir",
            identity.display()
        );
    }
    layout.ensure().context("cannot create the data directory; is data_dir on a writable disk and owned by this user?")
}

/// Makes this host the first node of a new deployment. Returns the path of the operator's profile.
pub fn init(config: &NodeConfig) -> anyhow::Result<PathBuf> {
    let layout = Layout::new(&config.data_dir);
    check_new(&layout)?;
    config.check_can_listen().map_err(anyhow::Error::msg)?;
    let deployment = DeploymentId::from_uuid(Uuid::now_v7());
    let node = NodeId::from_uuid(Uuid::now_v7());
    // Describe this node only to fail before anything is created if Postgres is missing or broken. The description is not needed yet.
    describe(config, node, WallTime::now())?;
    let ca = pki::make_ca(&pki::ca_name(deployment))?;
    let key_pem = node_leaf::make_key()?;
    let key = PublicKey::of_signer(&NodeSigner::new(node, &key_pem)?);
    let lifetime = Lifetime::Month(SigningClock::default().now());
    let cert_pem = node_leaf::sign(ca.authority(), node, &key, &config.certified_hosts(), lifetime)?;
    let admin = pki::random_secret();
    let founding = Founding {
        deployment: Deployment {
            id: deployment,
            created_at: WallTime::now(),
            ca_cert_pem: ca.cert_pem.clone(),
            ca_key_pem: ca.key_pem.clone(),
            admin_token_sha256: pki::sha256_hex(admin.expose().as_bytes()),
            port_first: config.ports.first,
            port_last: config.ports.last,
            more_ports: config.more_ports(),
            lease_ms: config.timing.lease_ms,
        },
    };
    // Add the local address for commands on this host, in case its NAT does not route the public address back to it.
    let local = config.local_address().map(|address| address.to_string()).filter(|local| *local != config.host);
    let server = |host: &String| format!("https://{}", authority(host, config.port));
    let servers = [&config.host].into_iter().chain(&local).map(server).collect();
    let profile = Profile { servers, ca_pem: ca.cert_pem.clone(), token: admin };
    let identity =
        NodeIdentity { node, deployment, ca_pem: ca.cert_pem, cert_pem, key_pem, peers: Vec::new(), recovery: None };
    files::write_json(&layout.founding(), &founding)?;
    files::write_json(&layout.admin_profile(), &profile)?;
    // Write the identity last, because its existence marks the directory as a complete node.
    files::write_json(&layout.identity(), &identity)?;
    Ok(layout.admin_profile())
}

/// Makes this host a node of the deployment that the token names.
pub async fn join(config: &NodeConfig, token: &Secret) -> anyhow::Result<NodeId> {
    let layout = Layout::new(&config.data_dir);
    let body = parse_token(token.expose())?;
    check_new(&layout)?;
    check_host(&config.host, &body.servers).await?;
    config.check_can_listen().map_err(anyhow::Error::msg)?;
    let about = describe(config, NodeId::default(), WallTime::now())?;
    let key_pem = node_leaf::make_key()?;
    // A deployment without node keys ignores this id, and answers with another.
    let signer = NodeSigner::new(NodeId::from_uuid(Uuid::now_v7()), &key_pem)?;
    let request = JoinRequest {
        token: token.clone(),
        name: about.name,
        host: about.host,
        port: about.port,
        region: about.region,
        zone: about.zone,
        postgres_majors: about.postgres_majors,
        pools: about.pools,
        csr_pem: node_leaf::make_request(&key_pem)?,
        root_pem: Some(signer.root_pem().to_string()),
        record_form: Some(FORM),
        edge: false,
    };
    let answer = ask_to_join(&body, &request).await?;
    let identity = NodeIdentity {
        node: answer.node,
        deployment: answer.deployment,
        ca_pem: answer.ca_pem,
        cert_pem: answer.cert_pem,
        key_pem,
        peers: answer.peers,
        recovery: answer.recovery,
    };
    // Write the identity last, because its existence marks the directory as a complete node.
    SavedKeys { listed: answer.keys, endorsements: answer.endorsements }.save(&layout)?;
    files::write_json(&layout.identity(), &identity)?;
    if let Some(why) = round_trips::warning(&identity.peers, identity.node, &config.timing).await {
        eprintln!("Warning: {why}");
    }
    Ok(identity.node)
}

/// Sends the request to the token's nodes, and checks that the answer is from the token's deployment.
pub(super) async fn ask_to_join(body: &TokenBody, request: &JoinRequest) -> anyhow::Result<JoinAnswer> {
    let ask = async |server: &str| ask_any_build(server, &body.ca_sha256, request).await;
    let answer = join_attempts::until_answered(&body.servers, join_attempts::PAUSE, ask).await?;
    if !has_ca(&answer.ca_pem, &body.ca_sha256) {
        bail!("the CA in the deployment's answer does not match the token; nothing was written");
    }
    Ok(answer)
}

/// Refuses a loopback address that other nodes could not reach, before the join token is used up.
pub(super) async fn check_host(host: &str, servers: &[String]) -> anyhow::Result<()> {
    let mut on_loopback = true;
    for server in servers {
        let at = server.parse::<http::Uri>().ok().and_then(|uri| uri.host().map(str::to_string)).unwrap_or_default();
        on_loopback &= address_check::is_loopback(at.trim_matches(['[', ']'])).await;
    }
    match address_check::loopback_refusal(host, &address_check::resolve(host).await, on_loopback) {
        Some(why) => bail!("{why}"),
        None => Ok(()),
    }
}

/// Asks to join. A controller of an older build refuses a field that it does not know, so the request is then repeated without it.
async fn ask_any_build(server: &str, ca_sha256: &str, request: &JoinRequest) -> Result<JoinAnswer, Asked> {
    let mut request = request.clone();
    loop {
        match ask(server, ca_sha256, &request).await {
            Err(Asked::Refused(why)) if drop_unknown_field(&mut request, &why) => {}
            answer => return answer,
        }
    }
}

/// Removes the optional field that the refusal `why` calls unknown. Returns false if the request has no such field.
fn drop_unknown_field(request: &mut JoinRequest, why: &str) -> bool {
    use pgstead_types::older_messages::lacks_field;
    (lacks_field(why, "record_form") && request.record_form.take().is_some())
        || (lacks_field(why, "root_pem") && request.root_pem.take().is_some())
}

async fn ask(server: &str, ca_sha256: &str, request: &JoinRequest) -> Result<JoinAnswer, Asked> {
    let mut is_sent = false;
    let answer =
        tokio::time::timeout(Duration::from_secs(30), exchange(server, ca_sha256, request, &mut is_sent)).await;
    let failed = if is_sent { Asked::Unanswered } else { Asked::Unreachable };
    match answer {
        Ok(Ok((status, body))) if status.is_success() => {
            serde_json::from_slice(&body).map_err(|error| failed(format!("an answer that is not valid: {error}")))
        }
        Ok(Ok((status, body))) => {
            let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            let detail = problem.get("detail").or_else(|| problem.get("title")).and_then(|text| text.as_str());
            let why = detail.map_or_else(|| status.to_string(), ToString::to_string);
            if status.is_client_error() { Err(Asked::Refused(why)) } else { Err(failed(why)) }
        }
        Ok(Err(error)) if is_about_dates(&error) => Err(failed(format!(
            "{error:#}; this host's clock shows {}. Compare it with the node's clock, and set the wrong one",
            WallTime::now()
        ))),
        Ok(Err(error)) => Err(failed(format!("{error:#}"))),
        Err(_) => Err(failed("no answer within 30 s".to_string())),
    }
}

/// Whether a handshake failed because the node's certificate is not valid at this host's time.
fn is_about_dates(error: &anyhow::Error) -> bool {
    use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
    let cause = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    matches!(
        cause.and_then(|cause| cause.downcast_ref::<rustls::Error>()),
        Some(rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }))
    )
}

async fn exchange(
    server: &str,
    ca_sha256: &str,
    request: &JoinRequest,
    is_sent: &mut bool,
) -> anyhow::Result<(http::StatusCode, Bytes)> {
    let uri: http::Uri = server.parse()?;
    let host = uri.host().context("no host in the address")?.trim_matches(['[', ']']).to_string();
    let port = uri.port_u16().unwrap_or(443);
    let tcp = TcpStream::connect((host.as_str(), port)).await?;
    let tls = tokio_rustls::TlsConnector::from(tls::pinned_client(ca_sha256)?);
    let tls = tls.connect(ServerName::try_from(host.clone())?, tcp).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(tls)).await?;
    tasks::spawn(async move { drop(connection.await) });
    let request = http::Request::post("/v1/join")
        .header(http::header::HOST, authority(&host, port))
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(serde_json::to_vec(request)?)))?;
    *is_sent = true;
    let answer = sender.send_request(request).await?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), 1 << 20).collect().await.map_err(|error| anyhow::anyhow!("{error}"))?;
    Ok((status, body.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_that_an_older_controller_refuses_is_dropped_once() {
        let sent = serde_json::json!({ "token": "t", "name": "n4", "host": "h", "port": 7480, "region": "r", "zone": "z",
            "postgres_majors": [15], "pools": [], "csr_pem": "csr", "root_pem": "root", "record_form": FORM });
        let mut request: JoinRequest = serde_json::from_value(sent).unwrap();
        assert!(!drop_unknown_field(&mut request, "the token is unknown"));
        let why = "unknown field `record_form`, expected one of `token`, `root_pem`";
        assert!(drop_unknown_field(&mut request, why) && request.root_pem.is_some());
        assert!(!drop_unknown_field(&mut request, why));
        assert!(drop_unknown_field(&mut request, "unknown field `root_pem`"));
        assert_eq!((request.root_pem, request.record_form), (None, None));
    }
}
