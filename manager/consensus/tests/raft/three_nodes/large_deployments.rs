//! Many entries, snapshots in chunks, and nodes that leave the group and return.

use super::*;
use futures::StreamExt;
use pgstead_consensus::LogPosition;
use pgstead_types::Tick;
use pgstead_types::record::NodeRecord;

#[tokio::test(flavor = "multi_thread")]
async fn a_large_record_travels_in_chunks_and_survives_a_restart() {
    let mut world = World::of_three_with(LogPolicy { snapshot_every: 100, keep: 5 }).await;
    let (leader, at) = (world.node(1), WallTime(0));
    leader.propose(Command::BeginFleet { at }, LIMIT).await.unwrap().unwrap();
    for n in 10..200u128 {
        // These names compress to about 4 kB for each node.
        let pools = (1..300u128).map(|pool| format!("{:x}", (2 * (n * 300 + pool) + 1).wrapping_pow(77))).collect();
        let node = NodeRecord { id: id(n), name: format!("n{n}"), pools, ..leader.record().nodes[&id(1)].clone() };
        for command in [token(n), Command::AdmitNode { at, token: TokenId::from_u128(n), node }] {
            leader.propose(command, LIMIT).await.unwrap().unwrap();
        }
    }
    let (before, expected) = (world.wire.snapshots.load(Ordering::Relaxed), leader.record());
    world.start(4).await;
    leader.add_learner(id(4), address(4), LIMIT).await.unwrap();
    assert!(catches_up(&world.node(4), expected.revision).await == expected);
    assert!(world.wire.snapshots.load(Ordering::Relaxed) >= before + 2, "the snapshot came in one call");
    world.stop(4).await;
    world.wire.cut(id(4));
    world.start(4).await;
    assert!(world.node(4).record() == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_entries_of_a_lost_zone_are_recorded_together() {
    let world = World::of_three().await;
    let (leader, begun) = (world.node(1), Tick::now());
    let proposals = futures::stream::iter(0..15_000).map(|_| leader.propose(token(1), LIMIT)).buffer_unordered(256);
    assert!(within("15,000 entries", proposals.all(async |answer| matches!(answer, Ok(Ok(_))))).await);
    println!("15,000 entries took {:.1?}", Tick::now().since(begun));
    assert_eq!(catches_up(&world.node(3), 15_001).await, leader.record());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_erased_its_log_votes_as_if_it_had_it_and_can_return() {
    let mut world = World::of_three().await;
    let leader = world.node(1);
    catches_up(&world.node(3), leader.propose(token(1), LIMIT).await.unwrap().unwrap().revision).await;
    leader.change_voters(voters([1, 2]), LIMIT).await.unwrap();
    leader.remove_learner(id(3), LIMIT).await.unwrap();
    world.wire.cut(id(3));
    let (term, file) = (leader.leadership().term, world.path(3));
    let has_entries = || String::from_utf8_lossy(&std::fs::read(&file).unwrap()).contains("add_join_token");
    assert!(!world.node(3).erase_log(&file, LogPosition { term, index: 2 }).await.unwrap() && has_entries());
    assert!(world.node(3).erase_log(&file, LogPosition { term, index: 99 }).await.unwrap() && !has_entries());
    world.stop(3).await;
    world.start(3).await;

    let node = world.node(3);
    let grants = async |ballot_term, index| {
        let ballot = Ballot { term: ballot_term, node: id(2), granted_by_quorum: false };
        let call = RaftCall::Vote { ballot, last: Some(LogPosition { term, index }), leadership_transfer: true };
        let reply =
            node.handle(RaftRpc { deployment: support::DEPLOYMENT, recovery: None, from: id(2), to: id(3), call });
        matches!(reply.await, RaftReply::Vote { granted: true, .. })
    };
    assert!(!grants(term, 99).await, "it has voted in this term");
    assert!(!grants(term + 1, 2).await, "the candidate lacks entries that this node has acknowledged");

    world.wire.heal();
    leader.add_learner(id(3), address(3), LIMIT).await.unwrap();
    leader.change_voters(voters([1, 2, 3]), LIMIT).await.unwrap();
    // Only node 3 gets this entry, so only it can win the next election.
    world.wire.cut(id(2));
    catches_up(&node, leader.propose(token(2), LIMIT).await.unwrap().unwrap().revision).await;
    world.stop(1).await;
    world.wire.heal();
    world.leads(3).await;
}
