//! `pgstead init` and `pgstead node join`, which make a host a node. Both write the node's keys and identity atomically, and leave the rest
//! to the daemon's first start. Repeated with the same settings, they succeed and write nothing.

use super::join_attempts::{self, Asked};
use super::round_trips;
use crate::host::config::NodeConfig;
use crate::host::files;
use crate::host::files::Layout;
use crate::host::identity::{Founding, NodeIdentity, describe};
use crate::host::saved_keys::SavedKeys;
use crate::host::saved_settings::SavedSettings;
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

/// The result of a command that makes this host a node or an edge.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Outcome {
    pub node: NodeId,
    pub deployment: DeploymentId,
    /// False if the host was set up like this already.
    pub changed: bool,
}

impl Outcome {
    pub(super) fn of(identity: &NodeIdentity, changed: bool) -> Self {
        Self { node: identity.node, deployment: identity.deployment, changed }
    }
}

/// What a host that joins with this token saves.
pub(super) fn settings_of_join(config: &NodeConfig, token: &TokenBody) -> SavedSettings {
    let mut settings = SavedSettings::of_node(config);
    (settings.token, settings.token_ca) = (Some(token.id.to_string()), Some(token.ca_sha256.clone()));
    settings
}

/// Returns the node that the data directory has already, or refuses if it is not the one asked for. `token` is `None` for `pgstead init`.
/// No other node is asked, so the token may be used up or expired.
fn existing_node(config: &NodeConfig, token: Option<&TokenBody>) -> anyhow::Result<Option<Outcome>> {
    let layout = Layout::new(&config.data_dir);
    let refusal = |why: &str| {
        anyhow::anyhow!(
            "this directory already belongs to a node ({}), and {why}. Nothing was changed. To keep that node, start its \
             daemon. To discard it with all of its data, run `systemctl disable pgstead`, reboot, and empty the directory",
            config.data_dir.display()
        )
    };
    if layout.edge_identity().exists() {
        return Err(refusal("that node is an edge"));
    }
    if layout.witness_identity().exists() {
        return Err(refusal("that node is a witness"));
    }
    let identity: Option<NodeIdentity> =
        files::read_json(&layout.identity()).with_context(|| format!("cannot read {}", layout.identity().display()))?;
    let Some(identity) = identity else { return Ok(None) };
    let saved = SavedSettings::load(&layout)?;
    if saved.is_removed || (layout.record_made().exists() && !layout.raft_store().exists()) {
        bail!(
            "this directory already belongs to a node ({}) that was removed or has lost its record; use an empty data_dir",
            config.data_dir.display()
        );
    }
    let wanted = if let Some(token) = token {
        if !has_ca(&identity.ca_pem, &token.ca_sha256) && saved.token_ca.as_ref() != Some(&token.ca_sha256) {
            return Err(refusal("the token is from another deployment, or names a CA that this host does not have"));
        }
        SavedSettings::of_node(config)
    } else {
        if !identity.peers.is_empty() {
            return Err(refusal("that node has joined a deployment that another host created"));
        }
        SavedSettings::of_first_node(config)
    };
    let mut differences = saved.differences(&wanted);
    if !layout.saved_settings().exists() && !pki::names_host(&identity.cert_pem, &config.host)? {
        differences.push(format!("its certificate is not for the host {:?}", config.host));
    }
    if !differences.is_empty() {
        return Err(refusal(&differences.join("; ")));
    }
    Ok(Some(Outcome::of(&identity, false)))
}

pub(super) fn create_directory(layout: &Layout) -> anyhow::Result<()> {
    layout.ensure().context("cannot create the data directory; is data_dir on a writable disk and owned by this user?")
}

/// Makes this host the first node of a new deployment, and writes the operator's profile.
pub fn init(config: &NodeConfig) -> anyhow::Result<Outcome> {
    if let Some(existing) = existing_node(config, None)? {
        return Ok(existing);
    }
    let layout = Layout::new(&config.data_dir);
    create_directory(&layout)?;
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
    SavedSettings::of_first_node(config).save(&layout)?;
    // Write the identity last, because its existence marks the directory as a complete node.
    files::write_json(&layout.identity(), &identity)?;
    Ok(Outcome::of(&identity, true))
}

/// Makes this host a node of the deployment that the token names.
pub async fn join(config: &NodeConfig, token: &Secret) -> anyhow::Result<Outcome> {
    let layout = Layout::new(&config.data_dir);
    let body = parse_token(token.expose())?;
    if let Some(existing) = existing_node(config, Some(&body))? {
        return Ok(existing);
    }
    create_directory(&layout)?;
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
        processor: about.processor,
        pools: about.pools,
        csr_pem: node_leaf::make_request(&key_pem)?,
        root_pem: Some(signer.root_pem().to_string()),
        record_form: Some(FORM),
        edge: false,
        witness: false,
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
    settings_of_join(config, &body).save(&layout)?;
    // Write the identity last, because its existence marks the directory as a complete node.
    SavedKeys { listed: answer.keys, endorsements: answer.endorsements }.save(&layout)?;
    files::write_json(&layout.identity(), &identity)?;
    if let Some(why) = round_trips::warning(&identity.peers, identity.node, &config.timing).await {
        eprintln!("Warning: {why}");
    }
    Ok(Outcome::of(&identity, true))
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
    use crate::network::join_token::{Admits, ca_sha256};
    use pgstead_api::backend::Peer;
    use pgstead_types::TokenId;

    /// A data directory as `pgstead init` leaves it, and a token of its deployment that names no server.
    fn first_node() -> (tempfile::TempDir, NodeConfig, NodeIdentity, TokenBody) {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("name = 'n1'\nhost = '127.0.0.1'\ndata_dir = '{}'", folder.path().display());
        let config: NodeConfig = toml::from_str(&text).unwrap();
        let (node, deployment) = (NodeId::from_uuid(Uuid::now_v7()), DeploymentId::from_uuid(Uuid::now_v7()));
        let (ca, key_pem) = (pki::make_ca("test").unwrap(), node_leaf::make_key().unwrap());
        let key = PublicKey::of_signer(&NodeSigner::new(node, &key_pem).unwrap());
        let cert_pem =
            node_leaf::sign(ca.authority(), node, &key, &config.certified_hosts(), Lifetime::Century).unwrap();
        let token = TokenBody {
            id: TokenId::from_uuid(Uuid::now_v7()),
            secret: pki::random_secret(),
            ca_sha256: ca_sha256(&ca.cert_pem).unwrap(),
            servers: Vec::new(),
            admits: Admits::Node,
        };
        let identity = NodeIdentity {
            node,
            deployment,
            ca_pem: ca.cert_pem,
            cert_pem,
            key_pem,
            peers: Vec::new(),
            recovery: None,
        };
        let layout = Layout::new(folder.path());
        layout.ensure().unwrap();
        SavedSettings::of_first_node(&config).save(&layout).unwrap();
        files::write_json(&layout.identity(), &identity).unwrap();
        (folder, config, identity, token)
    }

    fn assert_refused(config: &NodeConfig, token: Option<&TokenBody>, part: &str) {
        let why = existing_node(config, token).unwrap_err().to_string();
        assert!(why.contains(part), "{why}");
    }

    #[test]
    fn a_repeated_init_succeeds_only_with_the_settings_that_the_host_has() {
        let (folder, mut config, identity, _) = first_node();
        let unchanged = Outcome::of(&identity, false);
        assert_eq!(init(&config).unwrap(), unchanged);
        config.zone = "b".into();
        assert_refused(&config, None, r#"zone is "default" on this host, and "b" in the configuration"#);
        SavedSettings::note_run(&config, false);
        assert_eq!(init(&config).unwrap(), unchanged);
        config.ports.last = 6500;
        SavedSettings::note_run(&config, false);
        assert_refused(&config, None, "ports.last");

        // An older build has saved no settings.
        std::fs::remove_file(Layout::new(folder.path()).saved_settings()).unwrap();
        assert_eq!(init(&config).unwrap(), unchanged);
        config.host = "127.0.0.2".into();
        assert_refused(&config, None, "its certificate is not for");
    }

    #[test]
    fn a_repeated_join_succeeds_only_in_the_same_deployment() {
        let (folder, config, mut identity, token) = first_node();
        let (layout, (_other_folder, _, other, foreign)) = (Layout::new(folder.path()), first_node());
        let unchanged = Some(Outcome::of(&identity, false));
        assert_eq!(existing_node(&config, Some(&token)).unwrap(), unchanged);
        assert_refused(&config, Some(&foreign), "another deployment");

        // The host has joined, and the deployment has replaced its CA since.
        settings_of_join(&config, &token).save(&layout).unwrap();
        identity.peers.push(Peer { node: other.node, host: "127.0.0.2".into(), port: 7480 });
        identity.ca_pem = pki::make_ca("next").unwrap().cert_pem;
        files::write_json(&layout.identity(), &identity).unwrap();
        assert_eq!(existing_node(&config, Some(&token)).unwrap(), unchanged);
        assert_refused(&config, None, "another host created");
        SavedSettings::note_run(&config, true);
        assert_refused(&config, Some(&token), "was removed");
    }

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
