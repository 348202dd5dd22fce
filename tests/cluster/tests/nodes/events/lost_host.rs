//! The events of a backup, a failover, a lost quorum and a host's return.

use super::stream::{Message, Source};
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_api::client::EventQuery;
use pgstead_api::view::{EventDataView, EventView};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;

fn data(event: &EventView) -> EventDataView {
    event.data.clone().unwrap_or_default()
}

/// Waits until the events of these kinds satisfy `holds`, and returns them.
async fn listed(bed: &Bed, kinds: &str, holds: impl Fn(&[EventView]) -> bool) -> anyhow::Result<Vec<EventView>> {
    let client = bed.client()?;
    let look = async || {
        let all = client.all_events(EventQuery { kinds: Some(kinds), ..EventQuery::default() }).await;
        let events = all.map_err(|error| error.to_string())?.events;
        if holds(&events) { Ok(events) } else { Err(format!("{events:?}")) }
    };
    bed.wait_for(&format!("the events {kinds} are as expected"), SOON, look).await
}

/// Waits until the last events about the node's absence, and about its finding, are of these kinds. Returns how many there are.
async fn told_of_node(bed: &Bed, name: &str, last: [&str; 2]) -> anyhow::Result<usize> {
    let is_about = |event: &&EventView| {
        let data = data(event);
        data.node_name.as_deref() == Some(name) && data.code.is_none_or(|code| code == "node_unreachable")
    };
    let mut count = 0;
    for (kinds, last) in ["node_unreachable,node_reachable", "finding_raised,finding_cleared"].into_iter().zip(last) {
        let events =
            listed(bed, kinds, |all| all.iter().rfind(is_about).is_some_and(|event| event.kind == last)).await?;
        count += events.iter().filter(is_about).count();
    }
    Ok(count)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_a_failover_a_lost_quorum_and_a_returning_host_are_told() -> anyhow::Result<()> {
    let setup = Setup { nodes: 3, ..Setup::default() };
    let mut bed = Bed::start_with(setup.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let url = bed.folder().join("backups").display().to_string();
    let key = bed.folder().join("recovery.key").display().to_string();
    std::fs::write(&key, bed.pgstead(&["repository", "new-key"]).await?.output()?)?;
    bed.pgstead(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key]).await?.output()?;
    bed.pgstead(&["cluster", "update", "app", "--repository", "near"]).await?.output()?;
    let succeeded = |event: &EventView| data(event).outcome.as_deref() == Some("succeeded");
    let backups = listed(&bed, "backup_ended", |all| all.iter().any(succeeded)).await?;
    let backup = backups.iter().find(|event| succeeded(event)).and_then(|event| data(event).backup);
    let stored = bed.pgstead(&["backup", "list", "app", "--output", "json"]).await?.output()?;
    ensure!(stored.contains(&backup.context("the event names its backup")?.to_string()), "{stored}");

    let lost = bed.leader_node("app").await?;
    let (lost_name, old_leader) = (bed.node(lost).name.clone(), bed.member_on("app", lost).await?.id);
    let [watched, third] = bed.others(lost)[..] else { anyhow::bail!("three nodes") };
    let source = Source::of(&bed, watched)?;
    let upgrade = "HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    let mut socket = source.open(upgrade).await?;
    let frame = String::from_utf8_lossy(&socket.first_bytes().await?).into_owned();
    ensure!(socket.status == 101 && frame.contains(r#"{"type":"beat""#), "{} {frame}", socket.status);

    let cursor = bed.client()?.all_events(EventQuery::default()).await?.next_after.context("there are events")?;
    let (mut stream, mut story) = (source.resume(cursor).await?, Vec::new());
    bed.kill_node(lost)?;
    let confirmed = |message: Message| {
        let Message::Event(event) = message else { return None };
        story.push(EventView::clone(&event));
        (event.kind == "leader_confirmed").then(|| data(&event))
    };
    let confirmed = stream.until("a confirmed leader", confirmed).await?;
    let step =
        |kind: &str| story.iter().rfind(|event| event.kind == kind).map(data).with_context(|| format!("{story:?}"));
    let (began, chosen) = (step("epoch_began")?, step("leader_chosen")?);
    ensure!((began.planned, began.previous_leader) == (Some(false), Some(old_leader)), "{began:?}");
    ensure!(
        chosen.promises.iter().any(|one| Some(one.member) == chosen.member) && chosen.chosen_because.is_some(),
        "{chosen:?}"
    );
    ensure!(chosen.member == confirmed.member && chosen.epoch == confirmed.epoch, "{story:?}");
    ensure!((confirmed.may_have_lost, confirmed.previous_leader) == (Some(false), Some(old_leader)), "{confirmed:?}");
    ensure!(confirmed.node_name.is_some_and(|name| name != lost_name), "{story:?}");
    let before = told_of_node(&bed, &lost_name, ["node_unreachable", "finding_raised"]).await?;

    // Without a quorum the stream goes on, and says so. The controller that follows has no report from the lost host.
    bed.kill_daemon(third)?;
    let no_quorum = |message: Message| matches!(message, Message::Beat(beat) if !beat.quorum).then_some(());
    source.resume(cursor).await?.until("the lost quorum", no_quorum).await?;
    bed.kill_daemon(watched)?;
    for number in [watched, third] {
        bed.start_daemon(number)?;
    }
    bed.wait_reachable(2).await?;
    ensure!(told_of_node(&bed, &lost_name, ["node_unreachable", "finding_raised"]).await? == before);
    bed.start_daemon(lost)?;
    told_of_node(&bed, &lost_name, ["node_reachable", "finding_cleared"]).await?;
    let said = bed.pgstead(&["events", "--kinds", "node_unreachable,backup_ended"]).await?.output()?;
    ensure!(said.contains(&format!("node {lost_name} is unreachable")) && !said.contains("epoch_began"), "{said}");
    Ok(())
}
