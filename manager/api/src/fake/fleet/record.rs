//! The record of a fake deployment, made by the commands that a controller would propose.

use super::layout::{Fleet, SILENT_MS};
use crate::fake::sample::{self, new_cluster, node};
use pgstead_types::record::event_data::{Evidence, Outage};
use pgstead_types::record::notices::Notice;
use pgstead_types::record::{
    ClusterChange, ClusterPorts, Command, EpochReason, JoinToken, MemberRecord, NodeRecord, Record, SyncSet,
};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{ClusterId, Epoch, Finding, Lsn, OperationId, Position, Timeline, TokenId, WallTime};

const DAY_MS: i64 = 86_400_000;

pub(super) fn of(fleet: &Fleet) -> Record {
    let mut record = Record::default();
    let founded = WallTime(fleet.now.0 - 30 * DAY_MS);
    add_hosts(fleet, &mut record, founded);
    for number in 1..=fleet.clusters {
        add_cluster(fleet, &mut record, number, WallTime(founded.0 + DAY_MS));
    }
    if let Some(host) = fleet.lost_host() {
        let affected: Vec<_> =
            record.clusters_on(node(host as u128)).map(|(cluster, member)| (cluster.id, member.clone())).collect();
        for (cluster, lost) in affected {
            lose(&mut record, cluster, &lost, WallTime(fleet.now.0 - SILENT_MS));
        }
    }
    record
}

fn apply(record: &mut Record, command: &Command) {
    record.apply(command).expect("the fake's history applies");
}

fn change(record: &mut Record, cluster: ClusterId, at: WallTime, change: ClusterChange) {
    let revision = record.clusters[&cluster].revision;
    apply(record, &Command::ChangeCluster { at, cluster, revision, change });
}

fn change_leader(record: &mut Record, cluster: ClusterId, at: WallTime, change: ClusterChange, evidence: Evidence) {
    let revision = record.clusters[&cluster].revision;
    apply(record, &Command::ChangeLeader { at, cluster, revision, change, evidence });
}

/// Records the lost host and the findings, as the controller did soon after the loss.
pub(super) fn note_trouble(fleet: &Fleet, record: &mut Record, findings: &[Finding]) {
    let silent_since = WallTime(fleet.now.0 - SILENT_MS);
    let lost = fleet.lost_host().map(|host| node(host as u128));
    let lost =
        lost.map(|node| Notice::NodeUnreachable { node, since: silent_since, last_report_at: Some(silent_since) });
    let raised = findings.iter().map(|finding| {
        let since = if finding.member.is_some() { silent_since } else { WallTime(fleet.now.0 - 21 * 60_000) };
        Notice::FindingRaised { finding: finding.clone(), since }
    });
    for notice in lost.into_iter().chain(raised) {
        apply(record, &Command::Notices { at: WallTime(silent_since.0 + 12_000), notices: vec![notice] });
    }
}

fn add_hosts(fleet: &Fleet, record: &mut Record, at: WallTime) {
    let sample = sample::record();
    for host in fleet.host_numbers() {
        let (region, zone) = fleet.place_of(host);
        let node = NodeRecord {
            id: node(host as u128),
            name: format!("db{host}"),
            host: format!("db{host}.example"),
            region: region.into(),
            zone: zone.into(),
            pools: vec!["nvme".into()],
            joined_at: at,
            ..sample.nodes[&node(1)].clone()
        };
        if host == 1 {
            let deployment = sample.deployment.clone().expect("the sample is founded");
            apply(record, &Command::Found { at, deployment, node });
        } else {
            let (id, expires_at) = (TokenId::from_u128(host as u128), WallTime(at.0 + DAY_MS));
            let token = JoinToken { id, secret_sha256: "hash".into(), expires_at, used_by: None };
            apply(record, &Command::AddJoinToken { at, token });
            apply(record, &Command::AdmitNode { at, token: id, node });
        }
    }
    apply(record, &Command::BeginConsole { at });
}

fn add_cluster(fleet: &Fleet, record: &mut Record, number: usize, at: WallTime) {
    let (name, hosts) = fleet.cluster(number);
    let durability = if name == "analytics" && hosts.len() > 1 { Durability::Asynchronous } else { Durability::Strict };
    let spec = ClusterSpec { members: hosts.len() as u8, durability, ..ClusterSpec::named(&name) };
    let (id, operation) =
        (ClusterId::from_u128(10_000 + number as u128), OperationId::from_u128(100_000 + number as u128));
    let mut new = new_cluster(id, operation, spec, 1_000_000 + 10 * number as u128);
    let port = 10_000 + 3 * number as u16;
    new.ports = ClusterPorts { postgres: port, read_write: port + 1, read_only: port + 2 };
    for (member, host) in new.members.iter_mut().zip(hosts) {
        member.node = node(host as u128);
    }
    apply(record, &Command::CreateCluster { at, cluster: Box::new(new) });
    promote(record, id, Epoch(1), WallTime(at.0 + 3_000));
    apply(record, &Command::EndOperation { at: WallTime(at.0 + 9_000), operation, failure: None });
}

/// Promotes the chosen leader, and confirms it 300 ms later.
fn promote(record: &mut Record, cluster: ClusterId, epoch: Epoch, at: WallTime) {
    let timeline = record.clusters[&cluster].last_timeline;
    let fork_lsn = Lsn(0x0150_0000 * epoch.0);
    let promotion = ClusterChange::NotePromotion {
        epoch,
        timeline,
        parent: Timeline(timeline.0 - 1),
        fork_lsn,
        end_of_recovery: Lsn(fork_lsn.0 + 0x100),
        system_identifier: "7411".into(),
    };
    change(record, cluster, at, promotion);
    change(record, cluster, WallTime(at.0 + 300), ClusterChange::Confirm { epoch });
}

/// Replaces a lost leader, or takes a lost standby out of the sync set.
fn lose(record: &mut Record, id: ClusterId, lost: &MemberRecord, silent_since: WallTime) {
    let cluster = record.clusters[&id].clone();
    let mut set = cluster.configs[0].sync_set.clone();
    let after = |ms: i64| WallTime(silent_since.0 + ms);
    if cluster.leadership.leader() != Some(lost.id) {
        if set.members.len() > 1 && set.members.remove(&lost.current()) {
            change(record, id, after(10_000), ClusterChange::SetSyncSet { epoch: Epoch(1), set: set.clone() });
            change(record, id, after(10_200), ClusterChange::SettleSyncSet { epoch: Epoch(1), set });
        }
        return;
    }
    let Some(leader) = cluster.members.values().find(|member| member.id != lost.id).map(MemberRecord::current) else {
        return;
    };
    let epoch = Epoch(2);
    let begin = ClusterChange::BeginEpoch {
        epoch,
        reason: EpochReason::NodeSilent,
        preferred: None,
        shutdown_checkpoint: None,
    };
    let outage = Outage { last_served_at: Some(silent_since), ..Outage::default() };
    let evidence = Evidence { last_report_at: Some(silent_since), outage, ..Evidence::default() };
    change_leader(record, id, after(1_200), begin, evidence);
    set.members.remove(&leader);
    if set.members.is_empty() && set.needed > 0 {
        set = SyncSet { members: [lost.current()].into(), ..set };
    }
    let start = Position { timeline: Timeline(2), lsn: Lsn(0x02a0_0000) };
    let others = cluster.members.keys().filter(|member| **member != lost.id).zip(0_u64..);
    let promises = others.map(|(member, rank)| (*member, Position { lsn: Lsn(start.lsn.0 - rank * 0x2000), ..start }));
    let evidence = Evidence { promises: promises.collect(), ..Evidence::default() };
    let choice = ClusterChange::Choose {
        epoch,
        leader,
        timeline: Timeline(3),
        start,
        sync_set: set,
        rebuild: Vec::new(),
        possible_loss: None,
    };
    change_leader(record, id, after(1_400), choice, evidence);
    promote(record, id, epoch, after(1_700));
}
