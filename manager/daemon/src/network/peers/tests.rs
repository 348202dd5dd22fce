//! Real handshakes between nodes on loopback ports: who is accepted, in each direction, and when connections end.

use super::*;
use crate::network::server::{self, CloseListeners, Connection};
use crate::network::tls::NodeCertificate;
use crate::pki::node_key::NodeSigner;
use crate::pki::node_leaf::{self, Lifetime};
use crate::pki::presented::{ENDORSEMENTS_MAX, NodeRoot};
use crate::pki::{self, Pair};
use axum::routing::get;
use axum::{Extension, Router};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};

const PATIENCE: Duration = Duration::from_secs(20);

fn id(n: u128) -> NodeId {
    NodeId::from_u128(n)
}

fn make_ca() -> Pair {
    tls::install_provider();
    pki::make_ca("test").unwrap()
}

/// A host with a key. Its certificate is from the CA, and expired in 1970.
struct Host {
    identity: NodeIdentity,
    endorsements: Vec<String>,
}

impl Host {
    fn new(ca: &Pair, n: u128) -> Self {
        let key_pem = node_leaf::make_key().unwrap();
        let key = PublicKey::of_signer(&NodeSigner::new(id(n), &key_pem).unwrap());
        let hosts = ["127.0.0.1".to_string()].into();
        let cert_pem = node_leaf::sign(ca.authority(), id(n), &key, &hosts, Lifetime::Month(WallTime(0))).unwrap();
        let (deployment, ca_pem) = (Default::default(), ca.cert_pem.clone());
        let identity =
            NodeIdentity { node: id(n), deployment, ca_pem, cert_pem, key_pem, peers: Vec::new(), recovery: None };
        Self { identity, endorsements: Vec::new() }
    }

    fn root_pem(&self) -> String {
        self.identity.signer().unwrap().root_pem().to_string()
    }

    fn admit(&self, ca: &Pair, n: u128) -> Self {
        let new = Self::new(ca, n);
        let root = NodeRoot::check(&new.root_pem()).unwrap();
        Self {
            endorsements: Credentials::new(&self.identity, &self.endorsements).unwrap().endorse(&root).unwrap(),
            ..new
        }
    }

    /// Serves with an enforced list of these hosts.
    async fn start(&self, listed: &[&Host]) -> Running {
        let roots = listed.iter().map(|host| (host.identity.node, host.root_pem())).collect();
        self.start_with(ListedKeys { roots, enforced: true, ..ListedKeys::default() }).await
    }

    async fn start_with(&self, listed: ListedKeys) -> Running {
        let peers = Peers::new(&self.identity, &SavedKeys { listed, endorsements: self.endorsements.clone() }).unwrap();
        let (keys, hanging) = (peers.keys().clone(), Arc::new(Notify::new()));
        let who = move |Extension(connection): Extension<Arc<Connection>>| {
            let said = connection.refusal(&keys).map_or_else(|| "accepted".to_string(), |why| why.to_string());
            assert_eq!(connection.peer.is_some(), said == "accepted");
            std::future::ready(said)
        };
        let arrived = hanging.clone();
        let hang = move || {
            arrived.notify_one();
            std::future::pending::<()>()
        };
        let removed = || std::future::ready(([(REMOVED, "true")], "removed"));
        let router = Router::new().route("/who", get(who)).route("/hang", get(hang)).route("/removed", get(removed));
        let certificate = NodeCertificate::new(&self.identity.ca_pem, &self.identity.pair()).unwrap();
        let config = tls::server(&self.identity.ca_pem, certificate, &peers.credentials().chain()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let listeners = CloseListeners { reports: mpsc::unbounded_channel().0, raft: mpsc::unbounded_channel().0 };
        let (_stopping, stop) = watch::channel(false);
        tokio::spawn(server::serve(listener, config, peers.keys().clone(), router, listeners, stop));
        Running {
            at: PeerAddress { node: self.identity.node, host: "127.0.0.1".into(), port },
            peers,
            hanging,
            _stopping,
        }
    }
}

struct Running {
    at: PeerAddress,
    peers: Peers,
    /// Notified when a request that is never answered has arrived.
    hanging: Arc<Notify>,
    _stopping: watch::Sender<bool>,
}

impl Running {
    /// The body of the other node's answer, or this node's error.
    async fn get(&self, other: &Running, path: &str) -> String {
        let request = http::Request::get(path).body(Bytes::new()).unwrap();
        match self.peers.call(&other.at, Lane::Api, request, PATIENCE).await {
            Ok(answer) => String::from_utf8_lossy(answer.body()).into_owned(),
            Err(error) => format!("error: {error}"),
        }
    }

    fn remove(&self, n: u128) {
        self.peers.keys().merge(&ListedKeys { removed: [id(n)].into(), ..ListedKeys::default() });
    }

    /// Checks that this node neither serves nor calls the other one, which accepts this node.
    async fn refuses(&self, other: &Running, why: NotAPeer) {
        assert_eq!(other.get(self, "/who").await, why.to_string());
        let said = self.get(other, "/who").await;
        assert!(said.starts_with("error: cannot connect") && said.ends_with(&why.to_string()), "{said}");
    }

    async fn talks_with(&self, other: &Running) {
        assert_eq!([self.get(other, "/who").await, other.get(self, "/who").await], ["accepted"; 2]);
    }
}

#[tokio::test]
async fn an_edge_is_no_node_and_endorses_none_and_stays_removed() {
    let ca = make_ca();
    let (first, edge) = (Host::new(&ca, 1), Host::new(&ca, 7));
    let (node, running) = (first.start(&[&first]).await, edge.start(&[&first]).await);
    let list_edge = || node.peers.keys().set_edges([(id(7), edge.root_pem())].into());
    list_edge();
    node.refuses(&running, NotAPeer::Edge(id(7))).await;
    node.refuses(&Host::new(&ca, 7).start(&[&first]).await, NotAPeer::OtherKey).await;
    node.refuses(&edge.admit(&ca, 8).start(&[&first]).await, NotAPeer::Unlisted).await;
    node.remove(7);
    list_edge();
    node.refuses(&edge.start(&[&first]).await, NotAPeer::Removed).await;
}

#[tokio::test]
async fn a_stranger_with_a_certificate_from_the_ca_is_refused_once_keys_are_enforced() {
    let ca = make_ca();
    let (first, second) = (Host::new(&ca, 1), Host::new(&ca, 2));
    let stranger = Host::new(&ca, 9).start(&[&first]).await;
    let upgraded = first.start_with(ListedKeys::default()).await;
    upgraded.talks_with(&stranger).await;
    upgraded.refuses(&Host::new(&make_ca(), 8).start(&[&first]).await, NotAPeer::Unlisted).await;

    let node = first.start(&[&first, &second]).await;
    node.talks_with(&second.start(&[&first, &second]).await).await;
    node.refuses(&Host::new(&ca, 9).start(&[&first]).await, NotAPeer::Unlisted).await;
    node.refuses(&Host::new(&ca, 2).start(&[&first]).await, NotAPeer::OtherKey).await;
}

#[tokio::test]
async fn a_host_returns_after_all_others_were_replaced() {
    let ca = make_ca();
    let (away, mut newest) = (Host::new(&ca, 1), Host::new(&ca, 100));
    let returned = away.start(&[&away, &newest]).await;
    // The later nodes have another CA, as after a rotation.
    let next_ca = make_ca();
    for n in 1..=ENDORSEMENTS_MAX {
        newest = newest.admit(&next_ca, 100 + n as u128);
    }
    returned.talks_with(&newest.start(&[&away, &newest]).await).await;
    let one_too_many = newest.admit(&next_ca, 200);
    returned.refuses(&one_too_many.start(&[&away]).await, NotAPeer::Unlisted).await;
}

#[tokio::test]
async fn a_chain_through_a_removed_node_is_refused_and_so_is_a_forged_or_borrowed_one() {
    let ca = make_ca();
    let (first, second) = (Host::new(&ca, 1), Host::new(&ca, 2));
    let third = second.admit(&ca, 3);
    let fourth = third.admit(&ca, 4);
    let node = first.start(&[&first, &second]).await;
    let forged = Host::new(&ca, 2).admit(&ca, 5);
    let borrowed = Host { endorsements: third.endorsements.clone(), ..Host::new(&ca, 3) };
    let mut spliced = Host::new(&ca, 3).admit(&ca, 6);
    spliced.endorsements.extend(third.endorsements.clone());
    for host in [forged, borrowed, spliced] {
        node.refuses(&host.start(&[&first]).await, NotAPeer::Unlisted).await;
    }
    for removed in [2, 3] {
        let node = first.start(&[&first, &second]).await;
        node.remove(removed);
        node.refuses(&fourth.start(&[&first]).await, NotAPeer::EndorserRemoved(id(removed))).await;
    }
    // A listed node does not depend on its endorser.
    let node = first.start(&[&first, &second, &third]).await;
    node.remove(2);
    node.talks_with(&fourth.start(&[&first]).await).await;
}

#[tokio::test]
async fn a_removal_ends_running_requests_in_both_directions() {
    let ca = make_ca();
    let (first, second) = (Host::new(&ca, 1), Host::new(&ca, 2));
    let (stays, leaves) = (first.start(&[&first, &second]).await, second.start(&[&first, &second]).await);
    let remove = async {
        tokio::join!(stays.hanging.notified(), leaves.hanging.notified());
        stays.remove(2);
    };
    let (outbound, inbound, ()) = tokio::join!(stays.get(&leaves, "/hang"), leaves.get(&stays, "/hang"), remove);
    for said in [outbound, inbound] {
        assert!(said.starts_with("error: the connection broke"), "{said}");
    }
    // The removed node may not have noticed yet that its old connection is closed, so it starts again.
    stays.refuses(&second.start(&[&first, &second]).await, NotAPeer::Removed).await;
}

#[tokio::test]
async fn a_cut_is_not_a_removal_and_ends() {
    let ca = make_ca();
    let (first, second) = (Host::new(&ca, 1), Host::new(&ca, 2));
    let (node, other) = (first.start(&[&first, &second]).await, second.start(&[&first, &second]).await);
    assert_eq!(node.get(&other, "/who").await, "accepted");
    node.peers.keys().cut_for(id(2), PATIENCE);
    assert!(node.get(&other, "/who").await.ends_with(&NotAPeer::Cut.to_string()));
    assert!(other.get(&node, "/who").await.starts_with("error"));
    assert!(!node.peers.keys().is_removed(id(2)));
    node.peers.keys().cut_for(id(2), Duration::ZERO);
    node.talks_with(&second.start(&[&first, &second]).await).await;
}

#[tokio::test]
async fn only_a_listed_node_is_believed_that_this_node_was_removed() {
    let ca = make_ca();
    let (first, second) = (Host::new(&ca, 1), Host::new(&ca, 2));
    let node = first.start(&[&first, &second]).await;
    for (host, believed) in [(second.admit(&ca, 3), false), (second, true)] {
        assert_eq!(node.get(&host.start(&[&first]).await, "/removed").await, "removed");
        assert_eq!(*node.peers.removed().borrow(), believed);
    }
}

#[test]
fn a_root_is_one_self_signed_certificate_of_a_node() {
    let ca = make_ca();
    let host = Host::new(&ca, 1).admit(&ca, 2);
    let root = host.root_pem();
    assert_eq!(NodeRoot::check(&root).unwrap().node, id(2));
    for other in [&format!("{root}{}", ca.cert_pem), &ca.cert_pem, &host.identity.cert_pem, &host.endorsements[0]] {
        assert!(NodeRoot::check(other).is_err(), "{other}");
    }
}

#[test]
fn calls_go_to_an_announced_address_until_it_is_recorded() {
    let peers = Peers::new(&Host::new(&make_ca(), 1).identity, &SavedKeys::default()).unwrap();
    let at = |host: &str| PeerAddress { node: NodeId::from_u128(2), host: host.into(), port: 7480 };
    peers.note_moved(at("new"), [at("old"), at("new")]);
    assert_eq!(peers.present(&at("old")), at("new"));
    assert_eq!(peers.present(&at("newer")), at("newer"), "the record knows of a later move");
    peers.forget_moved(|address| *address == at("new"));
    assert_eq!(peers.present(&at("old")), at("old"));
    peers.note_moved(at("new"), [at("old")]);
    peers.note_moved(at("old"), [at("old")]);
    assert_eq!(peers.present(&at("old")), at("old"), "it has gone back");
}
