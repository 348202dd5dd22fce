//! Tests how long a phase holds clients, when a session is cut, and which routes are accepted.

use super::*;
use crate::route_watches::RouteWatches;
use pgstead_types::RecoveryId;
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::routes::Routes;
use pgstead_types::routes::sessions::PlannedChange;
use pgstead_types::{MemberId, Secret};

fn endpoint(number: u128) -> Endpoint {
    Endpoint { member: MemberId::from_u128(number), host: format!("127.0.0.{number}"), port: 5432, local_address: None }
}

fn routes(revision: u64, epoch: u64, leader: Option<u128>, replicas: &[u128]) -> Routes {
    static PEMS: std::sync::LazyLock<(String, String)> = std::sync::LazyLock::new(|| {
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".into()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    });
    let route = ClusterRoute {
        cluster: ClusterId::from_u128(1),
        name: "app".into(),
        epoch: Epoch(epoch),
        read_write: "127.0.0.1:6000".into(),
        read_only: "127.0.0.1:6001".into(),
        leader: leader.map(endpoint),
        replicas: replicas.iter().copied().map(endpoint).collect(),
        closed: None,
        certificate_pem: PEMS.0.clone(),
        key_pem: Secret::new(PEMS.1.clone()),
        ca_pem: PEMS.0.clone(),
        access: Default::default(),
        sessions: Default::default(),
    };
    Routes { version: 1, revision, clusters: vec![route], ..Routes::default() }
}

impl RouteTable {
    /// The next table, and the reasons for its unusable certificates.
    fn after(&self, routes: &Routes) -> Result<(Self, Vec<String>), Refusal> {
        let next = self.try_next(routes.clone().into())?;
        let errors = next.unusable.values().flatten().map(|(_, why)| why.clone()).collect();
        Ok((next, errors))
    }
}

fn table(routes: &Routes) -> RouteTable {
    let (table, errors) = RouteTable::default().after(routes).unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    table
}

fn cluster(table: &RouteTable) -> &Cluster {
    &table.clusters[&ClusterId::from_u128(1)]
}

#[test]
fn a_phase_holds_the_leaders_clients_for_a_bounded_time_from_its_first_sight() {
    let parking = |revision, step| {
        let mut routes = routes(revision, 1, Some(1), &[2]);
        let change = PlannedChange { step, leader: Some(LeaderPhase::Parking), leaving: Default::default() };
        routes.clusters[0].sessions.change = Some(change);
        routes
    };
    let first = table(&parking(1, 7));
    let (ends, now) = (cluster(&first).hold_ends().unwrap(), Tick::now());
    let [leader, standby] = [1, 2].map(|number| cluster(&first).target_at(&endpoint(number)).unwrap());
    assert!(cluster(&first).holds(&leader, now) && !cluster(&first).holds(&standby, now));
    assert!(!cluster(&first).holds(&leader, ends) && cluster(&first).phase(ends).is_none());
    assert_eq!(cluster(&first.after(&parking(2, 7)).unwrap().0).hold_ends(), Some(ends));
    assert!(cluster(&first.after(&parking(2, 8)).unwrap().0).hold_ends() > Some(ends));
}

#[test]
fn a_session_with_the_leader_ends_with_its_epoch() {
    let before = table(&routes(1, 1, Some(1), &[2]));
    let target = cluster(&before).target_at(&endpoint(1)).unwrap();
    for (after, serves) in [
        (routes(2, 1, Some(1), &[]), true),
        (routes(2, 2, Some(1), &[]), false),
        (routes(2, 1, None, &[]), false),
        (routes(2, 1, Some(2), &[1]), false),
    ] {
        assert_eq!(cluster(&table(&after)).still_serves(&target), serves, "{after:?}");
    }
}

#[test]
fn a_session_with_a_replica_ends_when_it_is_none_any_more() {
    let before = table(&routes(1, 1, Some(1), &[2]));
    let target = cluster(&before).target_at(&endpoint(2)).unwrap();
    assert!(cluster(&table(&routes(2, 2, Some(3), &[2]))).still_serves(&target));
    assert!(!cluster(&table(&routes(2, 1, Some(1), &[3]))).still_serves(&target));
}

#[test]
fn newer_versions_and_older_revisions_are_refused() {
    let table = table(&routes(5, 1, Some(1), &[]));
    let newer = Routes { version: 2, ..routes(6, 1, None, &[]) };
    assert_eq!(table.after(&newer).err(), Some(Refusal::NewerVersion(2)));
    assert_eq!(table.after(&routes(4, 1, None, &[])).err(), Some(Refusal::Stale { found: 4, current: 5 }));
    assert!(table.after(&routes(5, 1, None, &[])).is_ok(), "the same revision may say more");
}

#[test]
fn a_broken_certificate_leaves_the_one_before_in_use() {
    let table = table(&routes(1, 1, Some(1), &[]));
    let mut broken = routes(2, 1, Some(1), &[]);
    broken.clusters[0].certificate_pem = "none".into();
    let (next, errors) = table.after(&broken).unwrap();
    assert_eq!(errors.len(), 1);
    assert!(cluster(&next).tls.is_some());
    let (first, _) = RouteTable::default().after(&broken).unwrap();
    assert!(cluster(&first).target_at(&endpoint(1)).is_none());
}

#[test]
fn a_trust_serial_is_confirmed_only_when_all_certificates_are_loaded() {
    let good = Routes { trust_serial: 3, ..routes(1, 1, Some(1), &[]) };
    let mut broken_ca = Routes { trust_serial: 4, ..good.clone() };
    broken_ca.clusters[0].ca_pem = "none".into();
    let signer = pgstead_types::routes::GatewaySigner { certificate_pem: "none".into(), key_pem: Secret::new("none") };
    for broken in [broken_ca, Routes { trust_serial: 4, signer: Some(signer), ..good.clone() }] {
        let mut table = table(&good);
        for _ in 0..2 {
            let (next, errors) = table.after(&broken).unwrap();
            assert_eq!((next.trust_serial, errors.len()), (3, 1));
            table = next;
        }
        assert_eq!(table.after(&Routes { trust_serial: 5, ..good.clone() }).unwrap().0.trust_serial, 5);
    }
}

#[test]
fn a_peers_newer_directory_stays_until_the_record_moves_on_or_is_recovered() {
    let from_peer = |directory_revision| Routes { directory_revision, ..routes(5, 2, Some(2), &[]) };
    let table = table(&from_peer(9));
    let refusal = |routes: &Routes| table.after(routes).err();
    assert_eq!(refusal(&routes(5, 1, Some(1), &[])), Some(Refusal::Stale { found: 5, current: 9 }));
    assert_eq!(refusal(&from_peer(8)), Some(Refusal::Stale { found: 8, current: 9 }));
    assert_eq!([refusal(&from_peer(9)), refusal(&routes(6, 1, None, &[]))], [None, None]);
    assert_eq!(refusal(&Routes { recovery: Some(RecoveryId::from_u128(1)), ..routes(3, 1001, None, &[]) }), None);
}

#[test]
fn a_change_rebuilds_and_wakes_only_its_cluster_and_a_join_none() {
    let mut many = routes(1, 1, Some(1), &[2]);
    let shared_only = ClusterRoute { read_write: String::new(), read_only: String::new(), ..many.clusters[0].clone() };
    many.clusters.extend((2..300).map(|id| ClusterRoute { cluster: ClusterId::from_u128(id), ..shared_only.clone() }));
    let (all, watches) = (tokio::sync::watch::Sender::new(Arc::new(table(&many))), RouteWatches::default());
    assert_eq!(all.borrow().ports.changed_since(&PortMap::default()).len(), 2);
    let ids = [1, 2].map(ClusterId::from_u128);
    let effects = |change: &dyn Fn(&mut RouteSet)| {
        let waiting = ids.map(|id| watches.subscribe(&all, Some(id)));
        let [before, next] = watches.put(&all, |table| {
            let mut routes = table.source.clone();
            change(&mut routes);
            table.try_next(routes).unwrap()
        });
        assert!(next.ports.changed_since(&before.ports).is_empty());
        (next.clusters.changed_since(&before.clusters).count(), waiting.map(|watch| watch.has_changed().unwrap()))
    };
    assert_eq!(effects(&|routes| routes.clusters.get_mut(&ids[0]).unwrap().leader = None), (1, [true, false]));
    let node = pgstead_types::NodeId::from_u128(9);
    assert_eq!(
        effects(&|routes| routes.network.directory.nodes.ensure(node, Some(Default::default()))),
        (0, [false; 2])
    );
    assert!(cluster(&all.borrow()).network().directory.nodes.contains_key(&node));
    assert_eq!(effects(&|routes| routes.network.directory.nodes.clear()), (0, [true; 2]));
}

#[test]
fn a_worker_listens_only_for_clusters_whose_strings_may_name_it_and_ports_follow_a_swap() {
    let [here, keeper] = [1, 2].map(pgstead_types::NodeId::from_u128);
    let mut routes = RouteSet::default();
    (routes.network.here, routes.network.listen_host) = (here, "h".into());
    routes.network.directory.nodes = [here, keeper].map(|id| (id, DirectoryNode::default())).into();
    routes.network.directory.keepers.present = [keeper].into();
    let [one, other] = [1, 2].map(ClusterId::from_u128);
    let at = |port| DirectoryCluster { read_write_port: port, read_only_port: port + 1, ..Default::default() };
    let mut table = RouteTable::default();
    let mut served = |routes: &RouteSet| {
        table = table.try_next(routes.clone()).unwrap();
        ["h:10", "h:20"].map(|address| table.served_at(address))
    };
    routes.network.directory.clusters =
        [(one, DirectoryCluster { former_nodes: vec![here], ..at(10) }), (other, at(20))].into();
    assert_eq!(served(&routes), [Some(one), None]);
    routes.network.directory.keepers.former = [here].into();
    assert_eq!(served(&routes), [Some(one), Some(other)]);
    routes.network.directory.clusters = [(one, at(20)), (other, at(10))].into();
    assert_eq!(served(&routes), [Some(other), Some(one)]);
}
