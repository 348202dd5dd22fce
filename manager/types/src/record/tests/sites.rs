//! A node's address for clients, and the processor of a cluster.

use super::{node, world};
use crate::network::addresses::{AddressKind, SharedAddress};
use crate::network::settings::NetworkChange;
use crate::record::{Command, NodeRecord, Record, SITES};
use crate::{Processor, WallTime};

fn give(record: &mut Record, number: u128, address: &str) -> bool {
    let node = NodeRecord { client_address: address.parse().ok(), ..node(number) };
    record.apply(&Command::UpdateNode { at: WallTime(0), node }).is_ok()
}

#[test]
fn an_address_for_clients_waits_for_its_format_and_belongs_to_one_node() {
    assert!(!give(&mut Record { form: SITES - 1, ..world() }, 1, "203.0.113.1"));
    let mut record = Record { form: SITES, ..world() };
    assert!(give(&mut record, 1, "203.0.113.1") && give(&mut record, 2, "203.0.113.2"));
    assert!(!give(&mut record, 3, "203.0.113.1") && !give(&mut record, 3, &node(1).host));
}

#[test]
fn an_address_is_shared_or_a_nodes_whichever_came_first() {
    let mut record = Record { form: SITES, ..world() };
    let share = |record: &mut Record, address: &str| {
        let address = SharedAddress { address: address.parse().unwrap(), kind: AddressKind::Floating, names: vec![] };
        let change = NetworkChange::PutAddress { name: "db".to_string(), address };
        record.apply(&Command::Network { at: WallTime(0), change }).map(drop).map_err(|why| why.to_string())
    };
    assert!(give(&mut record, 1, "203.0.113.1"));
    assert!(share(&mut record, "203.0.113.1").unwrap_err().contains("is the client_address of node"));
    assert_eq!(share(&mut record, "203.0.113.9"), Ok(()));
    assert!(!give(&mut record, 2, "203.0.113.9"));
}

#[test]
fn a_follower_in_another_deployment_needs_the_processor_of_its_source() {
    let record = world();
    let cluster = record.clusters.values().next().unwrap();
    let (published, own) = (cluster.published(), record.processor_of(cluster.members.values()).unwrap());
    assert_eq!(published.check_processor(own), Ok(()));
    assert!(published.check_processor(&Processor::AARCH64).unwrap_err().contains("would have aarch64"));
}
