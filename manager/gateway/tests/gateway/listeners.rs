//! A session with `LISTEN` gets every notification across a planned change, or it ends.

use crate::pair::{Pair, value};
use crate::raw::Raw;
use crate::world::{eventually, soon};
use pgstead_types::routes::session_list::Obstacle;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The payload of the next notification.
async fn next_payload(listener: &mut Raw) -> String {
    loop {
        let message = listener.hear().await.expect("the listener goes on");
        assert_ne!(message.kind, b'E', "{}", message.field(b'M'));
        if message.kind == b'A' {
            return String::from_utf8_lossy(message.body[4..].split(|byte| *byte == 0).nth(1).unwrap()).into_owned();
        }
    }
}

/// One client sends numbered notifications without a pause, while the leader changes.
async fn listen_through(switchovers: usize, moves: usize) {
    let mut pair = Pair::start().await;
    let mut listeners = Vec::new();
    for _ in 0..3 {
        let mut listener = pair.raw().await;
        listener.value("listen news").await;
        listeners.push(tokio::spawn(async move {
            let mut heard = 0_usize;
            loop {
                match next_payload(&mut listener).await.as_str() {
                    "end" => return heard,
                    payload => assert_eq!(payload, heard.to_string()),
                }
                heard += 1;
            }
        }));
    }
    // The sender listens too, so its own requests must wait for the other listeners.
    let (sender, _) = pair.connect().await;
    sender.batch_execute("listen other").await.unwrap();
    let (goes_on, sent) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicUsize::new(0)));
    let (sends, counted) = (goes_on.clone(), sent.clone());
    let sender = tokio::spawn(async move {
        while sends.load(Ordering::Relaxed) {
            value(&sender, &format!("notify news, '{}'", counted.load(Ordering::Relaxed))).await.unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
        }
        value(&sender, "notify news, 'end'").await.unwrap();
    });
    for round in 0..switchovers + moves {
        if round < switchovers {
            pair.switch_over().await
        } else {
            pair.move_sessions().await
        }
        let before = sent.load(Ordering::Relaxed);
        eventually("the sender goes on", async || sender.is_finished() || sent.load(Ordering::Relaxed) > before).await;
    }
    goes_on.store(false, Ordering::Relaxed);
    soon("the sender ends", sender).await.unwrap();
    for listener in listeners {
        assert_eq!(soon("the listener has heard all", listener).await.unwrap(), sent.load(Ordering::Relaxed));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbered_notifications_arrive_without_a_gap() {
    listen_through(1, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_hears_a_direct_client_until_the_drain_and_ends_if_it_has_missed_one() {
    let mut pair = Pair::start().await;
    let mut listener = pair.raw().await;
    listener.value("listen news").await;
    let parked = pair.park().await;
    assert_eq!(parked.listeners, 1);
    pair.leader.sql("notify news, 'parked'").await;
    pair.drain(parked).await;
    pair.leader.sql("notify news, 'missed'").await;
    pair.publish(parked).await;
    assert_eq!(next_payload(&mut listener).await, "parked");
    assert!(listener.hear_end().await.contains(Obstacle::Listening.explain()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_of_a_session_with_temporary_tables_ends_no_listener() {
    let mut pair = Pair::start().await;
    let (mut listener, mut doomed) = (pair.raw().await, pair.raw().await);
    listener.value("listen news").await;
    doomed.value(&(0..30).map(|n| format!("create temp table t{n} (body text);")).collect::<String>()).await;
    pair.move_sessions().await;
    pair.leader.sql("notify news, 'after'").await;
    assert_eq!(next_payload(&mut listener).await, "after");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_own_notification_has_the_process_id_of_its_login() {
    let pair = Pair::start().await;
    let (mut own, mut other) = (pair.raw().await, pair.raw().await);
    own.value("listen news").await;
    let heard = own.query("notify news").await;
    assert_eq!(heard.iter().find(|message| message.kind == b'A').unwrap().body[..4], own.key[..4]);
    other.value("notify news").await;
    assert_ne!(own.hear().await.unwrap().body[..4], own.key[..4]);
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes a few minutes"]
    async fn a_hundred_switchovers_leave_no_gap() {
        super::listen_through(100, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_has_the_process_id_that_its_sender_got_at_the_login() {
    let mut pair = Pair::start().await;
    let (mut listener, mut sender) = (pair.raw().await, pair.raw().await);
    listener.value("listen news").await;
    for _ in 0..2 {
        sender.value("notify news").await;
        assert_eq!(listener.hear().await.unwrap().body[..4], sender.key[..4]);
        pair.move_sessions().await;
    }
}
