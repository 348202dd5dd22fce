//! The read-only port, when the standby or the leader is in another region.

use crate::pair::{Pair, value};
use crate::world::{code, eventually};
use pgstead_types::NodeId;
use pgstead_types::network::lines::{LineState, PeerLine};
use pgstead_types::spec::gateway::Reads;

async fn is_on_standby(pair: &Pair) -> bool {
    let (client, _) = pair.try_connect(&pair.world.read_only(), "app", "").await.unwrap();
    value(&client, "select pg_is_in_recovery()::text").await.unwrap() == "true"
}

#[tokio::test]
async fn only_nearest_any_prefers_a_near_leader_and_it_stays_read_only() {
    let mut pair = Pair::start().await;
    let (leader, standby) = (pair.leader.endpoint().member, pair.standby.endpoint().member);
    let (id, node, network) =
        (pair.world.routes.clusters[0].cluster, NodeId::from_u128(9), &mut pair.world.routes.network);
    let mut listed = network.directory.clusters.remove(&id).unwrap_or_default();
    listed.members.insert(standby, node);
    network.directory.clusters.insert(id, listed);
    network.lines.peers.insert(node, PeerLine { round_trip_us: Some(200), ..PeerLine::default() });
    pair.world
        .push(|route| (route.sessions.near, route.sessions.spec.reads) = ([leader].into(), Some(Reads::Nearest)))
        .await;
    assert!(is_on_standby(&pair).await);

    pair.world.push(|route| route.sessions.spec.reads = Some(Reads::NearestAny)).await;
    assert!(!is_on_standby(&pair).await);
    let (client, _) = pair.try_connect(&pair.world.read_only(), "app", "").await.unwrap();
    assert_eq!(code(&client.batch_execute("create table never (id int)").await.unwrap_err()), "25006");

    pair.world.push(|route| route.sessions.near = [standby].into()).await;
    assert!(is_on_standby(&pair).await);

    // No client has to find out that the line to the standby is down.
    let network = &mut pair.world.routes.network;
    network.lines.peers.insert(node, PeerLine { state: LineState::Down, ..PeerLine::default() });
    pair.world.push(|_| {}).await;
    assert!(!is_on_standby(&pair).await);
    pair.world.routes.network.lines.peers.clear();
    pair.world.push(|_| {}).await;
    eventually("reads are back on the standby", async || is_on_standby(&pair).await).await;
}

#[tokio::test]
async fn the_first_reader_with_a_limit_waits_for_the_login_to_a_far_leader() {
    let mut pair = Pair::start().await;
    let (leader, standby) = (pair.leader.endpoint().member, pair.standby.endpoint().member);
    let (id, node, network) =
        (pair.world.routes.clusters[0].cluster, NodeId::from_u128(9), &mut pair.world.routes.network);
    let mut listed = network.directory.clusters.remove(&id).unwrap_or_default();
    listed.members.insert(leader, node);
    network.directory.clusters.insert(id, listed);
    network.lines.peers.insert(node, PeerLine { round_trip_us: Some(700_000), ..PeerLine::default() });
    let limit = Some("30s".parse().unwrap());
    pair.world.push(|route| (route.sessions.near, route.sessions.spec.read_max_lag) = ([standby].into(), limit)).await;
    // A login now takes longer than that round trip.
    pair.leader.sql("alter system set pre_auth_delay = 1").await;
    pair.leader.reload(&[]).await;
    assert!(is_on_standby(&pair).await);
}
