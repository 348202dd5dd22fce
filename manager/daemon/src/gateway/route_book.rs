//! Keeps a node's routes in line with its record and the newest directory. It derives only the routes that a change can affect.

use super::leaves::Leaves;
use super::routes::{self, Here};
use crate::pki::cluster::LeafWanted;
use pgstead_types::links::Link;
use pgstead_types::network::directory::{Directory, DirectoryVersion, IssuedDirectory};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::routes::ClusterRoute;
use pgstead_types::routes::changes::RouteSet;
use pgstead_types::{ClusterId, RecoveryId, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct RouteBook {
    /// Has the configured host, which the record may not have yet.
    configured: Here,
    /// The record of the last update, and its own directory.
    record: Arc<Record>,
    directory: Directory,
    routes: RouteSet,
    /// The names that a user's certificate serves depend on the hosts of all nodes.
    with_own_certificate: BTreeSet<ClusterId>,
    pub leaves: Leaves,
}

impl RouteBook {
    pub fn new(configured: Here) -> Self {
        let (record, directory, routes, with_own_certificate, leaves) = Default::default();
        Self { configured, record, directory, routes, with_own_certificate, leaves }
    }

    /// Returns the routes without the lines, or `None` until the record has this node. `offered` is the newest directory of any host.
    pub fn update(
        &mut self,
        record: Arc<Record>,
        recovery: Option<RecoveryId>,
        offered: &IssuedDirectory,
        now: WallTime,
    ) -> Option<RouteSet> {
        let me = self.configured.node;
        let here = Here { host: record.nodes.get(&me)?.host.clone(), ..self.configured.clone() };
        self.directory = record.directory_after(&self.record, &self.directory);
        let version = DirectoryVersion { recovery, revision: record.revision };
        let own = IssuedDirectory { version, by: me, directory: self.directory.clone() };
        let is_newer = offered.version.revision > record.revision && !record.is_locked_out(offered.by);
        let newest = if is_newer { offered } else { &own };

        let mut affected = self.calc_affected(&record, &newest.directory);
        affected.extend(self.leaves.begin_round());
        for id in affected {
            let served = record
                .clusters
                .get(&id)
                .filter(|cluster| !cluster.lifecycle.is_deleting() && record.serves(me, cluster));
            if !served.is_some_and(|cluster| cluster.secrets.trust.stage.has_own_leaves()) {
                self.leaves.forget(id);
            }
            match served.is_some_and(|cluster| cluster.secrets.trust.certificate.is_some()) {
                true => self.with_own_certificate.insert(id),
                false => self.with_own_certificate.remove(&id),
            };
            let route = served.map(|cluster| self.derive(&record, cluster, &newest.directory, &here, now));
            self.routes.clusters.ensure(id, route);
        }
        self.routes = RouteSet {
            revision: record.revision,
            clusters: self.routes.clusters.clone(),
            // The gateway repeats the serial as proof that it has loaded the record's certificates.
            trust_serial: if self.leaves.are_current() { record.trust.serial } else { self.routes.trust_serial },
            signer: record.trust.node_keys.contains_key(&me).then(|| here.signer.clone()),
            ..routes::of_edge(newest, &here)
        };
        self.record = record;
        Some(self.routes.clone())
    }

    /// The clusters whose route may differ from that of the last update.
    fn calc_affected(&self, record: &Record, directory: &Directory) -> BTreeSet<ClusterId> {
        let (old, before) = (&*self.record, &self.routes.network.directory);
        let mut affected: BTreeSet<ClusterId> = record.clusters.changed_since(&old.clusters).collect();
        affected.extend(directory.clusters.differing_from(&before.clusters));
        affected
            .extend([record, old].into_iter().flat_map(|of| of.links.values().filter_map(Link::cluster_in_cutover)));
        let moves_a_host = directory.nodes.differing_from(&before.nodes).any(|id| {
            let [was, is] = [before, directory]
                .map(|of| of.nodes.get(&id).map(|node| (&node.host, node.client_address, &node.region)));
            was != is && (was.is_some() || !directory.has_workers())
        });
        let [own_host, own_host_before] =
            [record, old].map(|of| of.nodes.get(&self.configured.node).map(|node| (&node.host, node.client_address)));
        if moves_a_host
            || own_host != own_host_before
            || certified(directory) != certified(before)
            || record.keepers != old.keepers
            || record.trust.lock_outs != old.trust.lock_outs
        {
            affected.extend(record.clusters.keys());
        } else if !record.nodes.same_as(&old.nodes) {
            affected.extend(&self.with_own_certificate);
        }
        affected
    }

    fn derive(
        &mut self,
        record: &Record,
        cluster: &ClusterRecord,
        directory: &Directory,
        here: &Here,
        now: WallTime,
    ) -> ClusterRoute {
        let mut keys = None;
        if cluster.secrets.trust.stage.has_own_leaves() {
            let mut dialled = directory.gateway_names(cluster.id);
            dialled.extend(record.nodes.get(&here.node).and_then(|node| Some(node.client_address?.to_string())));
            let wanted = LeafWanted::of(cluster, [&here.host, &self.configured.host].into_iter().chain(&dialled));
            let renewed = self.leaves.renew(cluster.id, &wanted, now).map(|leaf| (leaf.cert_pem, leaf.key_pem));
            let held = self.routes.clusters.get(&cluster.id);
            keys = renewed.or_else(|| held.map(|held| (held.certificate_pem.clone(), held.key_pem.clone())));
        }
        let shared = || (cluster.secrets.server_cert_pem.clone(), cluster.secrets.server_key_pem.clone());
        routes::route(record, cluster, directory, here, keys.unwrap_or_else(shared))
    }
}

/// The settings from which the certificates of all clusters take names.
fn certified(directory: &Directory) -> impl PartialEq + '_ {
    let settings = &directory.settings;
    (&directory.keepers, &settings.domain, &settings.addresses, &settings.edges, settings.is_unused())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::files::Layout;
    use pgstead_api::fake::{APP, node, record};
    use pgstead_types::record::NodeRecord;
    use pgstead_types::routes::{GatewaySigner, Routes};
    use pgstead_types::trust::cluster::TrustStage;
    use pgstead_types::{Epoch, NodeId, Secret};

    const NOW: WallTime = WallTime(1_800_000_000_000);

    fn book(node: NodeId) -> RouteBook {
        let signer = GatewaySigner { certificate_pem: String::new(), key_pem: Secret::new("") };
        let layout = Layout::new(std::path::Path::new("/data"));
        RouteBook::new(Here { node, host: "db1".into(), listen: None, dns_listen: None, signer, layout })
    }

    /// Node 1 is the only keeper.
    fn fleet(clusters: u128) -> Record {
        let (mut record, ca) = (record(), crate::pki::authority::make_ca_at("ca", NOW).unwrap());
        let secrets = &mut record.clusters.get_mut(&APP).unwrap().secrets;
        (secrets.ca_cert_pem, secrets.ca_key_pem, secrets.trust.stage) =
            (ca.cert_pem, ca.key_pem, TrustStage::NodeKeys);
        let app = record.clusters[&APP].clone();
        let ids = (1..clusters).map(|number| ClusterId::from_u128(1_000_000 + number));
        record.clusters.extend(ids.map(|id| (id, ClusterRecord { id, ..app.clone() })));
        record.keepers.chosen = [node(1)].into();
        record
    }

    fn join(record: &mut Record) {
        let worker = NodeRecord { id: node(9), host: "n9.example".into(), ..record.nodes[&node(1)].clone() };
        record.nodes.insert(worker.id, worker);
        record.trust.serial += 1;
    }

    fn update(book: &mut RouteBook, record: &Record) -> RouteSet {
        let routes = book.update(Arc::new(record.clone()), None, &IssuedDirectory::default(), NOW).unwrap();
        assert_eq!(routes.network.directory, record.directory());
        routes
    }

    /// The number of routes that are derived, and the line that the gateway gets.
    fn cost(book: &mut RouteBook, record: &Record) -> (usize, String) {
        let (before, derived) = (book.routes.clone(), book.calc_affected(record, &record.directory()).len());
        let next = update(book, record);
        let line = next.change_line(&before).unwrap();
        assert_eq!(RouteSet::read_line(&line, Some(&before)).unwrap(), next);
        assert!(RouteSet::read_line(&line, None).is_err());
        (derived, String::from_utf8(line).unwrap())
    }

    #[test]
    fn a_change_and_a_join_cost_the_same_at_any_number_of_clusters_and_send_no_key() {
        let [few, many] = [2, 1000].map(|clusters| {
            let (mut record, mut book) = (fleet(clusters), book(node(1)));
            let whole: Routes = serde_json::from_slice(&update(&mut book, &record).whole_line()).unwrap();
            assert_eq!(RouteSet::from(whole), book.routes, "gateways of earlier builds read this form");
            record.clusters.get_mut(&APP).unwrap().epoch = Epoch(77);
            let changed = cost(&mut book, &record);
            join(&mut record);
            let joined = cost(&mut book, &record);
            record.clusters.remove(&APP);
            [changed, joined, cost(&mut book, &record)]
        });
        assert_eq!(few, many);
        assert!(many.iter().all(|(_, line)| line.len() < 2500 && !line.contains("BEGIN")), "{many:?}");
        assert_eq!(many.map(|(derived, _)| derived), [1, 0, 1]);
    }

    #[test]
    fn new_names_are_signed_in_rounds_and_only_the_last_round_confirms_the_serial() {
        let (mut record, mut book) = (fleet(40), book(node(1)));
        let mut before = update(&mut book, &record);
        (record.network.domain, record.trust.serial) = (Some("pg.internal".into()), 99);
        let rounds = [(); 4].map(|()| {
            let next = update(&mut book, &record);
            let signed = next.clusters.differing_from(&before.clusters).count();
            before = next;
            (signed, before.trust_serial == 99)
        });
        assert_eq!(rounds, [(16, false), (16, false), (8, true), (0, true)]);
    }

    #[test]
    fn a_worker_is_trusted_and_gets_keys_only_for_its_own_clusters() {
        let mut record = fleet(1);
        join(&mut record);
        assert_eq!([2, 9].map(|number| update(&mut book(node(number)), &record).clusters.len()), [1, 0]);
        assert_eq!(record.trusted_nodes(&record.clusters[&APP]), [1, 2, 3].map(node).into());
        assert!(!record.directory().gateway_names(APP).contains("n9.example"));
        record.keepers.former.insert(node(9));
        assert!(record.directory().gateway_names(APP).contains("n9.example"));
    }

    #[test]
    fn a_peers_newer_directory_counts_until_the_record_has_caught_up() {
        let (mut record, mut book) = (fleet(1), book(node(1)));
        let mut offered = record.issue_directory(None, node(2));
        offered.version.revision += 5;
        offered.directory.clusters.get_mut(&APP).unwrap().leader = None;
        for (ahead, has_leader) in [(5, false), (0, true)] {
            record.revision = offered.version.revision - ahead;
            let routes = book.update(Arc::new(record.clone()), None, &offered, NOW).unwrap();
            assert_eq!(
                (routes.directory_revision - routes.revision, routes.clusters[&APP].leader.is_some()),
                (ahead, has_leader)
            );
        }
    }
}
