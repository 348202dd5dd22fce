//! Keeps a member's certificates in line with the record: its server certificate, the roots that it trusts, and the replication
//! certificate on disk. It needs only this node's copy of the record, so it works without a quorum.

use crate::host::files;
use crate::member::context::NodeContext;
use crate::member::instance_config::SetupError;
use crate::member::is_steady;
use crate::member::periodic::Periodic;
use crate::pki::PkiError;
use crate::pki::cluster::{CA_NAME, Leaf, LeafWanted, ReplicaSigner, issuers_of};
use pgstead_replication::instance::{EarlierLogins, ServerTls, TrustedIssuers};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::{ClientAccess, MemberReport, PostgresSeen};
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{MemberId, NodeId};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The shortest time between two searches for untrusted sessions, or for the gateways' role.
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Certificates {
    /// The file that keeps `leaf` across restarts of the daemon, so that a restart neither changes the key nor reloads Postgres.
    path: PathBuf,
    leaf: Option<Leaf>,
    wanted: Option<Wanted>,
    /// Set while sessions may exist whose issuer is no longer trusted.
    untrusted: Option<EarlierLogins>,
    /// Ends those sessions, and returns the next value of `untrusted`.
    ending: Periodic<Result<Option<EarlierLogins>, InstanceError>>,
    /// Whether the running Postgres has the gateways' role.
    has_role: bool,
    role_search: Periodic<Result<bool, InstanceError>>,
    serial: u64,
}

/// The certificates that the record asked for at one trust serial.
struct Wanted {
    serial: u64,
    /// The stage and the nodes' roots are kept, so that a turn without a change builds nothing from them.
    stage: TrustStage,
    roots: BTreeMap<NodeId, String>,
    tls: ServerTls,
    /// `None` while the member trusts only the cluster's CA.
    issuers: Option<TrustedIssuers>,
}

impl Certificates {
    /// Reads the member's saved leaf. An unreadable file only costs a new key.
    pub fn found(context: &NodeContext, member: MemberId) -> Self {
        let path = context.layout.member_leaf(member);
        let leaf = files::read_json(&path).ok().flatten();
        Self { path, leaf, ..Self::default() }
    }

    /// The certificates and roots that Postgres must have now. A leaf that is due is renewed first.
    pub fn calc_wanted(
        &mut self,
        context: &NodeContext,
        record: &Record,
        cluster: &ClusterRecord,
    ) -> Result<ServerTls, PkiError> {
        let (secrets, stage) = (&cluster.secrets, cluster.secrets.trust.stage);
        let (cert_pem, key_pem) = match stage.has_own_leaves() {
            true => self.ensure_leaf(context, record, cluster).map(|leaf| (leaf.cert_pem, leaf.key_pem))?,
            false => (secrets.server_cert_pem.clone(), secrets.server_key_pem.clone()),
        };
        let ca_pem = secrets.authorities().bundle();
        let roots = node_roots(context, record, cluster);
        if let Some(wanted) = &mut self.wanted
            && (wanted.stage, &wanted.tls.ca_pem, &wanted.tls.cert_pem) == (stage, &ca_pem, &cert_pem)
            && wanted
                .roots
                .iter()
                .map(|(node, root)| (*node, root.as_str()))
                .eq(roots.iter().map(|(node, root)| (*node, *root)))
        {
            wanted.serial = record.trust.serial;
            return Ok(wanted.tls.clone());
        }
        let (client_roots_pem, issuers) = calc_trusted(stage, &ca_pem, &roots).unzip();
        let before = self.wanted.as_ref().and_then(|wanted| wanted.issuers.as_ref());
        if issuers.as_ref().is_some_and(|issuers| before.is_none_or(|before| drops_any(before, issuers))) {
            self.untrusted = Some(EarlierLogins::default());
        }
        // A search for the previous issuers proves nothing now, and would end the sessions of new ones.
        self.ending = Periodic::default();
        let tls = ServerTls { ca_pem, cert_pem, key_pem, client_roots_pem };
        let roots = roots.into_iter().map(|(node, root)| (node, root.to_string())).collect();
        self.wanted = Some(Wanted { serial: record.trust.serial, stage, roots, tls: tls.clone(), issuers });
        Ok(tls)
    }

    fn ensure_leaf(
        &mut self,
        context: &NodeContext,
        record: &Record,
        cluster: &ClusterRecord,
    ) -> Result<Leaf, PkiError> {
        // After a change of address, others use the recorded host until the record has the new one.
        let recorded = record.nodes.get(&context.signer.node()).map(|node| &node.host);
        let under_domain = record.network.member_names(&cluster.spec.name);
        let wanted = LeafWanted::of(cluster, recorded.into_iter().chain([&context.config.host]).chain(&under_domain));
        let now = context.peers.clock().now();
        if let Some(leaf) = self.leaf.as_ref().filter(|leaf| leaf.is_current(&wanted, now)) {
            return Ok(leaf.clone());
        }
        let leaf = Leaf::sign(&wanted, self.leaf.as_ref(), now)?;
        // A full disk must not stop a renewal. The next daemon then signs the leaf again.
        if let Err(error) = files::write_json(&self.path, &leaf) {
            tracing::warn!(cluster = %cluster.spec.name, %error, "cannot save the member's certificate; is the disk of data_dir full?");
        }
        tracing::info!(cluster = %cluster.spec.name, "signed a server certificate for this node's member");
        self.leaf = Some(leaf.clone());
        Ok(leaf)
    }

    /// The newest trust serial that is verified to be in effect.
    pub fn serial(&self) -> u64 {
        self.serial
    }

    /// Does the work that follows a reload. Its queries run in the background, and at rest there are none. A new replication certificate
    /// must not overtake a promise, so the loop waits for that.
    pub async fn settle(
        &mut self,
        context: &NodeContext,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        wake: &Arc<Notify>,
    ) -> Result<(), SetupError> {
        if seen.as_primary().is_none() && seen.as_standby().is_none() {
            (self.has_role, self.role_search, self.ending) = Default::default();
        }
        let Some(wanted) = self.wanted.as_ref().filter(|wanted| wanted.tls == instance.config().tls) else {
            return Ok(());
        };
        match &seen.postgres {
            // The next start writes the present files, and removes all replication certificates.
            PostgresSeen::Down { .. } => {
                (self.serial, self.untrusted) = (wanted.serial, None);
                return Ok(());
            }
            // A removed node's WAL senders must not wait for the sessions that the rules for clients refuse.
            PostgresSeen::Primary(_) | PostgresSeen::Standby(_) if instance.has_loaded_certificates().await => {}
            _ => return Ok(()),
        }
        if let Some(left) = self.ending.take() {
            self.untrusted = left?;
        }
        if let (Some(issuers), Some(earlier)) = (&wanted.issuers, &self.untrusted) {
            if self.ending.is_due(ASK_EVERY) {
                let (instance, issuers, mut earlier) = (instance.clone(), issuers.clone(), earlier.clone());
                self.ending.start(Some(wake), async move {
                    Ok((!instance.end_untrusted_sessions(&issuers, &mut earlier).await?).then_some(earlier))
                });
            }
            return Ok(());
        }
        // A standby looks for the role in every stage, so that it need not do so after a promotion. A new leader repairs the role itself.
        let is_open = seen.as_primary().is_none_or(|primary| primary.access == ClientAccess::Open);
        let may_look = wanted.issuers.is_some() && cluster.has_stable_roles() && is_steady(seen) && is_open;
        let needs_role = cluster.secrets.trust.stage == TrustStage::BothTrusted;
        self.has_role |= self.role_search.take().transpose()? == Some(true);
        if may_look && !self.has_role && self.role_search.is_due(ASK_EVERY) {
            let instance = instance.clone();
            self.role_search.start(needs_role.then_some(wake), async move { instance.has_gateway_role().await });
        }
        if self.serial != wanted.serial
            && (!needs_role || (may_look && self.has_role))
            && instance.has_loaded_config().await
            && ensure_upstream_issuer(context, instance, cluster, seen).await?
        {
            self.serial = wanted.serial;
        }
        Ok(())
    }

    /// Removes the saved leaf of a member that has left this node.
    pub fn remove(&self) -> io::Result<()> {
        files::ensure_removed(&self.path)
    }
}

/// Replaces the replication certificate on disk if its signer is outdated. Returns true if the next reconnect will use the right one.
async fn ensure_upstream_issuer(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    seen: &MemberReport,
) -> Result<bool, SetupError> {
    let signer = ReplicaSigner::of(&cluster.secrets, &context.signer);
    let Some(held) = instance.upstream_certificate().await?.filter(|held| !signer.is_issuer_of(&held.cert_pem)) else {
        return Ok(true);
    };
    // Never sign for an epoch that the member has promised to leave. Its next step removes the certificate.
    if seen.promised > held.epoch {
        return Ok(false);
    }
    let cert_pem = signer.certify(&held.key_pem, instance.config().incarnation, held.epoch)?;
    Ok(instance.replace_upstream_certificate(&held, &cert_pem).await?)
}

/// The roots of the nodes that may log in. The key list may know of a removal that the record has lost in a quorum recovery.
fn node_roots<'a>(context: &'a NodeContext, record: &'a Record, cluster: &ClusterRecord) -> BTreeMap<NodeId, &'a str> {
    let keys = context.peers.keys();
    let trusted = record.trusted_nodes(cluster).into_iter().filter(|node| !keys.is_removed(*node));
    let root_of = |node: NodeId| Some((node, record.trust.node_keys.get(&node)?.root_pem.as_str()));
    let mut roots: BTreeMap<NodeId, &str> = trusted.filter_map(root_of).collect();
    // Postgres does not start with an empty `ssl_ca_file`.
    roots.entry(context.signer.node()).or_insert(context.signer.root_pem());
    roots
}

/// The content of `ssl_ca_file` and the issuers that it admits. `None` in the stage `Shared`.
fn calc_trusted(stage: TrustStage, bundle: &str, roots: &BTreeMap<NodeId, &str>) -> Option<(String, TrustedIssuers)> {
    let ca = match stage {
        TrustStage::Shared => return None,
        TrustStage::BothTrusted | TrustStage::OwnLeaves => Some(bundle),
        TrustStage::NodeKeys => None,
    };
    let pem: String =
        ca.into_iter().chain(roots.values().copied()).map(|pem| format!("{}\n", pem.trim_end())).collect();
    let names = roots.keys().copied().flat_map(issuers_of).collect();
    Some((pem, TrustedIssuers { names, prefix: ca.map(|_| format!("/CN={CA_NAME}")) }))
}

fn drops_any(before: &TrustedIssuers, now: &TrustedIssuers) -> bool {
    !before.names.is_subset(&now.names) || (before.prefix.is_some() && now.prefix.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trusted(stage: TrustStage, nodes: &[u128]) -> Option<(String, TrustedIssuers)> {
        calc_trusted(stage, "ca", &nodes.iter().map(|node| (NodeId::from_u128(*node), "root\n")).collect())
    }

    #[test]
    fn the_clusters_ca_leaves_the_roots_in_the_last_stage() {
        let roots = |stage| trusted(stage, &[1, 2]).map(|(pem, _)| pem);
        assert_eq!(roots(TrustStage::Shared), None);
        assert_eq!(roots(TrustStage::BothTrusted).unwrap(), "ca\nroot\nroot\n");
        assert_eq!(roots(TrustStage::OwnLeaves), roots(TrustStage::BothTrusted));
        assert_eq!(roots(TrustStage::NodeKeys).unwrap(), "root\nroot\n");
    }

    #[test]
    fn sessions_are_checked_after_a_removal_and_not_after_a_join() {
        let issuers = |stage, nodes: &[u128]| trusted(stage, nodes).unwrap().1;
        let two = issuers(TrustStage::NodeKeys, &[1, 2]);
        assert!(!drops_any(&two, &issuers(TrustStage::NodeKeys, &[1, 2, 3])));
        assert!(drops_any(&two, &issuers(TrustStage::NodeKeys, &[1, 3])));
        assert!(drops_any(&issuers(TrustStage::OwnLeaves, &[1, 2]), &two));
    }
}
