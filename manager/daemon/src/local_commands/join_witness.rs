//! `pgstead node join` with a token for a witness. It gets the nodes' public keys, and keeps a key of its own.

use super::init_and_join::{Outcome, ask_to_join, check_host, create_directory, settings_of_join};
use super::join_edge::self_signed_request;
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::saved_keys::SavedKeys;
use crate::host::saved_settings::SavedSettings;
use crate::network::join_token::{TokenBody, has_ca, parse_token};
use crate::pki::node_leaf;
use anyhow::{Context, bail};
use pgstead_api::backend::{JoinAnswer, JoinRequest};
use pgstead_types::{NodeId, Secret};
use uuid::Uuid;

/// Makes this host the witness of the deployment that the token names.
pub async fn join(config: &NodeConfig, token: &Secret) -> anyhow::Result<Outcome> {
    let (layout, body) = (Layout::new(&config.data_dir), parse_token(token.expose())?);
    if layout.identity().exists() || layout.edge_identity().exists() {
        bail!(
            "{} belongs to a full node or an edge, and this token is for a witness; choose another data_dir",
            config.data_dir.display()
        );
    }
    if let Some(existing) = joined_already(config, &layout, &body)? {
        return Ok(existing);
    }
    create_directory(&layout)?;
    check_host(&config.host, &body.servers).await?;
    config.check_can_listen().map_err(anyhow::Error::msg)?;

    let (node, key_pem) = (NodeId::from_uuid(Uuid::now_v7()), node_leaf::make_key()?);
    let (cert_pem, request) = self_signed_request(config, token, node, &key_pem)?;
    let answer = ask_to_join(&body, &JoinRequest { witness: true, ..request }).await?;
    let JoinAnswer { deployment, ca_pem, keys, recovery, .. } = answer;
    let identity = NodeIdentity { node, deployment, ca_pem, cert_pem, key_pem, peers: Vec::new(), recovery };
    SavedKeys { listed: keys, endorsements: Vec::new() }.save(&layout)?;
    settings_of_join(config, &body).save(&layout)?;
    // Write the identity last, because its existence marks the directory as a complete witness.
    files::write_json(&layout.witness_identity(), &identity)?;
    Ok(Outcome::of(&identity, true))
}

/// Returns the witness that the directory has already, or refuses if it is not the one asked for.
fn joined_already(config: &NodeConfig, layout: &Layout, token: &TokenBody) -> anyhow::Result<Option<Outcome>> {
    let path = layout.witness_identity();
    let identity: Option<NodeIdentity> =
        files::read_json(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let Some(identity) = identity else { return Ok(None) };
    let saved = SavedSettings::load(layout)?;
    let mut differences = saved.differences(&SavedSettings::of_node(config));
    // A deployment makes no token for a witness while it has one.
    if saved.token != Some(token.id.to_string()) || !has_ca(&identity.ca_pem, &token.ca_sha256) {
        differences.push("it has joined with another token".to_string());
    }
    if !differences.is_empty() {
        bail!(
            "{} belongs to a witness already, and {}. Nothing was changed. To join again, remove the witness with `pgstead node \
             remove`, and use a new token and an empty data_dir",
            config.data_dir.display(),
            differences.join("; ")
        );
    }
    Ok(Some(Outcome::of(&identity, false)))
}
