//! A webhook to the test's own listener on loopback: its order across the death of the controller, its signatures, and replays.

use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::WebhookView;
use pgstead_cluster_tests::run_with;
use pgstead_types::Tick;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Debug)]
pub struct Received {
    headers: BTreeMap<String, String>,
    body: String,
    /// The event's sequence number; `None` for a test message.
    sequence: Option<u64>,
    answered: u16,
}

/// The status that the receiver answers now, and all requests that it has got.
#[derive(Clone)]
pub struct Receiver(Arc<Mutex<(u16, Vec<Received>)>>);

impl Receiver {
    /// Returns the receiver and its URL.
    pub async fn start() -> anyhow::Result<(Self, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/in?key=hunter2", listener.local_addr()?);
        let receiver = Self(Arc::new(Mutex::new((204, Vec::new()))));
        let serving = receiver.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A killed controller may leave half a request.
                let _cut_off = serving.serve(stream).await;
            }
        });
        Ok((receiver, url))
    }

    async fn serve(&self, stream: TcpStream) -> anyhow::Result<()> {
        let (mut stream, mut headers, mut line) = (BufReader::new(stream), BTreeMap::new(), String::new());
        while stream.read_line(&mut line).await? > 2 {
            headers.extend(line.trim().split_once(": ").map(|(name, value)| (name.to_string(), value.to_string())));
            line.clear();
        }
        let mut body = vec![0; headers.get("content-length").context("no length")?.parse()?];
        stream.read_exact(&mut body).await?;
        let sequence = serde_json::from_slice::<Value>(&body)?["data"]["sequence"].as_u64();
        let body = String::from_utf8(body)?;
        let answered = {
            let mut state = self.0.lock().expect("no task panics while it holds the state");
            let answered = state.0;
            state.1.push(Received { headers, body, sequence, answered });
            answered
        };
        Ok(stream.write_all(format!("HTTP/1.1 {answered} X\r\ncontent-length: 0\r\n\r\n").as_bytes()).await?)
    }

    fn answer(&self, status: u16) {
        self.0.lock().expect("no task panics while it holds the state").0 = status;
    }

    pub fn all(&self) -> Vec<Received> {
        self.0.lock().expect("no task panics while it holds the state").1.clone()
    }

    /// Waits until this event was answered with this status, in a request from the index `from` on.
    async fn wait_for(&self, bed: &Bed, from: usize, sequence: u64, status: u16) -> anyhow::Result<Received> {
        let arrived = async || {
            let all = self.all();
            let found = all.iter().skip(from).find(|one| (one.sequence, one.answered) == (Some(sequence), status));
            found
                .cloned()
                .ok_or_else(|| format!("{:?}", Vec::from_iter(all.iter().map(|one| (one.sequence, one.answered)))))
        };
        bed.wait_for(&format!("event {sequence} is answered with {status}"), SOON, arrived).await
    }
}

/// The sequence numbers of the events that the webhook asks for.
async fn wanted(bed: &Bed) -> anyhow::Result<Vec<u64>> {
    let said = bed.pgstead(&["events", "--output", "json"]).await?.output()?;
    let page: Value = serde_json::from_str(&said)?;
    let events = page.get("events").unwrap_or(&page).as_array().context("no list of events")?;
    Ok(events
        .iter()
        .filter(|event| event["kind"] == "join_token_made")
        .filter_map(|event| event["sequence"].as_u64())
        .collect())
}

/// Makes an event that the webhook asks for, and returns its sequence number.
async fn make_event(bed: &Bed) -> anyhow::Result<u64> {
    let (client, before) = (bed.client()?, wanted(bed).await?.len());
    let made = async || client.create_token(None).await.map_err(|error| error.to_string());
    bed.wait_for("a join token is made", SOON, made).await?;
    let listed = async || {
        let all = wanted(bed).await.map_err(|error| error.to_string())?;
        all.last().copied().filter(|_| all.len() > before).ok_or_else(|| format!("{all:?}"))
    };
    bed.wait_for("its event is listed", SOON, listed).await
}

async fn wait_until(bed: &Bed, what: &str, holds: impl Fn(&WebhookView) -> bool) -> anyhow::Result<WebhookView> {
    let client = bed.client()?;
    let listed = async || {
        let all = client.webhooks().await.map_err(|error| error.to_string())?;
        all.first().filter(|view| holds(view)).cloned().ok_or_else(|| format!("{all:?}"))
    };
    bed.wait_for(what, SOON, listed).await
}

/// Asks the reference library whether each message has a valid signature of its secret.
async fn verify(cases: &[(&str, &Received)]) -> anyhow::Result<Vec<bool>> {
    let checkout = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let script = checkout.join("tests/cluster/verify_webhooks.py").display().to_string();
    let cases = cases.iter().map(|(secret, one)| json!({ "secret": secret, "headers": one.headers, "body": one.body }));
    let (python, input) = (checkout.join("target/python/bin/python"), Value::from_iter(cases).to_string());
    let said = run_with(&python, &[&script], &[], &input).await.and_then(|said| said.output());
    Ok(serde_json::from_str(&said.context("run scripts/setup.sh test")?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_arrive_signed_and_in_order_although_the_controller_dies_while_the_receiver_is_down()
-> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    let (receiver, url) = Receiver::start().await?;
    let add = ["webhook", "add", "pager", "--private", "--kinds", "join_token_made", "--url-file", "-"];
    let old_secret = bed.pgstead_with(&add, &url).await?.output()?.trim().to_string();
    let first = make_event(&bed).await?;
    receiver.wait_for(&bed, 0, first, 204).await?;
    let began = Tick::now();
    ensure!(bed.pgstead(&["webhook", "test", "pager"]).await?.output()?.contains("answered 204"));
    println!("`pgstead webhook test` took {:?}", Tick::now().since(began));
    wait_until(&bed, "the cursor is saved", |view| view.next_event > first).await?;

    receiver.answer(503);
    let (blocked, before_kill) = (make_event(&bed).await?, receiver.all().len());
    make_event(&bed).await?;
    receiver.wait_for(&bed, 0, blocked, 503).await?;
    let nodes = bed.client()?.nodes().await?;
    let controller = &nodes.iter().find(|node| node.controller).context("no node is the controller")?.name;
    bed.kill_daemon(controller.trim_start_matches('n').parse()?)?;
    receiver.answer(204);
    let last = make_event(&bed).await?;
    receiver.wait_for(&bed, 0, last, 204).await?;
    let all = receiver.all();
    let mut seen = BTreeSet::new();
    let delivered = all.iter().filter(|one| one.answered == 204).filter_map(|one| one.sequence);
    let delivered: Vec<u64> = delivered.filter(|sequence| seen.insert(*sequence)).collect();
    let expected: Vec<u64> =
        wanted(&bed).await?.into_iter().filter(|sequence| (first..=last).contains(sequence)).collect();
    ensure!(expected.len() >= 4 && delivered == expected, "{delivered:?}, expected {expected:?}");
    ensure!(all[before_kill..].iter().all(|one| one.sequence > Some(first)), "a saved event came again: {all:?}");
    let ids = all.iter().filter(|one| one.sequence == Some(blocked)).map(|one| &one.headers["webhook-id"]);
    ensure!(BTreeSet::from_iter(ids).len() == 1, "the controllers gave one event different ids");

    let new_secret = bed.pgstead(&["webhook", "rotate", "pager"]).await?.output()?.trim().to_string();
    receiver.answer(410);
    let refused = make_event(&bed).await?;
    wait_until(&bed, "the webhook is disabled", |view| view.state == "disabled").await?;
    // After another change of controller, the refused message may be the repetition of an earlier event.
    let rotated = receiver.all().into_iter().rfind(|one| one.answered == 410).context("no message was refused")?;
    receiver.answer(204);
    let before_replay = receiver.all().len();
    bed.pgstead(&["webhook", "replay", "pager", "--after", &(first - 1).to_string()]).await?.output()?;
    for sequence in [first, refused] {
        receiver.wait_for(&bed, before_replay, sequence, 204).await?;
    }

    let forged = Received { body: rotated.body.replace("join", "John"), ..rotated.clone() };
    let mut cases =
        vec![(new_secret.as_str(), &forged), (new_secret.as_str(), &all[0]), (new_secret.as_str(), &rotated)];
    cases.extend(all.iter().chain([&rotated]).map(|one| (old_secret.as_str(), one)));
    let valid = verify(&cases).await?;
    ensure!(valid.len() == cases.len() && valid[..2] == [false, false] && !valid[2..].contains(&false), "{valid:?}");
    for node in bed.nodes() {
        let log = std::fs::read_to_string(node.log())?;
        ensure!(!log.contains("hunter2") && !log.contains("whsec_"), "the log of {} has a secret", node.name);
    }
    Ok(())
}

mod long {
    use super::*;
    use pgstead_cluster_tests::Setup;

    /// The kinds of the delivered events about the finding `webhook_failing`.
    fn told(receiver: &Receiver) -> Vec<String> {
        let delivered = receiver.all().into_iter().filter(|one| one.answered == 204);
        let bodies = delivered.filter_map(|one| serde_json::from_str::<Value>(&one.body).ok());
        let about = bodies.filter(|body| body["data"]["data"]["code"] == "webhook_failing");
        about.filter_map(|body| body["type"].as_str().map(str::to_string)).collect()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "waits for a webhook's retries, and for its finding"]
    async fn a_failing_webhook_is_told_to_the_others_and_a_silent_one_holds_up_none() -> anyhow::Result<()> {
        let bed = Bed::start_with(Setup { nodes: 1, ..Setup::default() }.with_short_waits()).await?;
        let ((failing, failing_url), (healthy, healthy_url)) = (Receiver::start().await?, Receiver::start().await?);
        // The kernel accepts its connections, and no task reads them.
        let silent = TcpListener::bind("127.0.0.1:0").await?;
        let silent_url = format!("http://{}/", silent.local_addr()?);
        failing.answer(503);
        for (name, url) in [("failing", &failing_url), ("healthy", &healthy_url), ("silent", &silent_url)] {
            bed.pgstead_with(&["webhook", "add", name, "--private", "--url-file", "-"], url).await?.output()?;
        }
        let event = make_event(&bed).await?;
        healthy.wait_for(&bed, 0, event, 204).await?;
        let tested = bed.pgstead(&["webhook", "test", "silent"]).await?;
        ensure!(!tested.succeeded() && tested.stderr.contains("did not answer within 15 s"), "{tested:?}");
        bed.pgstead(&["webhook", "remove", "silent"]).await?.output()?;

        let is_told = async |kinds: &[&str]| {
            let has_them = async || if told(&healthy) == kinds { Ok(()) } else { Err(format!("{:?}", told(&healthy))) };
            bed.wait_for(&format!("the healthy webhook gets {kinds:?}"), SOON, has_them).await
        };
        is_told(&["finding_raised"]).await?;
        failing.answer(204);
        is_told(&["finding_raised", "finding_cleared"]).await?;
        let last = make_event(&bed).await?;
        for sequence in [event, last] {
            failing.wait_for(&bed, 0, sequence, 204).await?;
        }
        ensure!(told(&failing).is_empty(), "{:?}", told(&failing));
        Ok(())
    }
}
