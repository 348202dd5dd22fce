//! Placement and admission by CPU and memory.

use super::*;
use pgstead_types::record::{ClusterChange, Deleted, Lifecycle, Moving};
use pgstead_types::resources::{Cpus, NodeCapacity, Reservation};

const HOST: NodeCapacity = NodeCapacity::of(Cpus::whole(8), Bytes(24 << 30));

fn hosts(count: usize) -> Nodes {
    let mut all = nodes(&vec!["a"; count]);
    all.facts.values_mut().for_each(|facts| facts.capacity = Some(HOST));
    all
}

/// Without CPUs, the spec is one that earlier builds accept.
fn sized(name: &str, members: u8, cpus: u32, gigabytes: u32) -> ClusterSpec {
    let (cpu, memory) = ((cpus > 0).then_some(Cpus::whole(cpus)), format!("{gigabytes}GB").parse().ok());
    ClusterSpec { members, cpu, memory, ..ClusterSpec::named(name) }
}

impl Nodes {
    fn put(&mut self, spec: ClusterSpec, on: &[usize]) -> ClusterId {
        self.record.form = pgstead_types::record::FLEET;
        self.cluster(spec, on)
    }

    fn admits(&self, cluster: ClusterId, change: impl FnOnce(&mut ClusterRecord)) -> Result<(), NoRoom> {
        let mut after = self.record.clone();
        change(after.clusters.get_mut(&cluster).unwrap());
        let claims = calc_claims(&self.record, &after, |old| self.facts().is_broken(old));
        check_claims(&self.record, &claims, |node| self.facts[&node].capacity)
    }
}

#[test]
fn a_node_without_memory_or_cpu_is_excluded_and_an_exact_fit_is_taken() {
    let mut all = hosts(3);
    all.put(sized("a", 1, 1, 21), &[1]);
    all.put(sized("b", 1, 7, 1), &[2]);
    all.put(sized("c", 1, 6, 20), &[3]);
    let placed = all.place(&sized("app", 2, 2, 4));
    let codes = [1, 2, 3].map(|n| placed.judgement.of(id(n)).unwrap().against.as_ref().map(Against::code));
    assert_eq!(codes, [Some("no_memory"), Some("no_cpu"), None]);
    assert!(placed.refused.unwrap().to_string().contains("1 with too little unreserved memory"));
}

#[test]
fn a_spec_of_earlier_builds_prefers_room_and_is_never_refused() {
    let mut all = hosts(2);
    let large = all.put(sized("a", 1, 0, 20), &[1]);
    all.put(sized("b", 1, 0, 1), &[2]);
    all.put(sized("c", 1, 0, 1), &[2]);
    assert_eq!(all.place(&sized("app", 1, 0, 8)).nodes().unwrap().0, [id(2)]);
    assert_eq!(all.place(&sized("app", 2, 0, 40)).refused, None);
    assert_eq!(all.admits(large, |cluster| cluster.spec = sized("a", 1, 0, 40)), Ok(()));
}

#[test]
fn a_full_node_takes_repairs_and_restores_but_no_move_or_fork() {
    let mut all = hosts(3);
    let app = all.put(sized("app", 2, 8, 4), &[1, 2]);
    all.put(sized("other", 1, 8, 4), &[3]);
    let cluster = &all.record.clusters[&app].clone();
    let (old, beside, processor) = (cluster.member_on(id(2)).unwrap(), &BTreeSet::new(), &Default::default());
    let fits = |all: &Nodes, request| place(&all.record, &all.facts(), &cluster.spec, request).refused.is_none();
    let fork = |is_repair| PlacementRequest::Fork { of: app, first: id(1), major: 15, beside, is_repair };
    assert!(fits(&all, PlacementRequest::Restore { of: app, major: 15, processor }) && fits(&all, fork(true)));
    assert!(!fits(&all, fork(false)) && !fits(&all, PlacementRequest::More { cluster, count: 1 }));
    assert!(
        fits(&all, PlacementRequest::Existing { cluster, member: old.id }),
        "its own reservation is not in its way"
    );

    let moved = |cluster: &mut ClusterRecord| {
        let to = MemberId::from_u128(9);
        cluster.members.insert(to, MemberRecord { id: to, node: id(3), ..old.clone() });
        cluster.moving = Some(Moving { operation: OperationId::from_u128(9), member: old.id, to });
    };
    let replacement = PlacementRequest::Replacement { cluster, member: old.id, to: None };
    let copied_early = |cluster: &mut ClusterRecord| {
        moved(cluster);
        cluster.extras.early_copies.extend(cluster.moving.take().map(|moving| (moving.to, moving.member)));
    };
    assert!(!fits(&all, replacement) && all.admits(app, moved).is_err());
    all.fact(2).unfit = vec![old.id];
    assert!(fits(&all, replacement) && all.admits(app, moved).is_ok());
    (all.fact(2).unfit, all.fact(2).reachable) = (Vec::new(), false);
    assert!(fits(&all, replacement) && all.admits(app, moved).is_ok());
    assert!(
        !fits(&all, PlacementRequest::EarlyCopy { cluster, member: old.id }) && all.admits(app, copied_early).is_err()
    );
}

#[test]
fn an_early_copy_needs_room_even_if_its_spec_would_only_get_a_warning() {
    let mut all = hosts(4);
    let app = all.put(sized("app", 2, 0, 8), &[1, 2]);
    all.put(sized("other", 1, 0, 20), &[3]);
    all.fact(2).reachable = false;
    let cluster = &all.record.clusters[&app].clone();
    let request = PlacementRequest::EarlyCopy { cluster, member: cluster.member_on(id(2)).unwrap().id };
    let placed = |all: &Nodes| place(&all.record, &all.facts(), &cluster.spec, request).nodes();
    assert_eq!(placed(&all).unwrap().0, [id(4)]);
    all.put(sized("last", 1, 0, 20), &[4]);
    assert!(placed(&all).is_err());
}

#[test]
fn the_first_leader_avoids_an_overcommitted_node() {
    let mut all = hosts(2);
    all.put(sized("a", 2, 0, 4), &[1, 2]);
    all.fact(2).capacity = Some(NodeCapacity::of(Cpus::whole(8), Bytes(6 << 30)));
    assert_eq!(all.place(&sized("app", 2, 0, 4)).nodes().unwrap().0, [id(1), id(2)]);
}

#[test]
fn only_growth_needs_room_and_it_needs_it_on_every_standby() {
    let mut all = hosts(2);
    let app = all.put(sized("app", 2, 2, 8), &[1, 2]);
    all.put(sized("old", 1, 0, 40), &[2]);
    let resize =
        |all: &Nodes, cpus, gigabytes| all.admits(app, |cluster| cluster.spec = sized("app", 2, cpus, gigabytes));
    assert_eq!((resize(&all, 8, 8), resize(&all, 1, 4)), (Ok(()), Ok(())));
    assert!(resize(&all, 2, 9).unwrap_err().to_string().starts_with("node n2 has no room for app-2 (no_memory)"));
    all.fact(2).capacity = None;
    assert!(matches!(resize(&all, 3, 8), Err(NoRoom::Unknown { .. })));
}

#[test]
fn a_deleted_cluster_frees_its_room_and_needs_it_to_come_back() {
    let mut all = hosts(1);
    let app = all.put(sized("app", 1, 6, 8), &[1]);
    let deleted = Deleted::new(OperationId::from_u128(9), WallTime(0), Duration::from_secs(60));
    all.record.clusters.get_mut(&app).unwrap().lifecycle = Lifecycle::Deleted(deleted);
    assert_eq!(all.admits(app, |cluster| cluster.lifecycle = Lifecycle::Active), Ok(()));
    all.put(sized("other", 1, 3, 8), &[1]);
    assert!(all.admits(app, |cluster| cluster.lifecycle = Lifecycle::Active).is_err());
}

proptest! {
    #[test]
    fn no_sequence_of_admitted_requests_overcommits_a_node(steps in prop::collection::vec((0..4u8, 1..4u8, 1..6u32, 1..16u32), 1..40)) {
        let mut all = hosts(4);
        for (n, (kind, members, cpus, gigabytes)) in steps.into_iter().enumerate() {
            let spec = sized(&format!("c{n}"), members, cpus, gigabytes);
            let existing = all.record.clusters.values().nth(n % 5).map(|held| (held.id, held.revision));
            let resize = |held: &mut ClusterRecord| (held.spec.cpu, held.spec.memory) = (spec.cpu, spec.memory);
            match (kind, existing) {
                (0, Some((cluster, _))) if all.admits(cluster, resize).is_ok() => resize(all.record.clusters.get_mut(&cluster).unwrap()),
                (1, Some((cluster, revision))) => {
                    let change = ClusterChange::RequestDelete { operation: OperationId::from_u128(n as u128) };
                    all.record.apply(&Command::ChangeCluster { at: WallTime(0), cluster, revision, change }).ok();
                }
                _ => {
                    let Ok((chosen, _)) = all.place(&spec).nodes() else { continue };
                    all.put(spec, &Vec::from_iter((1..=4).filter(|n| chosen.contains(&id(*n)))));
                }
            }
            for node in (1..=4).map(id) {
                let there = all.record.clusters.values().filter(|held| held.member_on(node).is_some());
                let sum = there.fold(Reservation::NONE, |sum, held| sum.plus(held.reservation()));
                prop_assert_eq!(all.record.reserved_on(node), sum);
                prop_assert_eq!(HOST.excess_in_words(sum), None);
            }
        }
    }
}

#[test]
fn placement_counts_the_reservations_of_ten_thousand_clusters() {
    let mut all = hosts(1000);
    let first = all.put(ClusterSpec { cpu: Some(Cpus(100)), ..ClusterSpec::named("first") }, &[1, 2, 3]);
    for n in 0..10_000 {
        let mut copy =
            ClusterRecord { id: ClusterId::from_u128(5000 + n as u128), ..all.record.clusters[&first].clone() };
        copy.members.values_mut().zip(3 * n..).for_each(|(member, place)| member.node = id(place % 1000 + 1));
        all.record.clusters.insert(copy.id, copy);
    }
    // Thirty members reserve three of each host's eight cores.
    let fits =
        |cpus| place(&all.record, &all.facts(), &sized("app", 3, cpus, 1), PlacementRequest::New).refused.is_none();
    assert_eq!([5, 6].map(fits), [true, false]);
}
