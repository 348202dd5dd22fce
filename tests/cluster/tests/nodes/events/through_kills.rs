//! A reader follows a flood of events while the daemons are killed in turn, and 500 clients then wait on one node.

use super::stream::{Message, Source};
use crate::https;
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, bail, ensure};
use pgstead_api::client::EventQuery;
use pgstead_api::view::EventView;
use pgstead_api::waiting::EVENTS_MAX;
use pgstead_types::WallTime;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const PRODUCERS: usize = 4;
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Followed {
    /// The events from number 1 on.
    events: Vec<EventView>,
    /// For each event: the time from its proposal to its arrival at the reader.
    delays_ms: Vec<i64>,
    /// The node that serves the reader.
    node: usize,
    fault: Option<String>,
}

/// Follows the events on one node after the other, for as long as each serves them.
async fn follow(sources: Vec<Source>, followed: watch::Sender<Followed>) {
    for (source, node) in sources.iter().zip(1..).cycle() {
        let cursor = followed.borrow().events.len() as u64;
        let Ok(mut stream) = source.resume(cursor).await else {
            tokio::time::sleep(RECONNECT_PAUSE).await;
            continue;
        };
        while let Ok(message) = stream.next().await {
            followed.send_modify(|followed| match message {
                Message::Event(event) if event.sequence == followed.events.len() as u64 + 1 => {
                    followed.delays_ms.extend(WallTime::parse(&event.at).map(|at| WallTime::now().0 - at.0));
                    followed.events.push(*event);
                }
                Message::Beat(_) => followed.node = node,
                Message::Event(event) => {
                    followed.fault = followed.fault.take().or(Some(format!("out of order: {event:?}")))
                }
                Message::Other(text) => followed.fault = followed.fault.take().or(Some(text)),
            });
        }
    }
}

/// Waits until the reader has `count` events in all.
async fn reach(followed: &mut watch::Receiver<Followed>, count: usize) -> anyhow::Result<()> {
    let is_there = |followed: &Followed| followed.events.len() >= count || followed.fault.is_some();
    let seen = tokio::time::timeout(LATER, followed.wait_for(is_there)).await.context("no more events came")??;
    match &seen.fault {
        Some(fault) => bail!("after event {}: {fault}", seen.events.len()),
        None => Ok(()),
    }
}

/// Kills the reader's node and the controller in turn. The first victim stays down for more events than the record holds.
async fn follow_through_kills(bed: &mut Bed, events: usize, kills: usize) -> anyhow::Result<()> {
    let (sources, mut tasks) =
        ((1..=3).map(|number| Source::of(bed, number)).collect::<Result<_, _>>()?, JoinSet::new());
    let (sender, mut followed) = watch::channel(Followed { node: 1, ..Followed::default() });
    tasks.spawn(follow(sources, sender));
    for _ in 0..PRODUCERS {
        let client = bed.client()?;
        // Each attempt makes two events: its intent and its failure.
        tasks.spawn(async move { while client.drop_role("none", "etl").await.is_err() {} });
    }
    let step = (events - 1100) / kills;
    for round in 0..kills {
        let reader = followed.borrow().node;
        let victim = if round % 2 == 0 { reader } else { bed.controller().await? };
        bed.kill_daemon(victim)?;
        let count = followed.borrow().events.len();
        reach(&mut followed, count + step + if round == 0 { 1100 } else { 0 }).await?;
        bed.start_daemon(victim)?;
        bed.wait_reachable(3).await?;
    }
    reach(&mut followed, events).await?;
    tasks.shutdown().await;

    let (streamed, mut delays) = (followed.borrow().events.clone(), followed.borrow().delays_ms.clone());
    for number in 1..=3 {
        let client = bed.client_of(number)?;
        let has_all = async || match client.all_events(EventQuery { after: Some(0), ..EventQuery::default() }).await {
            Ok(all) if all.next_after >= Some(streamed.len() as u64) => Ok(all),
            other => Err(format!("{:?}", other.map(|all| all.next_after))),
        };
        let all = bed.wait_for("the node has the last event", SOON, has_all).await?;
        ensure!(all.missed == 0 && all.events.starts_with(&streamed), "node {number} differs; {} missed", all.missed);
    }
    delays.sort_unstable();
    let [median, high] = [50, 95].map(|percent| delays[delays.len() * percent / 100]);
    println!(
        "{} events through {kills} kills, none missed; from proposal to reader: median {median} ms, 95 % within {high} ms",
        streamed.len()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_misses_nothing_through_kills_and_waiting_clients_lock_nobody_out() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    follow_through_kills(&mut bed, 1300, 2).await?;

    // Node 1 is restarted, so that the streams above hold none of its slots.
    bed.kill_daemon(1)?;
    bed.start_daemon(1)?;
    bed.wait_reachable(3).await?;
    let (client, source, mut waiting) = (bed.client_of(1)?, Source::of(&bed, 1)?, Vec::new());
    let answers = async || client.all_events(EventQuery::default()).await.map(drop).map_err(|error| error.to_string());
    bed.wait_for("node 1 answers", SOON, answers).await?;
    for _ in 0..520 {
        waiting.push(source.open("HTTP/1.1").await?);
    }
    let count = |status: u16| waiting.iter().filter(|stream| stream.status == status).count();
    ensure!((count(200), count(429)) == (EVENTS_MAX, 520 - EVENTS_MAX), "{} served", count(200));
    ensure!(https::send(&bed, 1, None, "GET /healthz HTTP/1.1", b"").await?.status == 200);
    bed.client_of(1)?.create_token(None).await?;
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "the quick test has 1,300 events and two kills"]
    async fn ten_thousand_events_through_twenty_kills() -> anyhow::Result<()> {
        follow_through_kills(&mut Bed::start(3).await?, 10_000, 20).await
    }
}
