//! Turns the measured lines into findings that name both ends. Pure.
//!
//! A dead host also makes its lines look down. So a line counts as broken only while another host still reaches its far end.

use super::line::OUTAGES_COUNT_FOR;
use pgstead_types::network::directory::{Directory, DirectoryCluster};
use pgstead_types::network::lines::{LineMatrix, LineSeen, LineState};
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A line flaps if it has gone down this often within [`OUTAGES_COUNT_FOR`].
const FLAPS_FROM: u8 = 3;
/// A finding names at most this many hosts at each end.
const NAMED_MAX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fault {
    Broken,
    OneWay,
    Flapping,
    DropsLargePackets,
    Lossy,
}

/// The hosts at the two ends of a fault. For [`Fault::OneWay`], the first end is the one that cannot connect.
type Ends = [BTreeSet<NodeId>; 2];

/// One finding for each fault and pair of regions, and a copy for each cluster with a member at one of its ends.
pub fn of_lines(directory: &Directory, matrix: &LineMatrix) -> Vec<Finding> {
    let mut faults: BTreeMap<(Fault, &str, &str), Ends> = BTreeMap::new();
    for (from, to, line) in matrix.iter().flat_map(|(from, row)| row.iter().map(move |(to, line)| (*from, *to, line))) {
        let (Some(near), Some(far)) = (directory.nodes.get(&from), directory.nodes.get(&to)) else { continue };
        let Some(fault) = judge(matrix, from, to, line) else { continue };
        // Within a region, late pings come from busy hosts more often than from the network.
        if fault == Fault::Lossy && near.region == far.region {
            continue;
        }
        let mut pair = [(near.region.as_str(), from), (far.region.as_str(), to)];
        if fault != Fault::OneWay {
            pair.sort();
        }
        let ends = faults.entry((fault, pair[0].0, pair[1].0)).or_default();
        ends[0].insert(pair[0].1);
        ends[1].insert(pair[1].1);
    }
    let mut findings = Vec::new();
    for ((fault, one, other), ends) in &faults {
        let finding = describe(directory, *fault, [*one, *other], ends);
        for (id, cluster) in &directory.clusters {
            if cluster.members.values().any(|node| ends.iter().any(|end| end.contains(node))) {
                let effect = effect(directory, matrix, cluster, ends).unwrap_or_default();
                let message = format!("{}{effect}", finding.message);
                findings.push(Finding { message, ..finding.clone() }.on_cluster(*id));
            }
        }
        findings.push(finding);
    }
    findings
}

fn judge(matrix: &LineMatrix, from: NodeId, to: NodeId, line: &LineSeen) -> Option<Fault> {
    let is_up = |from: &NodeId, to: &NodeId| between(matrix, from, to).is_some_and(|line| line.state == LineState::Up);
    match line.stays_down {
        true if is_up(&to, &from) => Some(Fault::OneWay),
        true => (matrix.contains_key(&to) || matrix.keys().any(|other| is_up(other, &to))).then_some(Fault::Broken),
        // The kernel of a hung daemon answers probes too, so the far end must be known to run.
        false if line.drops_large_packets => (matrix.contains_key(&to) || matrix.keys().any(|other| is_up(other, &to)))
            .then_some(Fault::DropsLargePackets),
        false if line.outages >= FLAPS_FROM => Some(Fault::Flapping),
        false => line.is_lossy.then_some(Fault::Lossy),
    }
}

fn between<'a>(matrix: &'a LineMatrix, from: &NodeId, to: &NodeId) -> Option<&'a LineSeen> {
    matrix.get(from)?.get(to)
}

fn names<'a>(directory: &Directory, hosts: impl IntoIterator<Item = &'a NodeId>) -> String {
    let all: Vec<&str> = hosts.into_iter().filter_map(|host| Some(directory.nodes.get(host)?.name.as_str())).collect();
    match all.split_at_checked(NAMED_MAX) {
        Some((named, more)) if !more.is_empty() => format!("{} and {} more", named.join(", "), more.len()),
        _ => all.join(", "),
    }
}

fn describe(directory: &Directory, fault: Fault, regions: [&str; 2], ends: &Ends) -> Finding {
    let [one, other] = [0, 1].map(|end| match regions[0] == regions[1] {
        true => names(directory, &ends[end]),
        false => format!("region {} ({})", regions[end], names(directory, &ends[end])),
    });
    let line = format!("the network path between {one} and {other}");
    match fault {
        Fault::Broken => Finding::warning(
            FindingCode::LineBroken,
            format!(
                "{line} is broken: both ends are running, but they do not reach each other. Check the routes and \
                 firewalls between them; `pgstead network --nodes` shows all network paths"
            ),
        ),
        Fault::OneWay => Finding::warning(
            FindingCode::LineOneWay,
            format!(
                "{line} works in one direction only: {one} cannot open connections to {other}. Check the firewall in \
                 front of the second, and `host` in its node.toml"
            ),
        ),
        Fault::DropsLargePackets => Finding::warning(
            FindingCode::LineDropsLargePackets,
            format!(
                "{line} carries small packets, but drops large ones. WAL and copies stop on it. Lower the hosts' MTU, or let the \
                 tunnel between them clamp the TCP segment size"
            ),
        ),
        Fault::Lossy => Finding::info(
            FindingCode::LineLossy,
            format!(
                "{line} loses or delays packets. Commits, copies and rewinds that cross it are slow; `pgstead network` shows the share"
            ),
        ),
        Fault::Flapping => Finding::warning(
            FindingCode::LineFlapping,
            format!(
                "{line} went down at least {FLAPS_FROM} times in the last {} minutes. Each outage may end sessions and \
                 delay commits. Check the network between them, and whether one of the hosts keeps restarting",
                OUTAGES_COUNT_FOR.as_secs() / 60
            ),
        ),
    }
}

/// Names the standbys that the fault separates from their leader.
fn effect(directory: &Directory, matrix: &LineMatrix, cluster: &DirectoryCluster, ends: &Ends) -> Option<String> {
    let leader = cluster.members.get(&cluster.last_leader?)?;
    let far = if ends[0].contains(leader) { &ends[1] } else { ends[1].contains(leader).then_some(&ends[0])? };
    let is_cut_off = |node: &&NodeId| {
        let line = between(matrix, node, leader).or_else(|| between(matrix, leader, node));
        far.contains(*node) && line.is_some_and(|line| line.state == LineState::Down)
    };
    let standbys = names(directory, cluster.members.values().filter(is_cut_off));
    let leader = names(directory, [leader]);
    (!standbys.is_empty()).then(|| {
        format!(
            ". Standbys on {standbys} cannot stream from the leader on {leader} until the line heals. The mesh would \
             carry their WAL through a third node; see docs/regions/mesh.md"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{directory, id};
    use super::*;
    use pgstead_types::{ClusterId, MemberId};

    const UP: LineSeen = LineSeen {
        state: LineState::Up,
        stays_down: false,
        round_trip_us: None,
        loss_percent: 0,
        outages: 0,
        drops_large_packets: false,
        is_lossy: false,
    };
    const DOWN: LineSeen = LineSeen { state: LineState::Down, stays_down: true, ..UP };

    /// The findings of four hosts in the regions a, b, c and c. Only `heard` have told of their lines. A cluster leads on 1, and has a
    /// standby on 3.
    fn found(heard: &[u128], changed: &[(u128, u128, LineSeen)]) -> Vec<Finding> {
        let row = |from: &u128| (id(*from), (1..=4).filter(|to| to != from).map(|to| (id(to), UP)).collect());
        let mut matrix: LineMatrix = heard.iter().map(row).collect();
        for (from, to, line) in changed {
            matrix.get_mut(&id(*from)).unwrap().insert(id(*to), *line);
        }
        let mut directory = directory("abcc");
        let members = [1, 3].map(|number| (MemberId::from_u128(number), id(number))).into();
        let cluster = DirectoryCluster { members, last_leader: Some(MemberId::from_u128(1)), ..Default::default() };
        directory.clusters.insert(ClusterId::from_u128(1), cluster);
        of_lines(&directory, &matrix)
    }

    #[test]
    fn a_broken_line_gives_one_finding_with_both_ends_and_tells_the_cluster_of_its_standby() {
        let [of_cluster, of_all] = &found(&[1, 2, 3, 4], &[(1, 3, DOWN), (1, 4, DOWN), (3, 1, DOWN), (4, 1, DOWN)])[..]
        else {
            panic!("expected two findings")
        };
        assert_eq!((of_all.code.as_str(), of_all.cluster, of_cluster.cluster.is_some()), ("line_broken", None, true));
        assert!(of_all.message.starts_with("the network path between region a (n1) and region c (n3, n4) is broken"));
        assert!(of_cluster.message.contains("Standbys on n3 cannot stream from the leader on n1"), "{of_cluster}");
        assert_eq!(found(&[1, 2], &[(2, 4, DOWN)]).len(), 1, "one end is enough, and the cluster has no member there");
    }

    #[test]
    fn a_dead_host_and_a_short_outage_are_no_broken_line() {
        assert_eq!(found(&[1, 2, 4], &[(1, 3, DOWN), (2, 3, DOWN), (4, 3, DOWN)]), []);
        assert_eq!(found(&[1, 2, 3, 4], &[(1, 3, LineSeen { stays_down: false, outages: 2, ..DOWN })]), []);
    }

    #[test]
    fn one_way_and_flapping_lines_have_their_own_findings() {
        let only = |changed| found(&[1, 2, 3, 4], &[changed]).pop().unwrap();
        let one_way = only((4, 3, DOWN));
        assert!(one_way.code == "line_one_way" && one_way.message.contains("n4 cannot open connections to n3"));
        assert_eq!(only((2, 4, LineSeen { outages: 3, ..UP })).code, "line_flapping");
        assert_eq!(only((2, 4, LineSeen { drops_large_packets: true, ..UP })).code, "line_drops_large_packets");
        assert_eq!(only((2, 4, LineSeen { is_lossy: true, ..UP })).code, "line_lossy");
        assert_eq!(found(&[1, 2, 3, 4], &[(3, 4, LineSeen { is_lossy: true, ..UP })]), []);
    }
}
