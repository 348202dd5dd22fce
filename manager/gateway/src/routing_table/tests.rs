//! Tests how long a phase holds clients, when a session is cut, and which routes are accepted.

use super::*;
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

fn table(routes: &Routes) -> RouteTable {
    let (table, errors) = RouteTable::default().try_next(routes).unwrap();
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
    assert_eq!(cluster(&first.try_next(&parking(2, 7)).unwrap().0).hold_ends(), Some(ends));
    assert!(cluster(&first.try_next(&parking(2, 8)).unwrap().0).hold_ends() > Some(ends));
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
    assert_eq!(table.try_next(&newer).err(), Some(Refusal::NewerVersion(2)));
    assert_eq!(table.try_next(&routes(4, 1, None, &[])).err(), Some(Refusal::Stale { found: 4, current: 5 }));
    assert!(table.try_next(&routes(5, 1, None, &[])).is_ok(), "the same revision may say more");
}

#[test]
fn a_broken_certificate_leaves_the_one_before_in_use() {
    let table = table(&routes(1, 1, Some(1), &[]));
    let mut broken = routes(2, 1, Some(1), &[]);
    broken.clusters[0].certificate_pem = "none".into();
    let (next, errors) = table.try_next(&broken).unwrap();
    assert_eq!(errors.len(), 1);
    assert!(cluster(&next).tls.is_some());
    let (first, _) = RouteTable::default().try_next(&broken).unwrap();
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
            let (next, errors) = table.try_next(&broken).unwrap();
            assert_eq!((next.trust_serial, errors.len()), (3, 1));
            table = next;
        }
        assert_eq!(table.try_next(&Routes { trust_serial: 5, ..good.clone() }).unwrap().0.trust_serial, 5);
    }
}

#[test]
fn a_peers_newer_directory_stays_until_the_record_moves_on_or_is_recovered() {
    let from_peer = |directory_revision| Routes { directory_revision, ..routes(5, 2, Some(2), &[]) };
    let table = table(&from_peer(9));
    let refusal = |routes: &Routes| table.try_next(routes).err();
    assert_eq!(refusal(&routes(5, 1, Some(1), &[])), Some(Refusal::Stale { found: 5, current: 9 }));
    assert_eq!(refusal(&from_peer(8)), Some(Refusal::Stale { found: 8, current: 9 }));
    assert_eq!([refusal(&from_peer(9)), refusal(&routes(6, 1, None, &[]))], [None, None]);
    assert_eq!(refusal(&Routes { recovery: Some(RecoveryId::from_u128(1)), ..routes(3, 1001, None, &[]) }), None);
}
