//! Records changes of access tokens, and finds out which nodes have applied them. It also makes the admin token for `access recover`.

use super::node_backend::{NodeBackend, internal};
use crate::network::calls::{Call, CallError};
use crate::network::peers::PeerAddress;
use crate::pki;
use async_trait::async_trait;
use futures::future::join_all;
use pgstead_api::access::AccessService;
use pgstead_api::audit::context::on_behalf_of;
use pgstead_api::backend::Rejected;
use pgstead_api::rate_limits::RateLimits;
use pgstead_api::servers::servers_of;
use pgstead_types::access::audit::Requester;
use pgstead_types::access::tokens::{AccessChange, Presented};
use pgstead_types::projects::ProjectChange;
use pgstead_types::record::{ACCESS, Command, EventRecord, NodeRecord, Refusal};
use pgstead_types::{AccessTokenId, NodeId, Secret, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Succeeds when the node has applied this revision of the record.
pub const APPLIED: Call<u64, ()> = Call::new("/internal/access/applied", APPLY_TIME_MAX).plus_round_trips(3);
/// `access recover`. The time limit is longer than a proposal and its confirmations, and shorter than the command's own limit.
pub const RECOVER: Call<Presented, Recovered> = Call::new("/internal/access/recover", Duration::from_secs(10));

/// A reachable node applies an entry within a few round trips. A node that is down delays each change of tokens by this much.
const APPLY_TIME_MAX: Duration = Duration::from_secs(1);

/// The answer to `access recover`: all that a profile needs besides the secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct Recovered {
    pub name: String,
    pub servers: Vec<String>,
    pub ca_pem: String,
}

#[async_trait]
impl AccessService for NodeBackend {
    fn random_secret(&self) -> Secret {
        pki::random_secret()
    }

    async fn change_tokens(&self, change: AccessChange) -> Result<Vec<NodeId>, Rejected> {
        if !self.consensus.record().has_format(ACCESS) {
            self.await_first_reports().await;
            self.check_format(ACCESS, "a change of tokens")?;
        }
        if matches!(&change, AccessChange::Create { token, .. } if token.scope.project().is_some()) {
            self.await_projects_format().await?;
        }
        let revision = self.propose(Command::Access { at: WallTime::now(), change }).await?;
        let record = self.consensus.record();
        // Workers check no tokens.
        let nodes: Vec<_> = record.keeper_nodes().collect();
        let confirmed = join_all(nodes.iter().map(|node| self.confirms(node, revision))).await;
        Ok(nodes.iter().zip(confirmed).filter(|(_, confirmed)| !confirmed).map(|(node, _)| node.id).collect())
    }

    async fn passwords_read(&self, tokens: &BTreeSet<AccessTokenId>) -> Vec<EventRecord> {
        self.audit.password_reads(tokens).await
    }

    async fn change_project(&self, change: ProjectChange) -> Result<(), Rejected> {
        self.await_projects_format().await?;
        self.propose(Command::Project { at: WallTime::now(), change }).await.map(drop)
    }

    fn provider(&self) -> &dyn pgstead_api::sso::ProviderService {
        &crate::openid::OpenId
    }

    fn rate_limits(&self) -> Option<RateLimits> {
        Some(RateLimits::DEFAULT)
    }
}

impl NodeBackend {
    /// Waits a limited time until this node has applied the record's `revision`. It also waits for the node's latest password reads to
    /// reach the record, because a revocation lists them.
    pub(crate) async fn has_applied(&self, revision: u64) -> bool {
        let mut applied = self.revision.clone();
        let reached = async { applied.wait_for(|applied| *applied >= revision).await.is_ok() };
        let reached = tokio::time::timeout(APPLY_TIME_MAX, reached).await.unwrap_or(false);
        let delivered = async {
            while self.audit.has_waiting_events() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let _late = tokio::time::timeout(APPLY_TIME_MAX / 2, delivered).await;
        reached
    }

    async fn confirms(&self, node: &NodeRecord, revision: u64) -> bool {
        if node.id == self.consensus.node() {
            return self.has_applied(revision).await;
        }
        self.peers.ask(&PeerAddress::from(node), APPLIED, &revision).await.is_ok()
    }

    async fn recover_at(&self, controller: NodeId, token: &Presented) -> Result<Recovered, Rejected> {
        let to =
            self.consensus.record().nodes.get(&controller).map(PeerAddress::from).ok_or(Rejected::NotController)?;
        self.peers.ask(&to, RECOVER, token).await.map_err(|error| match error.status() {
            Some(http::StatusCode::NOT_FOUND) => {
                Rejected::Conflict { why: format!("the controller at {} runs an older pgstead; upgrade it", to.host) }
            }
            Some(status) if status.is_client_error() => Rejected::Conflict { why: error.to_string() },
            Some(_) => Rejected::NoQuorum { why: error.to_string() },
            None if matches!(error, CallError::Line(_)) => Rejected::Unknown { why: error.to_string() },
            None => internal(error),
        })
    }

    /// Records an admin token for root on `node`, which has proved its key. A repeated request gets the same answer.
    ///
    /// A node passes only its own host's request on to the controller, so the controller always sees the key of `node` itself.
    pub(crate) async fn recover_access(&self, node: NodeId, token: Presented) -> Result<Recovered, Rejected> {
        if !self.consensus.record().is_keeper(node) {
            return Err(Rejected::Conflict { why: self.consensus.record().worker_refusal() });
        }
        let me = self.consensus.node();
        match self.consensus.leadership().leader {
            Some(controller) if controller == me => {}
            Some(controller) if node == me => return self.recover_at(controller, &token).await,
            _ => return Err(Rejected::NotController),
        }
        let host = self.consensus.record().nodes.get(&node).cloned();
        let by = Requester {
            name: format!("root on {}", host.as_ref().map_or_else(|| node.to_string(), |host| host.name.clone())),
            token: None,
            address: host.and_then(|host| host.host.parse().ok()),
            request_id: token.id.to_string(),
        };
        match on_behalf_of(by, self.change_tokens(AccessChange::Recover { token: token.clone(), node })).await {
            Ok(_) | Err(Rejected::Refused(Refusal::Exists { .. })) => {}
            Err(rejected) => return Err(rejected),
        }
        let record = self.consensus.record();
        let recorded = record.tokens.by_id.get(&token.id).filter(|held| held.accepts(&token));
        let taken = || Rejected::Conflict { why: "another token has this id; run the command again".into() };
        Ok(Recovered {
            name: recorded.ok_or_else(taken)?.name.clone(),
            servers: servers_of(&record),
            ca_pem: record.authorities().ok_or_else(|| internal("no deployment is recorded"))?.bundle(),
        })
    }
}
