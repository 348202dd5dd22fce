//! The observations of a fake deployment, and the lines between its hosts.

use super::layout::{Fleet, FleetState, SILENT_MS};
use crate::backend::{MemberSeen, NodeSeen, Observations};
use crate::fake::sample::{self, member, node};
use pgstead_types::network::lines::{LineMatrix, LineSeen, LineState};
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::report::{DataIdentity, DataSeen, MemberReport, PostgresSeen, SenderSeen, Upstream};
use pgstead_types::storage::{PoolState, StorageSeen};
use pgstead_types::{Bytes, Finding, FindingCode, Lsn, NodeId, Position};

const FLUSHED: Lsn = Lsn(0x16_B374_D848);
const USED_PERCENT: [u64; 6] = [52, 58, 61, 47, 44, 35];

pub(super) fn of(fleet: &Fleet, record: &Record) -> Observations {
    let sample = sample::observations(&sample::record());
    let mut observed = Observations { at: fleet.now, ..Observations::default() };
    let lost = fleet.lost_host().map(|host| node(host as u128));
    let age_ms = |of: NodeId| if Some(of) == lost { SILENT_MS.unsigned_abs() } else { 120 };
    for host in fleet.host_numbers() {
        let id = node(host as u128);
        let seen =
            NodeSeen { reachable: Some(id) != lost, silent_ms: Some(age_ms(id)), ..sample.nodes[&node(1)].clone() };
        observed.nodes.insert(id, seen);
        let mut storage = StorageSeen { others: Vec::new(), ..sample.storage[&node(1)].clone() };
        let is_nearly_full = fleet.state == FleetState::Trouble && host == fleet.hosts.min(5);
        let used = storage.pool.total.0 / 100 * if is_nearly_full { 83 } else { USED_PERCENT[(host - 1) % 6] };
        (storage.pool.used, storage.pool.free) = (Bytes(used), Bytes(storage.pool.total.0 - used));
        if is_nearly_full {
            storage.pool.state = PoolState::NearlyFull { why: "83 % of its space is used".into() };
            let message = format!("pool nvme of db{host} takes no new volumes: 83 % of its space is used");
            observed.findings.push(Finding::warning(FindingCode::PoolNearlyFull, message).on_node(id));
        }
        observed.storage.insert(id, storage);
    }
    for cluster in record.clusters.values() {
        for held in cluster.members.values() {
            let leads = cluster.leadership.leader() == Some(held.id);
            let like = &*sample.members[&member(if leads { 1 } else { 2 })].report;
            let report = report(fleet, cluster, held, lost, like);
            let reachable = Some(held.node) != lost;
            observed
                .members
                .insert(held.id, MemberSeen { report: report.into(), age_ms: age_ms(held.node), reachable });
            if !reachable {
                observed.replaceable.insert(held.id, cluster.members.len() < fleet.hosts);
                let message = format!("{} is not streaming: its node does not report", held.name);
                observed.findings.push(
                    Finding::warning(FindingCode::NotStreaming, message).on_cluster(cluster.id).on_member(held.id),
                );
            }
        }
        if fleet.state == FleetState::Trouble && cluster.spec.name == "analytics" {
            let message = "the restore test is due and cannot begin: no pool has room for the copy";
            observed.findings.push(Finding::warning(FindingCode::DrillLate, message).on_cluster(cluster.id));
        }
    }
    observed
}

/// The end of a standby's WAL. A standby in another region than its leader lags a little.
fn flushed(fleet: &Fleet, cluster: &ClusterRecord, standby: &MemberRecord) -> Lsn {
    let region = |of: &MemberRecord| fleet.region_of(of.node.as_uuid().as_u128() as usize);
    let lag = if fleet.state == FleetState::Trouble && cluster.spec.is_asynchronous() {
        1_400 << 20
    } else if cluster.leader().map(region) == Some(region(standby)) {
        0
    } else {
        (8 << 10) * (standby.id.as_uuid().as_u128() % 7) as u64
    };
    Lsn(FLUSHED.0 - lag)
}

/// Fits the sample's report of a leader or a standby to this member.
fn report(
    fleet: &Fleet,
    cluster: &ClusterRecord,
    held: &MemberRecord,
    lost: Option<NodeId>,
    like: &MemberReport,
) -> MemberReport {
    let config = cluster.config().expect("every cluster of the fake has a leader");
    let identity = DataIdentity { incarnation: held.current(), system_identifier: "7411".into(), postgres_major: 15 };
    let mut report = MemberReport {
        cluster: cluster.id,
        member: held.id,
        data: DataSeen::Present(identity),
        promised: cluster.epoch,
        slots: None,
        ..like.clone()
    };
    if let PostgresSeen::Primary(primary) = &mut report.postgres {
        let standbys = || cluster.members.values().filter(|other| other.id != held.id);
        let sender = |standby: &MemberRecord| SenderSeen {
            name: standby.current().to_string(),
            incarnation: Some(standby.current()),
            streaming: true,
            flushed: Some(flushed(fleet, cluster, standby)),
            replayed: Some(flushed(fleet, cluster, standby)),
        };
        (primary.epoch, primary.timeline, primary.flushed) = (Some(cluster.epoch), config.timeline, FLUSHED);
        primary.sync_set = Some(config.sync_set.clone());
        primary.admitted = standbys().map(MemberRecord::current).collect();
        primary.slots = primary.admitted.clone();
        primary.senders = standbys().filter(|standby| Some(standby.node) != lost).map(sender).collect();
    }
    if let PostgresSeen::Standby(standby) = &mut report.postgres {
        standby.upstream = Some(Upstream::of(config.leader.member, cluster.epoch));
        standby.replayed = flushed(fleet, cluster, held);
        standby.position = Some(Position { timeline: config.timeline, lsn: standby.replayed });
    }
    report
}

/// Nodes ping each other only if there are several regions.
pub(super) fn lines(fleet: &Fleet) -> LineMatrix {
    let mut matrix = LineMatrix::new();
    let answers = |host: &usize| fleet.regions > 1 && Some(*host) != fleet.lost_host();
    for from in fleet.host_numbers().filter(answers) {
        for to in fleet.host_numbers().filter(|to| *to != from) {
            let (one, other) = (fleet.region_of(from), fleet.region_of(to));
            let round_trip_us = if one == other { 400 } else { [11_000, 88_000, 79_000][one + other - 1] };
            let state = if answers(&to) { LineState::Up } else { LineState::Down };
            let line = LineSeen { state, round_trip_us: Some(round_trip_us), ..LineSeen::default() };
            matrix.entry(node(from as u128)).or_default().insert(node(to as u128), line);
        }
    }
    matrix
}
