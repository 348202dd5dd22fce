//! Keeps this node's key list and API certificate up to date, and says in its reports how far it is. It needs only the node's own copy of
//! the record, so it works without a quorum. A worker lacks the CA's key, and has any keeper sign its certificate.

use super::keepers::{self, CertificateAsked};
use super::peers::Peers;
use super::tls::NodeCertificate;
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::host::saved_keys::SavedKeys;
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::{self, validity};
use anyhow::Context;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::{ACCESS, Record};
use pgstead_types::trust::authority::Authority;
use pgstead_types::trust::seen::TrustSeen;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A certificate from a wrong clock is replaced this soon after the clock is corrected. At rest, a check only reads the clock.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The certificate's dates are read again when the clock has moved this far, in either direction.
const DATES_EVERY_MS: u64 = 60_000;
/// The most removals in one report. The next reports bring the others.
const REMOVALS_MAX: usize = 16;

pub struct OwnTrust {
    config: NodeConfig,
    layout: Layout,
    peers: Peers,
    pub certificate: Arc<NodeCertificate>,
    identity: NodeIdentity,
    identity_is_saved: bool,
    saved: SavedKeys,
    /// The CA that has signed the short-lived certificate. `None` until this daemon has signed one.
    signed_by: Option<String>,
    /// On a worker: the CA that a keeper must sign with.
    wanted_ca: Option<String>,
    /// On a worker: that CA, and the keeper's answer.
    answered: Option<(String, anyhow::Result<String>)>,
    logged_failure: String,
    /// The record's revision and trust serial, and the time, at the last check that left nothing to do.
    settled: Option<((u64, u64), WallTime)>,
}

impl OwnTrust {
    pub fn new(
        config: &NodeConfig,
        layout: &Layout,
        identity: &NodeIdentity,
        saved: &SavedKeys,
        peers: &Peers,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            config: config.clone(),
            layout: layout.clone(),
            peers: peers.clone(),
            certificate: NodeCertificate::new(&identity.ca_pem, &identity.pair())?,
            identity: identity.clone(),
            identity_is_saved: true,
            saved: saved.clone(),
            signed_by: None,
            wanted_ca: None,
            answered: None,
            logged_failure: String::new(),
            settled: None,
        })
    }

    pub async fn run(mut self, consensus: Consensus<TokioRuntime>, mut stop: watch::Receiver<bool>) {
        let mut changes = consensus.watch_record();
        let state = |record: &Record| (record.trust.serial, record.removed_nodes.len(), record.nodes.len());
        loop {
            let record = changes.get();
            self.follow(&record);
            let followed = state(&record);
            // A held copy would make Raft clone the record for its next entry.
            drop(record);
            let wanted = self.wanted_ca.take();
            let asking = async {
                let Some(ca_pem) = wanted else { return crate::host::pace::next_beat(CHECK_EVERY).await };
                let asked = CertificateAsked {
                    ca_pem,
                    host: self.config.host.clone(),
                    local_address: self.config.local_address(),
                };
                let answer = keepers::ask_to_sign(&consensus, &self.peers, &asked).await;
                self.answered = Some((asked.ca_pem, answer));
            };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = changes.wait_until(|next| state(next) != followed) => if changed.is_err() { return },
                () = asking => {}
            }
        }
    }

    /// Brings the key list and the certificate in line with the record. A failure is logged once, and the next call tries again.
    pub fn follow(&mut self, record: &Record) {
        let (version, now) = ((record.revision, record.trust.serial), self.peers.clock().now());
        let is_settled = self.settled.is_some_and(|(of, at)| of == version && now.0.abs_diff(at.0) < DATES_EVERY_MS);
        if is_settled && self.peers.keys().equals(&self.saved.listed) {
            return;
        }
        // Both take effect in memory first. A full disk must not delay a removal, or let the certificate expire.
        self.peers.keys().merge(&record.listed_keys());
        self.peers
            .keys()
            .set_edges(record.network.edges.iter().map(|(id, edge)| (*id, edge.root_pem.clone())).collect());
        self.peers.keys().set_witness(record.witness.as_ref().map(|witness| (witness.id, witness.root_pem.as_str())));
        let certified = self.ensure_certificate(record);
        let saved = self.save_keys();
        let is_loaded = matches!((&certified, &saved), (Ok(true), Ok(())));
        if is_loaded {
            self.peers.note_trust_loaded(record.trust.serial);
        }
        let failure = certified.and(saved).and(self.save_identity()).err();
        self.settled = (is_loaded && failure.is_none()).then_some((version, now));
        let failure = failure.map(|error| format!("{error:#}")).unwrap_or_default();
        if failure != self.logged_failure && !failure.is_empty() {
            tracing::error!("this node's key list or certificate is not up to date: {failure}");
        }
        if self.wanted_ca.is_none() || !failure.is_empty() {
            self.logged_failure = failure;
        }
    }

    /// Returns whether the node now presents the certificate that the record asks for.
    fn ensure_certificate(&mut self, record: &Record) -> anyhow::Result<bool> {
        let Some(authorities) = record.authorities() else { return Ok(false) };
        let (ca, bundle) = (authorities.signer(), authorities.bundle());
        let mut hosts = self.config.certified_hosts();
        let recorded = record.nodes.get(&self.identity.node);
        if !self.peers.keys().is_enforced() {
            if !pki::names_host(&self.identity.cert_pem, &self.config.host)? {
                // Daemons of older builds verify the name in the record, which is the previous one until the change is recorded.
                hosts.extend(recorded.map(|node| node.host.clone()));
                self.sign(ca, bundle, &hosts, Lifetime::Century)?;
                tracing::info!(host = %self.config.host, "this node has a new address and a certificate for it");
            }
            return Ok(true);
        }
        // A new node replays old entries, whose CA may be retired. It keeps the certificate from its join until it has caught up.
        if !record.trust.keys_enforced || recorded.is_none() {
            return Ok(false);
        }
        let now = self.peers.clock().now();
        let has_same_cas = self.signed_by.as_deref() == Some(ca.cert_pem) && self.identity.ca_pem == bundle;
        if !has_same_cas || validity::needs_renewal(&self.identity.cert_pem, now) {
            if !record.is_excerpt() {
                self.sign(ca, bundle, &hosts, Lifetime::Month(now))?;
            } else if let Some((_, answer)) = self.answered.take().filter(|(by, _)| by == ca.cert_pem) {
                self.present(answer?, bundle)?;
            } else {
                self.wanted_ca = Some(ca.cert_pem.to_string());
                return Ok(false);
            }
            self.signed_by = Some(ca.cert_pem.to_string());
            tracing::info!(signed_at = %now, "this node has renewed its certificate");
        }
        Ok(true)
    }

    fn sign(
        &mut self,
        ca: Authority<'_>,
        bundle: String,
        hosts: &BTreeSet<String>,
        lifetime: Lifetime,
    ) -> anyhow::Result<()> {
        let cert_pem = node_leaf::sign(ca, self.identity.node, &self.peers.credentials().key, hosts, lifetime)?;
        self.present(cert_pem, bundle)
    }

    fn present(&mut self, cert_pem: String, bundle: String) -> anyhow::Result<()> {
        let renewed = NodeIdentity { cert_pem, ca_pem: bundle, ..self.identity.clone() };
        self.certificate.replace(&renewed.ca_pem, &renewed.pair())?;
        (self.identity, self.identity_is_saved) = (renewed, false);
        Ok(())
    }

    fn save_keys(&mut self) -> anyhow::Result<()> {
        let listed = self.peers.keys().listed();
        if listed != self.saved.listed {
            let newer = SavedKeys { listed, endorsements: self.saved.endorsements.clone() };
            newer.save(&self.layout)?;
            self.saved = newer;
        }
        Ok(())
    }

    /// Local commands and health checks read the deployment's CAs from the identity file.
    fn save_identity(&mut self) -> anyhow::Result<()> {
        if !self.identity_is_saved {
            files::write_json(&self.layout.identity(), &self.identity)
                .context("cannot save this node's new certificate")?;
            self.identity_is_saved = true;
        }
        Ok(())
    }
}

/// This node's own part of the trust in its report. The gateway's part is left at its default.
pub fn seen(peers: &Peers, record: &Record) -> TrustSeen {
    let own = peers.credentials();
    let me = own.signer.node();
    let is_recorded = record.trust.node_keys.contains_key(&me) && peers.keys().lists(me, &own.key);
    TrustSeen {
        serial: peers.trust_loaded(),
        root_pem: (record.has_format(ACCESS) && !is_recorded).then(|| own.signer.root_pem().to_string()),
        unrecorded_removals: peers.keys().removed_except(&record.removed_nodes, REMOVALS_MAX),
        clock: Some(peers.clock().uncorrected()),
        ..TrustSeen::default()
    }
}
