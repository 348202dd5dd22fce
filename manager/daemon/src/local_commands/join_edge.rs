//! `pgstead node join` with a token for an edge. An edge that joins again keeps its key, and changes its name, address and region.

use super::init_and_join::{Outcome, ask_to_join, check_host, create_directory, settings_of_join};
use crate::host::config::NodeConfig;
use crate::host::files::{self, DirectoryLock, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::saved_settings::SavedSettings;
use crate::network::join_token::parse_token;
use crate::pki::node_key::NodeSigner;
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::presented::PublicKey;
use anyhow::{Context, bail};
use pgstead_api::backend::{JoinAnswer, JoinRequest, Peer};
use pgstead_types::network::directory::{Directory, DirectoryNode, IssuedDirectory};
use pgstead_types::trust::authority::Authority;
use pgstead_types::{NodeId, Secret};
use uuid::Uuid;

/// Makes this host an edge of the deployment that the token names.
pub async fn join(config: &NodeConfig, token: &Secret) -> anyhow::Result<Outcome> {
    let (layout, body) = (Layout::new(&config.data_dir), parse_token(token.expose())?);
    if layout.identity().exists() || layout.witness_identity().exists() {
        bail!(
            "{} belongs to a full node or a witness, and this token is for an edge; choose another data_dir",
            config.data_dir.display()
        );
    }
    let settings = settings_of_join(config, &body);
    if let Some(existing) = joined_already(&layout, &settings)? {
        return Ok(existing);
    }
    create_directory(&layout)?;
    let _lock = DirectoryLock::take(&layout.lock())
        .context("cannot lock the data directory")?
        .context("this edge's daemon runs; stop it first. Its gateway serves on meanwhile")?;
    check_host(&config.host, &body.servers).await?;
    config.check_can_listen().map_err(anyhow::Error::msg)?;

    let before = read_identity(&layout)?;
    let (id, key_pem) = match &before {
        Some(before) => (before.node, before.key_pem.clone()),
        None => (NodeId::from_uuid(Uuid::now_v7()), node_leaf::make_key()?),
    };
    let (cert_pem, request) = self_signed_request(config, token, id, &key_pem)?;
    let answer = ask_to_join(&body, &JoinRequest { edge: true, ..request }).await?;
    if before.is_some_and(|before| before.deployment != answer.deployment) {
        bail!(
            "this data_dir belongs to an edge of another deployment. Run `pgstead node remove {}` in the token's deployment, and join \
             with a new token and an empty data_dir",
            config.name
        );
    }
    files::write_json(&layout.directory(), &first_directory(config, &answer))?;
    let JoinAnswer { deployment, ca_pem, unconfirmed_nodes, .. } = answer;
    let identity = NodeIdentity { node: id, deployment, ca_pem, cert_pem, key_pem, peers: Vec::new(), recovery: None };
    settings.save(&layout)?;
    // Write the identity last, because its existence marks the directory as a complete edge.
    files::write_json(&layout.edge_identity(), &identity)?;
    if !unconfirmed_nodes.is_empty() {
        eprintln!(
            "Warning: these nodes have not confirmed that their certificates name this host: {}. Until they have, clients with \
             sslmode=verify-full may fail here",
            unconfirmed_nodes.join(", ")
        );
    }
    Ok(Outcome::of(&identity, true))
}

/// The certificate and the request of an edge or a witness.
pub(super) fn self_signed_request(
    config: &NodeConfig,
    token: &Secret,
    id: NodeId,
    key_pem: &Secret,
) -> anyhow::Result<(String, JoinRequest)> {
    let signer = NodeSigner::new(id, key_pem)?;
    // The host signs its own certificate. With one from the deployment's CA, it could pose as the API and collect operators' tokens.
    let own_root = Authority { cert_pem: signer.root_pem(), key_pem };
    let key = PublicKey::of_signer(&signer);
    let cert_pem = node_leaf::sign(own_root, id, &key, &config.certified_hosts(), Lifetime::Century)?;
    let request = JoinRequest {
        token: token.clone(),
        name: config.name.clone(),
        host: config.host.clone(),
        port: config.port,
        region: config.region.clone(),
        zone: config.zone.clone(),
        postgres_majors: Vec::new(),
        // Neither an edge nor a witness has members.
        processor: Default::default(),
        pools: Vec::new(),
        csr_pem: node_leaf::make_request(key_pem)?,
        root_pem: Some(signer.root_pem().to_string()),
        record_form: None,
        edge: false,
        witness: false,
    };
    Ok((cert_pem, request))
}

fn read_identity(layout: &Layout) -> anyhow::Result<Option<NodeIdentity>> {
    files::read_json(&layout.edge_identity())
        .with_context(|| format!("cannot read {}", layout.edge_identity().display()))
}

/// Returns the edge that has joined with this same token. With a new token, an edge always joins again.
fn joined_already(layout: &Layout, wanted: &SavedSettings) -> anyhow::Result<Option<Outcome>> {
    let Some(identity) = read_identity(layout)? else { return Ok(None) };
    let saved = SavedSettings::load(layout)?;
    if saved.token != wanted.token || saved.token_ca != wanted.token_ca {
        return Ok(None);
    }
    let differences = saved.differences(wanted);
    if !differences.is_empty() {
        bail!(
            "this edge has used the token already, and {}. To change that, join with a new token",
            differences.join("; ")
        );
    }
    Ok(Some(Outcome::of(&identity, false)))
}

/// Only the addresses and keys with which the daemon fetches the real directory. Its version is older than any real one.
fn first_directory(config: &NodeConfig, answer: &JoinAnswer) -> IssuedDirectory {
    let node = |peer: &Peer| {
        let (name, host, root_pem) = (peer.host.clone(), peer.host.clone(), answer.keys.roots.get(&peer.node).cloned());
        (peer.node, DirectoryNode { name, host, port: peer.port, root_pem, ..DirectoryNode::default() })
    };
    let own = DirectoryNode {
        name: config.name.clone(),
        host: config.host.clone(),
        port: config.port,
        region: config.region.clone(),
        is_edge: true,
        ..DirectoryNode::default()
    };
    let nodes = answer.peers.iter().map(node).chain([(answer.node, own)]).collect();
    IssuedDirectory { directory: Directory { nodes, ..Directory::default() }, ..IssuedDirectory::default() }
}
