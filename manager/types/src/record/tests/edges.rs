//! Edges in the record: their tokens, their names, and their removal.

use super::access_tokens::founded;
use super::node_keys::{self, add_token, admit, refusal};
use super::*;
use crate::access::tokens::FOUNDING;
use crate::network::edges::{EDGES_MAX, EdgeRecord};
use crate::network::settings::NetworkChange;
use crate::trust::change::TrustChange;

const AT: WallTime = WallTime(0);
const EDGE: NodeId = NodeId::from_u128(70);

fn network(change: NetworkChange) -> Command {
    Command::Network { at: AT, change }
}

fn enforced() -> Record {
    Record { deployment: founded().deployment, ..node_keys::enforced() }
}

fn edge_token(record: &mut Record, n: u128) -> TokenId {
    let id = TokenId::from_u128(n);
    let (secret_sha256, expires_at) = (format!("hash {n}"), WallTime(1));
    record.apply(&network(NetworkChange::AddEdgeToken { id, secret_sha256, expires_at, by: FOUNDING })).unwrap();
    id
}

fn admission(token: TokenId, id: NodeId, name: &str, host: &str) -> NetworkChange {
    let (name, host, root_pem) = (name.to_string(), host.to_string(), format!("root {id}"));
    let edge = EdgeRecord { name, host, port: 7480, region: "x".into(), root_pem, joined_at: AT };
    NetworkChange::AdmitEdge { token, id, edge }
}

fn with_edge() -> Record {
    let mut record = enforced();
    let token = edge_token(&mut record, 100);
    record.apply(&network(admission(token, EDGE, "e1", "h"))).unwrap();
    record
}

#[test]
fn an_edge_is_in_the_directory_and_in_no_list_of_nodes_or_keys() {
    let (before, record) = (enforced(), with_edge());
    assert!(record.directory().nodes[&EDGE].is_edge);
    assert_eq!((&record.nodes, record.listed_keys()), (&before.nodes, before.listed_keys()));
    assert_eq!(record.trust.node_roots(), before.trust.node_roots());
    assert!(record.trust.serial > before.trust.serial, "certificates must name its host");
}

#[test]
fn a_token_admits_only_its_kind_of_host_and_only_once_and_in_time() {
    let mut record = enforced();
    let (for_node, for_edge) = (add_token(&mut record, 101), edge_token(&mut record, 102));
    assert!(refusal(&mut record, &network(admission(for_node, EDGE, "e1", "h"))).contains("for a full node"));
    assert!(refusal(&mut record, &admit(for_edge, 9, "root 9")).contains("for an edge"));
    let change = admission(for_edge, EDGE, "e1", "h");
    assert!(refusal(&mut record, &Command::Network { at: WallTime(1), change: change.clone() }).contains("expired"));

    record.apply(&network(change.clone())).unwrap();
    let once = record.clone();
    record.apply(&network(change)).unwrap();
    assert_eq!((&record.network, &record.trust, record.next_event), (&once.network, &once.trust, once.next_event));
    for other in [admission(for_edge, NodeId::from_u128(71), "e2", "h"), admission(for_edge, EDGE, "e1", "other")] {
        assert!(refusal(&mut record, &network(other)).contains("used already"));
    }
}

#[test]
fn nodes_and_edges_share_their_names_and_ids() {
    let mut record = with_edge();
    let (for_edge, for_node) = (edge_token(&mut record, 101), add_token(&mut record, 102));
    for name in [node(1).name.as_str(), "e1"] {
        let twin = admission(for_edge, NodeId::from_u128(71), name, "h");
        assert!(refusal(&mut record, &network(twin)).contains("exists"));
    }
    assert!(refusal(&mut record, &network(admission(for_edge, node(1).id, "e2", "h"))).contains("used before"));
    assert!(refusal(&mut record, &admit(for_node, 70, "root")).contains("used before"));
    let renamed = NodeRecord { name: "e1".into(), ..node(1) };
    assert!(refusal(&mut record, &Command::UpdateNode { at: AT, node: renamed }).contains("exists"));
}

#[test]
fn an_edge_moves_with_a_new_token_also_when_the_list_is_full() {
    let mut record = with_edge();
    for n in 1..EDGES_MAX as u128 {
        let token = edge_token(&mut record, 1000 + n);
        record.apply(&network(admission(token, NodeId::from_u128(1000 + n), &format!("x{n}"), "h"))).unwrap();
    }
    let token = edge_token(&mut record, 101);
    assert_eq!(record.tokens.for_edges, [token].into(), "used tokens are forgotten");
    assert!(refusal(&mut record, &network(admission(token, NodeId::from_u128(71), "e2", "h"))).contains("at most"));
    record.apply(&network(admission(token, EDGE, "e1", "moved"))).unwrap();
    assert_eq!(record.directory().nodes[&EDGE].host, "moved");
}

#[test]
fn an_edge_waits_until_every_node_has_a_key() {
    let mut record = founded();
    let token = edge_token(&mut record, 100);
    assert!(refusal(&mut record, &network(admission(token, EDGE, "e1", "h"))).contains("recorded key"));
}

#[test]
fn a_removed_edge_never_returns_even_if_a_recovery_has_lost_the_removal() {
    let repeated = Command::Trust { at: AT, change: TrustChange::RepeatRemoval { node: EDGE } };
    for removal in [network(NetworkChange::RemoveEdge { id: EDGE }), repeated] {
        let mut record = with_edge();
        record.apply(&removal).unwrap();
        assert!(!record.directory().nodes.contains_key(&EDGE) && record.listed_keys().removed.contains(&EDGE));
        let token = edge_token(&mut record, 101);
        assert!(refusal(&mut record, &network(admission(token, EDGE, "e1", "h"))).contains("used before"));
        // A lock-out would list every secret as exposed, and an edge has held none.
        assert!(record.is_or_was_edge("e1") && record.find_present_or_removed(&EDGE.to_string()).is_none());
    }
    let mut record = with_edge();
    assert!(refusal(&mut record, &network(NetworkChange::RemoveEdge { id: node(1).id })).contains("edge"));
}
