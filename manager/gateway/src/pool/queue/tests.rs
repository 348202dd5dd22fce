//! Tests the queue of a pool.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn ask(queue: &mut Queue<u32>, client: u64, kind: u128, at_ms: u64) -> Option<Grant<u32>> {
    let since = Tick::from_millis(at_ms);
    let deadline = since + Duration::from_secs(1);
    queue.ask(Request { client: ClientId(client), kind: Kind(kind), since, deadline }, Waker::noop())
}

fn give_back(queue: &mut Queue<u32>, backend: u32, client: u64, kind: u128) -> Option<u32> {
    queue.give_back(Idle { backend, kind: Kind(kind), last_client: Some(ClientId(client)), since: Tick::default() })
}

/// A pool whose slots are all in use.
fn full(size: usize) -> Queue<u32> {
    let mut queue = Queue::new(size);
    while queue.try_take_slot() {}
    queue
}

#[test]
fn a_client_gets_its_own_last_backend() {
    let mut queue = full(3);
    (1..=3).for_each(|number| assert_eq!(give_back(&mut queue, number, number.into(), 0), None));
    assert_eq!(ask(&mut queue, 2, 0, 0), Some(Grant::Backend(2)));
    assert_eq!(ask(&mut queue, 9, 0, 0), Some(Grant::Backend(3)));
}

#[test]
fn a_rotating_pool_never_gives_a_client_its_last_backend() {
    let mut queue = Queue::new(5);
    queue.rotates = true;
    for backend in [1, 2] {
        assert_eq!(ask(&mut queue, 1, 0, 0), Some(Grant::Slot(None)));
        give_back(&mut queue, backend, 1, 0);
    }
    for backend in [1, 2, 1] {
        assert_eq!(ask(&mut queue, 1, 0, 0), Some(Grant::Backend(backend)));
        give_back(&mut queue, backend, 1, 0);
    }
}

#[test]
fn a_pool_that_shrinks_closes_its_surplus_once() {
    let mut queue = full(2);
    (1..=2).for_each(|number| assert_eq!(give_back(&mut queue, number, 1, 0), None));
    queue.on_tick(1, Tick::default());
    assert_eq!([queue.take_surplus(), queue.take_surplus()], [vec![1], vec![]]);
}

#[test]
fn waiting_clients_are_served_in_order_until_their_deadline() {
    let mut queue = full(1);
    (1..=3).for_each(|client| assert_eq!(ask(&mut queue, client, 0, client * 10), None));
    give_back(&mut queue, 7, 3, 0);
    assert_eq!(queue.fetch(ClientId(3)), None);
    assert_eq!(queue.fetch(ClientId(1)), Some(Grant::Backend(7)));
    queue.on_tick(1, Tick::from_millis(1025));
    assert_eq!(queue.fetch(ClientId(2)), Some(Grant::TimedOut));
    queue.free_slot();
    assert_eq!(queue.fetch(ClientId(3)), Some(Grant::Slot(None)));
}

#[test]
fn a_client_of_another_kind_is_overtaken_only_briefly() {
    let mut queue = full(1);
    for (client, kind, at_ms) in [(1, 1, 0), (2, 0, 50), (3, 0, 150)] {
        assert_eq!(ask(&mut queue, client, kind, at_ms), None);
    }
    give_back(&mut queue, 7, 9, 0);
    assert_eq!(queue.fetch(ClientId(2)), Some(Grant::Backend(7)));
    give_back(&mut queue, 7, 2, 0);
    assert_eq!(queue.fetch(ClientId(1)), Some(Grant::Slot(Some(7))));
}

#[test]
fn a_new_size_applies_to_waiting_clients_and_to_backends_in_use() {
    let mut queue = full(1);
    assert_eq!(ask(&mut queue, 1, 0, 0), None);
    queue.on_tick(2, Tick::default());
    assert_eq!(queue.fetch(ClientId(1)), Some(Grant::Slot(None)));
    queue.on_tick(1, Tick::default());
    assert_eq!(give_back(&mut queue, 7, 1, 0), Some(7));
    assert_eq!(give_back(&mut queue, 8, 2, 0), None);
}

#[test]
fn a_client_whose_login_found_no_connection_slot_keeps_its_place() {
    let mut queue = full(2);
    assert_eq!(ask(&mut queue, 2, 0, 20), None);
    queue.pause_logins();
    queue.free_slot();
    assert_eq!(ask(&mut queue, 1, 0, 10), None);
    give_back(&mut queue, 7, 9, 0);
    assert_eq!(queue.fetch(ClientId(1)), Some(Grant::Backend(7)));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// A backend is its kind's number here.
    #[test]
    fn the_size_holds_and_no_client_waits_beside_a_free_backend(steps in prop::collection::vec((0..8u64, 0..4u8), 0..200)) {
        let mut queue = Queue::new(3);
        let (mut holding, mut waiting) = (Vec::new(), Vec::new());
        for (step, (client, action)) in steps.into_iter().enumerate() {
            let kind = (client % 3) as u32;
            let mut grant = None;
            if holding.contains(&client) {
                holding.retain(|other| *other != client);
                match action {
                    0 => queue.free_slot(),
                    _ => prop_assert_eq!(give_back(&mut queue, kind, client, kind.into()), None),
                }
            } else if waiting.contains(&client) {
                grant = if action == 0 { queue.withdraw(ClientId(client)) } else { queue.fetch(ClientId(client)) };
                waiting.retain(|other| *other != client || (grant.is_none() && action != 0));
            } else {
                grant = ask(&mut queue, client, kind.into(), step as u64 * 20);
                waiting.extend(grant.is_none().then_some(client));
            }
            if let Some(Grant::Backend(backend)) = grant {
                prop_assert_eq!(backend, kind);
            }
            holding.extend(grant.map(|_| client));
            prop_assert_eq!(queue.slots_taken, holding.len() + queue.idle.len() + queue.granted.len());
            prop_assert!(queue.slots_taken <= 3);
            prop_assert!(queue.waiting.is_empty() || (queue.idle.is_empty() && queue.slots_taken == 3));
        }
    }
}
