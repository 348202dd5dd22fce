//! Tests cascaded standbys, which stream from a relay in their zone. They switch to the leader when the relay dies, and no change of leader
//! loses a commit.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::view::{ClusterView, MemberState, MemberView};
use pgstead_cluster_tests::{Setup, Testbed};
use pgstead_types::Tick;
use pgstead_types::spec::{Cascade, ClusterSpec};

/// Starts a testbed with a cluster of four members in two zones.
pub async fn bed(cascade: Cascade) -> anyhow::Result<Bed> {
    let setup = Setup { nodes: 4, zones: 2, ..Setup::default() };
    let bed = Bed::start_with(setup.with_short_waits()).await?;
    bed.create_cluster(&ClusterSpec { members: 4, cascade, ..ClusterSpec::named("app") }).await?;
    Ok(bed)
}

/// Returns the relay and its cascaded standby, once that standby streams and only the relay is in the sync set.
pub fn cascaded(view: &ClusterView) -> Option<(&MemberView, &MemberView)> {
    let leader = view.leader.as_ref()?;
    let is_cascaded = |member: &&MemberView| member.upstream.as_ref().is_some_and(|upstream| *upstream != leader.name);
    let cascaded = view.members.iter().find(is_cascaded)?;
    let relay = view.members.iter().find(|member| Some(&member.name) == cascaded.upstream.as_ref())?;
    let streams = cascaded.observed.as_ref().is_some_and(|seen| !seen.stale && seen.state == MemberState::Streaming);
    (streams && !cascaded.in_sync_set && relay.in_sync_set).then_some((relay, cascaded))
}

async fn wait_cascaded(bed: &Testbed) -> anyhow::Result<(usize, usize)> {
    let client = bed.client()?;
    let is_cascaded = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let number =
            |member: &MemberView| bed.nodes().iter().find(|node| node.name == member.node.name).map(|n| n.number);
        let found = cascaded(&view).and_then(|(relay, cascaded)| Some((number(relay)?, number(cascaded)?)));
        found.ok_or_else(|| format!("{:?}: {}; {:?}", view.health, view.why, view.members))
    };
    bed.wait_for("one standby feeds another", LATER, is_cascaded).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cascaded_standby_survives_the_loss_of_its_relay_and_no_commit_is_lost() -> anyhow::Result<()> {
    let mut bed = bed(Cascade::Zone).await?;
    let writers = bed.writers().await?;
    let (relay, member) = wait_cascaded(&bed).await?;
    let leader = bed.leader_node("app").await?;
    ensure!(relay % 2 == member % 2 && relay % 2 != leader % 2, "{relay} feeds {member}, {leader} leads");
    bed.wait_healthy("app", LATER).await?;

    // When the relay's node dies, the cascaded standby streams from the leader and joins the sync set.
    let name = bed.member_on("app", member).await?.name;
    bed.kill_node(relay)?;
    let client = bed.client()?;
    let counts = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let leader = view.leader.as_ref().map(|leader| leader.name.clone());
        let one = view.members.iter().find(|member| member.name == name).ok_or("it is no member")?;
        if one.upstream == leader && one.in_sync_set { Ok(()) } else { Err(format!("{one:?}")) }
    };
    bed.wait_for("it counts at the leader", SOON, counts).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    bed.start_daemon(relay)?;

    // After the killed node returns, either standby of its zone may become the relay that streams WAL to the other. Find out which, and
    // make that relay the leader.
    let (relay, _) = wait_cascaded(&bed).await?;
    bed.wait_healthy("app", LATER).await?;
    bed.lead_from(relay).await?;
    writers.all_write_again(Tick::now(), SOON).await?;

    // Kill the node of the current leader, which was the zone's relay before the switchover.
    bed.kill_node(relay)?;
    bed.leader_leaves("app", relay).await?;
    bed.start_daemon(relay)?;
    wait_cascaded(&bed).await?;
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.members.iter().filter(|member| member.in_sync_set).count() >= 2, "{view:?}");
    let events = bed.client()?.events(None, Some("app"), std::time::Duration::ZERO).await?.events;
    for kind in ["cascaded", "cascade_ended"] {
        events.iter().find(|event| event.kind == kind).with_context(|| format!("no event {kind}: {events:?}"))?;
    }
    Ok(())
}
