//! The ports of new clusters, from the first one to the ten thousandth.

use super::*;
use crate::network::settings::NetworkChange;

fn deployment() -> Record {
    let mut record = world();
    let deployment = serde_json::json!({ "id": APP, "created_at": WallTime(0), "ca_cert_pem": "", "ca_key_pem": "",
        "admin_token_sha256": "", "port_first": 6000, "port_last": 6599 });
    (record.deployment, record.form) = (Some(serde_json::from_value(deployment).unwrap()), FLEET);
    record
}

/// Every call proposes the same ports, as simultaneous requests do.
fn create(record: &mut Record, number: u128, edit: fn(&mut ClusterSpec)) -> Result<ClusterPorts, Refusal> {
    let (id, operation) = (ClusterId::from_u128(1000 + number), OperationId::from_u128(1000 + number));
    let mut new = NewCluster { id, operation, ports: record.clusters[&APP].ports, ..fork_of(record).0 };
    (new.spec.name, new.members[0].id) = (format!("c{number}"), member(1000 + number));
    edit(&mut new.spec);
    record.apply(&Command::CreateCluster { at: WallTime(0), cluster: Box::new(new) })?;
    record.operations.remove(&operation);
    Ok(record.clusters[&id].ports)
}

fn network(record: &mut Record, change: NetworkChange) -> Result<Applied, Refusal> {
    record.apply(&Command::Network { at: WallTime(0), change })
}

#[test]
fn added_ranges_carry_ten_thousand_clusters_and_freed_ports_are_used_again() {
    let mut record = deployment();
    (2..=200).for_each(|number| _ = create(&mut record, number, |_| {}).unwrap());
    assert!(create(&mut record, 201, |_| {}).unwrap_err().to_string().contains("pgstead ports add"));
    let freed = record.clusters.remove(&ClusterId::from_u128(1050)).unwrap().ports;
    assert_eq!(create(&mut record, 50, |_| {}).unwrap(), freed);
    for range in ["7500-32767", "61000-65535"] {
        network(&mut record, NetworkChange::AddPorts(range.parse().unwrap())).unwrap();
    }
    (201..=10_000).for_each(|number| _ = create(&mut record, number, |_| {}).unwrap());
    let ports: BTreeSet<u16> = record.clusters.values().flat_map(|cluster| cluster.ports.all()).collect();
    let ranges = record.port_ranges();
    assert!(ports.len() == 30_000 && ports.iter().all(|port| ranges.iter().any(|range| range.contains(*port))));
}

#[test]
fn clusters_that_come_and_go_stay_in_the_first_range() {
    let mut record = deployment();
    network(&mut record, NetworkChange::AddPorts("20000-25999".parse().unwrap())).unwrap();
    for number in 2..=300 {
        assert!(create(&mut record, number, |_| {}).unwrap().postgres < 6012);
        record.clusters.remove(&ClusterId::from_u128(1000 + number - 1));
    }
}

#[test]
fn taken_ports_are_refused_while_an_older_node_may_apply_the_entry() {
    let mut record = Record { form: MOVING, ..deployment() };
    assert!(create(&mut record, 2, |_| {}).unwrap_err().to_string().contains("belongs to another cluster"));
}

#[test]
fn a_cluster_without_own_ports_takes_one_port_and_needs_the_shared_port_and_the_domain() {
    let mut record = deployment();
    let shared_only = |spec: &mut ClusterSpec| (spec.gateway.shared_port, spec.gateway.own_ports) = (true, false);
    for needed in
        [NetworkChange::SetSharedPort { port: Some(5432) }, NetworkChange::SetDomain { domain: Some("pg.test".into()) }]
    {
        assert!(create(&mut record, 2, shared_only).is_err());
        network(&mut record, needed).unwrap();
    }
    assert!(
        create(&mut record, 2, |spec| spec.gateway.own_ports = false).is_err(),
        "it does not consent to the shared port"
    );
    assert_eq!(
        [2, 3].map(|number| Vec::from_iter(create(&mut record, number, shared_only).unwrap().all())),
        [[6003], [6004]]
    );
    for removal in [NetworkChange::SetSharedPort { port: None }, NetworkChange::SetDomain { domain: None }] {
        assert!(network(&mut record, removal).unwrap_err().to_string().contains("cluster c2"));
    }
}
