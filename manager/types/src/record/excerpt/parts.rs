//! Selects the fields of the record that reach a worker. A field that is not named here stays on the keepers.

use crate::ids::{ClusterId, NodeId};
use crate::links::{Link, LinkEnd};
use crate::record::{ClusterRecord, Deployment, Record, Source};
use crate::secret::Secret;
use crate::server_address::ServerAddress;
use crate::trust::authority::Rotation;
use crate::trust::deployment::DeploymentTrust;
use crate::trust::lock_out::{FollowUp, LockOuts};
use std::collections::{BTreeMap, BTreeSet};

/// A worker reads events only to see that its own recent reports were recorded.
pub(super) const OWN_EVENTS_MAX: usize = 256;

/// The settings of the common part.
pub(super) fn settings(record: &Record) -> Record {
    let without_secrets =
        |held| Deployment { ca_key_pem: Secret::default(), admin_token_sha256: String::new(), ..held };
    let (trust, denied) = (&record.trust, record.trust.lock_outs.denied_addresses());
    let open = denied.into_iter().map(|address| FollowUp::Deny { address }).collect();
    Record {
        deployment: record.deployment.clone().map(without_secrets),
        removed_nodes: record.removed_nodes.clone(),
        form: record.form,
        pause: record.pause.clone(),
        patience: record.patience.clone(),
        maintenance: record.maintenance.clone(),
        images: record.images.clone(),
        keepers: record.keepers.clone(),
        network: record.network.clone(),
        trust: DeploymentTrust {
            serial: trust.serial,
            keys_enforced: trust.keys_enforced,
            enforced_serial: trust.enforced_serial,
            gateways_rebind: trust.gateways_rebind,
            rotation: trust.rotation.clone().map(|held| Rotation { next_key_pem: Secret::default(), ..held }),
            lock_outs: LockOuts { all: trust.lock_outs.all.clone(), open, ..LockOuts::default() },
            ..DeploymentTrust::default()
        },
        ..Record::default()
    }
}

/// The other side of a rollback, an upgrade or a table recovery, whose record the cluster's members read.
pub(super) fn partners(cluster: &ClusterRecord) -> impl Iterator<Item = ClusterId> {
    let source = match cluster.source() {
        Some(Source::Cluster(id)) => Some(*id),
        _ => None,
    };
    let copy = cluster.running_recovery().map(|recovery| recovery.copy);
    let recovery = copy.or(cluster.recovers().map(|asked| asked.into));
    source.into_iter().chain(cluster.aside.map(|aside| aside.to)).chain(recovery)
}

fn repositories(cluster: &ClusterRecord) -> impl Iterator<Item = &String> {
    let source = match cluster.source() {
        Some(Source::Repository(source)) => Some(&source.repository),
        _ => None,
    };
    let caught_up = cluster.forked.as_ref().and_then(|forked| forked.catch_up.as_ref()).map(|from| &from.repository);
    let restored = cluster.restored.as_ref().map(|from| &from.repository);
    cluster.spec.repositories.iter().chain(source).chain(caught_up).chain(restored)
}

/// The own part of `node`, with the events from the number `first_event` on.
pub(super) fn own(record: &Record, node: NodeId, first_event: u64) -> Record {
    let hosted = || record.held_on(node).map(|(cluster, _)| cluster);
    let ids: BTreeSet<ClusterId> = hosted().map(|cluster| cluster.id).collect();
    let upgrades =
        record.upgrades.iter().filter(|(_, held)| held.is_running() && ids.iter().any(|id| held.involves(*id)));
    let links = record.links.values().filter(|link| link.clusters().any(|end| ids.contains(&end)));
    let mut part = Record {
        repositories: pick(&record.repositories, hosted().flat_map(repositories)),
        imports: pick(&record.imports, ids.iter()),
        promotions: pick(&record.promotions, ids.iter()),
        upgrades: upgrades.map(|(id, upgrade)| (*id, upgrade.clone())).collect(),
        links: links.map(|link| (link.id, without_logins(link))).collect(),
        ..Record::default()
    };
    for id in hosted().flat_map(partners).chain(ids.iter().copied()) {
        if let Some(cluster) = record.clusters.get_shared(&id) {
            part.clusters.insert_shared(id, cluster.clone());
        }
    }
    let newest = record.events.iter().rev().take_while(|event| event.sequence >= first_event);
    for event in newest.filter(|event| event.cluster.is_some_and(|id| ids.contains(&id))).take(OWN_EVENTS_MAX) {
        part.events.push_front(event.clone());
    }
    part
}

/// Whether the two records agree in the fields of an own part, apart from clusters and events.
pub(super) fn have_same_attachments(a: &Record, b: &Record) -> bool {
    (&a.repositories, &a.imports, &a.promotions, &a.upgrades, &a.links)
        == (&b.repositories, &b.imports, &b.promotions, &b.upgrades, &b.links)
}

/// Gives `record` those fields of `from`.
pub(super) fn copy_attachments(record: &mut Record, from: &Record) {
    record.repositories.clone_from(&from.repositories);
    record.imports.clone_from(&from.imports);
    record.promotions.clone_from(&from.promotions);
    record.upgrades.clone_from(&from.upgrades);
    record.links.clone_from(&from.links);
}

/// A member needs only the name of the link's role, and the hosts that its filter must admit. The logins would open the link's other end.
fn without_logins(link: &Link) -> Link {
    let from = match &link.from {
        LinkEnd::Cluster(id) => LinkEnd::Cluster(*id),
        LinkEnd::Server(server) => LinkEnd::Server(ServerAddress { hosts: server.hosts.clone(), ..Default::default() }),
    };
    Link { from, secret: Secret::default(), ..link.clone() }
}

fn pick<'a, K: Ord + Clone + 'a, V: Clone>(all: &BTreeMap<K, V>, keys: impl Iterator<Item = &'a K>) -> BTreeMap<K, V> {
    keys.filter_map(|key| Some((key.clone(), all.get(key)?.clone()))).collect()
}
