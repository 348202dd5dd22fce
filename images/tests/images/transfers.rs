//! Layers between two stores, whole and as deltas.

use crate::support::{Node, assert_fails, node, noise, tar};
use pgstead_images::{Digest, Layer, Progress, ReceiveError, Received, choose_base};

struct Pair {
    sender: Node,
    receiver: Node,
    base: Digest,
    layer: Layer,
}

/// Both nodes have the base. The sender also has a version with 4 KiB more at its start.
fn pair() -> Pair {
    let shared = noise(1, 1 << 18);
    let (sender, receiver, old) = (node(), node(), tar().file("big", &shared).end());
    receiver.add(&old);
    let layer = sender.add(&tar().file("new", noise(2, 4096)).file("big", &shared).end());
    Pair { base: sender.add(&old).diff_id, layer, sender, receiver }
}

impl Pair {
    fn send(&self, base: Option<Digest>) -> Vec<u8> {
        let mut wire = Vec::new();
        assert_eq!(
            self.sender.store.send_layer(self.layer.diff_id, base, &mut wire).unwrap().wire_bytes,
            wire.len() as u64
        );
        wire
    }

    fn receive(&self, wire: &[u8]) -> Result<Received, ReceiveError> {
        self.receiver.store.receive_layer(&self.layer, Some(self.base), wire, &Progress::new())
    }
}

#[test]
fn a_delta_costs_little_more_than_the_change() {
    let pair = pair();
    let wire = pair.send(Some(pair.base));
    assert!(wire.len() < 5000, "{} bytes", wire.len());
    assert_eq!(pair.receive(&wire).unwrap(), Received { wire_bytes: wire.len() as u64, was_delta: true });
    pair.receiver.store.ensure_root(pair.base, &[pair.layer.diff_id], &Progress::new()).unwrap();
}

#[test]
fn a_receiver_removes_its_damaged_base_and_asks_for_the_whole_layer() {
    let pair = pair();
    pair.receiver.damage(pair.base);
    for _damaged_then_missing in 0..2 {
        assert!(pair.receive(&pair.send(Some(pair.base))).unwrap_err().should_retry_without_base());
        assert_eq!(pair.receiver.count("layers"), 0);
    }
    assert!(!pair.receive(&pair.send(None)).unwrap().was_delta);
}

#[test]
fn a_sender_removes_its_damaged_copies() {
    let pair = pair();
    pair.sender.damage(pair.base);
    assert!(!pair.receive(&pair.send(Some(pair.base))).unwrap().was_delta);
    pair.sender.damage(pair.layer.diff_id);
    let mut wire = Vec::new();
    assert_fails(pair.sender.store.send_layer(pair.layer.diff_id, None, &mut wire), "DamagedLayer");
    assert_eq!((wire.len(), pair.sender.count("layers")), (0, 0));
}

#[test]
fn a_cut_or_oversized_stream_leaves_nothing() {
    let mut pair = pair();
    for wire in [pair.send(None), pair.send(Some(pair.base))] {
        for cut in [0, 20, 48, wire.len() / 2, wire.len() - 1] {
            assert_fails(pair.receive(&wire[..cut]), "Interrupted");
        }
    }
    assert_fails(pair.receive(&[b'x'; 100]), "UnknownFormat");
    pair.layer.bytes -= 512;
    assert_fails(pair.receive(&pair.send(None)), "WrongSize");
    assert_eq!((pair.receiver.count("layers"), pair.receiver.count("tmp")), (1, 0));
}

#[test]
fn the_base_is_the_replaced_layer_of_similar_position_and_size() {
    let layer = |name: &str, bytes| Layer { diff_id: Digest::of(name.as_bytes()), bytes };
    let earlier = [vec![layer("os", 300), layer("locales", 305), layer("server", 290), layer("script", 1)]];
    let wanted =
        [layer("os", 300), layer("added", 20), layer("locales 2", 305), layer("server 2", 300), layer("script", 1)];
    let expected = [None, Some(Digest::of(b"locales")), Some(Digest::of(b"server"))];
    assert_eq!([1, 2, 3].map(|index| choose_base(&wanted, index, &earlier)), expected);
    assert_eq!(choose_base(&wanted, 9, &earlier), None);
}
