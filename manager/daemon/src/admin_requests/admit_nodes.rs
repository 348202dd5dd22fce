//! Admits new nodes: creates single-use join tokens, and records and endorses the key of the host that presents a valid token.

use super::node_backend::{NodeBackend, internal};
use crate::network::address_check;
use crate::network::join_token::{Admits, ca_sha256, token_parts, token_text};
use crate::pki;
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::presented::{NodeRoot, PublicKey};
use pgstead_api::backend::{JoinAnswer, JoinRequest, NewJoinToken, Peer, Rejected};
use pgstead_api::servers::servers_of;
use pgstead_types::access::tokens::AccessChange;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::SITES;
use pgstead_types::record::{ACCESS, Command, JoinToken, NodeRecord, Record, SESSIONS};
use pgstead_types::spec::check_name;
use pgstead_types::trust::authority::Authorities;
use pgstead_types::{AccessTokenId, NodeId, TokenId, WallTime};
use std::time::Duration;
use subtle::ConstantTimeEq;
use uuid::Uuid;

/// The longest lifetime of a join token. A token that stays valid longer is in effect a password.
const TOKEN_TTL_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

impl NodeBackend {
    /// Checks that the joining host's address belongs to no other node, and is not a loopback address that other nodes cannot reach.
    async fn check_address(&self, record: &Record, new: NodeId, request: &JoinRequest) -> Result<(), Rejected> {
        let me = self.consensus.node();
        let own = record.nodes.get(&me).map(|node| node.host.as_str()).unwrap_or_default();
        let taken = address_check::taken_by(me, &self.peers, record, new, &request.host, request.port).await;
        let refused = match taken {
            Some(taken) => Some(taken),
            None => {
                let on_loopback = address_check::is_loopback(own).await;
                address_check::loopback_refusal(
                    &request.host,
                    &address_check::resolve(&request.host).await,
                    on_loopback,
                )
            }
        };
        refused.map_or(Ok(()), |why| Err(Rejected::Invalid { why }))
    }

    pub(crate) async fn new_join_token(
        &self,
        ttl: Duration,
        by: AccessTokenId,
        admits: Admits,
    ) -> Result<NewJoinToken, Rejected> {
        if ttl.is_zero() || ttl > TOKEN_TTL_MAX {
            return Err(Rejected::Invalid {
                why: "a join token's lifetime must be more than 0 s and at most 7 days".into(),
            });
        }
        let record = self.consensus.record();
        let ca = authorities(&record)?.signer();
        let (id, secret) = (TokenId::from_uuid(Uuid::now_v7()), pki::random_secret());
        let expires_at = WallTime::now().plus(ttl);
        let secret_sha256 = pki::sha256_hex(secret.expose().as_bytes());
        let at = WallTime::now();
        // Only the newer entry names the maker. Before it is known, `admin` is the only access token.
        let command = match record.has_format(ACCESS) {
            _ if admits == Admits::Edge => {
                Command::Network { at, change: NetworkChange::AddEdgeToken { id, secret_sha256, expires_at, by } }
            }
            _ if admits == Admits::Witness => {
                Command::Network { at, change: NetworkChange::AddWitnessToken { id, secret_sha256, expires_at, by } }
            }
            true => Command::Access { at, change: AccessChange::AddJoinToken { id, secret_sha256, expires_at, by } },
            false => Command::AddJoinToken { at, token: JoinToken { id, secret_sha256, expires_at, used_by: None } },
        };
        self.propose(command).await?;
        let token = token_text(id, &secret, ca_sha256(ca.cert_pem).map_err(internal)?, servers_of(&record), admits);
        Ok(NewJoinToken { id, token, expires_at })
    }

    pub(crate) async fn admit(&self, request: JoinRequest) -> Result<JoinAnswer, Rejected> {
        let bad_token = |why: &str| Rejected::BadToken { why: why.to_string() };
        let (id, secret) = token_parts(&request.token).ok_or_else(|| bad_token("not one"))?;
        let record = self.consensus.record();
        let held = record.join_tokens.get(&id).ok_or_else(|| bad_token("unknown"))?;
        let shown = pki::sha256_hex(secret.expose().as_bytes());
        if !bool::from(shown.as_bytes().ct_eq(held.secret_sha256.as_bytes())) {
            return Err(bad_token("unknown"));
        }
        check_join(&request)?;
        let unusable = |error| Rejected::Invalid { why: format!("the signing request cannot be signed: {error}") };
        let key = PublicKey::of_request(&request.csr_pem).map_err(unusable)?;
        let root = root_of(&record, &request, &key)?;
        let node = root.as_ref().map_or_else(|| NodeId::from_uuid(Uuid::now_v7()), |root| root.node);
        self.check_address(&record, node, &request).await?;
        if request.witness {
            return self.admit_witness(id, &root.ok_or_else(|| bad_token("for a full node"))?, request).await;
        }
        if request.edge {
            return self.admit_edge(id, &root.ok_or_else(|| bad_token("for a full node"))?, request).await;
        }
        if !request.processor.is_default() {
            self.ensure_format(SITES, &format!("a host with the processor {}", request.processor)).await?;
        }
        let cas = authorities(&record)?;
        let lifetime =
            if record.trust.keys_enforced { Lifetime::Month(self.peers.clock().now()) } else { Lifetime::Century };
        // Sign before the token is used up, so that an invalid signing request changes nothing.
        let cert_pem =
            node_leaf::sign(cas.signer(), node, &key, &[request.host.clone()].into(), lifetime).map_err(unusable)?;
        // The record may have begun a newer format during the check of the address.
        check_form(&self.consensus.record(), request.record_form)?;
        let joining = NodeRecord {
            id: node,
            name: request.name,
            host: request.host,
            port: request.port,
            region: request.region,
            zone: request.zone,
            labels: Default::default(),
            client_address: None,
            processor: request.processor,
            postgres_majors: request.postgres_majors,
            pools: request.pools,
            joined_at: WallTime::now(),
            service: Default::default(),
        };
        let (at, token) = (WallTime::now(), id);
        self.propose(match request.root_pem.filter(|_| root.is_some()) {
            Some(root_pem) => Command::AdmitNodeWithKey { at, token, node: joining, root_pem },
            None => Command::AdmitNode { at, token, node: joining },
        })
        .await?;
        // Endorse only a committed key. Every node accepts an endorsed key, and only a recorded node can be removed again.
        let endorsements = root.map(|root| self.peers.credentials().endorse(&root)).transpose().map_err(internal)?;
        let mut keys = self.peers.keys().listed();
        keys.merge(&self.consensus.record().listed_keys());
        let deployment = record.deployment.as_ref().map(|deployment| deployment.id).unwrap_or_default();
        let peer = |node: &NodeRecord| Peer { node: node.id, host: node.host.clone(), port: node.port };
        let peers = record.keeper_nodes().map(peer).collect();
        Ok(JoinAnswer {
            node,
            deployment,
            ca_pem: cas.bundle(),
            cert_pem,
            peers,
            recovery: self.consensus.recovery(),
            keys,
            endorsements: endorsements.unwrap_or_default(),
            unconfirmed_nodes: Vec::new(),
        })
    }
}

fn authorities(record: &Record) -> Result<Authorities<'_>, Rejected> {
    record.authorities().ok_or(Rejected::Internal { why: "no deployment is recorded".into() })
}

fn older_build() -> Rejected {
    let why = "this host runs an older version of pgstead, which cannot read the deployment's record. Install the version that the \
               other hosts run, and join again with the same token";
    Rejected::Invalid { why: why.into() }
}

/// Refuses a host whose daemon would stop at an entry or snapshot that the record has already.
fn check_form(record: &Record, known: Option<u32>) -> Result<(), Rejected> {
    let needed = if record.has_sessions_state() { record.form.max(SESSIONS) } else { 0 };
    if known.unwrap_or(0) < needed { Err(older_build()) } else { Ok(()) }
}

/// The joining host's root. `None` while hosts of older builds may be in the deployment; the key is then recorded later.
fn root_of(record: &Record, request: &JoinRequest, key: &PublicKey) -> Result<Option<NodeRoot>, Rejected> {
    if !record.has_format(ACCESS) {
        return Ok(None);
    }
    let invalid = |why: String| Rejected::Invalid { why };
    let root_pem = request.root_pem.as_deref().ok_or_else(older_build)?;
    let root = NodeRoot::check(root_pem).map_err(|error| invalid(format!("root_pem is not usable: {error}")))?;
    if root.key != *key {
        return Err(invalid("root_pem and csr_pem have different keys; expected the node's own key in both".into()));
    }
    Ok(Some(root))
}

fn check_join(request: &JoinRequest) -> Result<(), Rejected> {
    check_name("node name", &request.name)?;
    check_name("region", &request.region)?;
    check_name("zone", &request.zone)?;
    if !request.processor.is_plain() {
        return Err(Rejected::Invalid { why: "processor must be a name such as x86_64 or aarch64".into() });
    }
    let bounded = request.host.len() <= 253 && request.postgres_majors.len() <= 20 && request.pools.len() <= 100;
    if request.host.is_empty() || request.port == 0 || !bounded {
        return Err(Rejected::Invalid { why: "host and port must say where the new node can be reached".into() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_that_keeps_sessions_refuses_a_host_that_cannot_read_its_record() {
        let check = |form, known| check_form(&Record { form, ..Record::default() }, known);
        assert_eq!(check(SESSIONS - 1, None), Ok(()));
        assert_eq!(check(SESSIONS, None), Err(older_build()));
        assert_eq!(check(SESSIONS, Some(SESSIONS - 1)), Err(older_build()));
        assert_eq!(check(SESSIONS, Some(SESSIONS)), Ok(()));
    }
}
