//! The order in which a worker asks the keepers, and the API certificate that it gets from them.

use super::calls::{Call, Raw};
use super::peers::{Lane, PeerAddress, Peers};
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::presented::PublicKey;
use anyhow::{Context, bail, ensure};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::{NodeId, WallTime};
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::time::Duration;

/// The answer is the certificate as PEM.
pub const SIGN: Call<CertificateAsked, Raw> =
    Call::new("/internal/certificate", Duration::from_secs(2)).plus_round_trips(3);

/// Spreads the workers evenly over the keepers. A change of one keeper moves only its own workers.
pub fn lot(worker: NodeId, keeper: NodeId) -> u64 {
    let mut hasher = DefaultHasher::new();
    (worker.as_uuid(), keeper.as_uuid()).hash(&mut hasher);
    hasher.finish()
}

/// The other keepers: those of this node's region first, and the controller last.
pub fn nearest_first(consensus: &Consensus<TokioRuntime>) -> Vec<PeerAddress> {
    let (record, me, controller) = (consensus.record(), consensus.node(), consensus.leadership().leader);
    let region = record.nodes.get(&me).map(|node| &node.region);
    let mut keepers: Vec<_> = record.keeper_nodes().filter(|node| node.id != me).collect();
    keepers.sort_by_key(|node| (Some(node.id) == controller, Some(&node.region) != region, lot(me, node.id)));
    keepers.into_iter().map(PeerAddress::from).collect()
}

#[derive(Serialize, Deserialize)]
pub struct CertificateAsked {
    /// The CA that must sign.
    pub ca_pem: String,
    pub host: String,
    /// The node's private address behind NAT.
    pub local_address: Option<IpAddr>,
}

/// On a keeper: signs a worker's certificate for its recorded key and host.
pub fn sign(record: &Record, node: NodeId, asked: &CertificateAsked, now: WallTime) -> anyhow::Result<String> {
    let ca =
        record.authorities().filter(|_| !record.is_excerpt()).context("it does not keep the full record")?.signer();
    ensure!(ca.cert_pem == asked.ca_pem, "another CA signs in its record");
    ensure!(
        record.nodes.get(&node).is_some_and(|held| held.host == asked.host),
        "this node's host is not recorded yet"
    );
    let key =
        PublicKey::of_pem(&record.trust.node_keys.get(&node).context("this node's key is not recorded yet")?.root_pem)?;
    let local = asked
        .local_address
        .filter(|address| record.nodes.values().all(|held| held.host.parse::<IpAddr>() != Ok(*address)));
    let hosts = local.map(|address| address.to_string()).into_iter().chain([asked.host.clone()]).collect();
    Ok(node_leaf::sign(ca, node, &key, &hosts, Lifetime::Month(now))?)
}

/// On a worker: gets the certificate from the first keeper that signs it.
pub async fn ask_to_sign(
    consensus: &Consensus<TokioRuntime>,
    peers: &Peers,
    asked: &CertificateAsked,
) -> anyhow::Result<String> {
    let mut failure = String::new();
    for keeper in nearest_first(consensus) {
        let answer = peers.ask(&keeper, SIGN, asked).await;
        // The next call is weeks away, and a keeper should not hold a second connection for each worker.
        peers.forget_connection(keeper.node, Lane::Api);
        failure = match answer {
            Ok(Raw(cert_pem)) => return Ok(String::from_utf8(cert_pem)?),
            Err(why) => format!("{}: {why}", keeper.host),
        };
    }
    bail!("no keeper signs it; the last answer was: {failure}")
}
