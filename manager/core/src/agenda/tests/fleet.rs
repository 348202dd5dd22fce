//! A deployment of healthy three-member clusters whose nodes report to an agenda through real encoders and JSON.

use crate::agenda::{Agenda, Turn};
use crate::observed::testing::{self, lag, world};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::update::{ReportEncoder, ReportUpdate, awaits_positions, calc_gauge_pause};
use pgstead_types::report::{MemberReport, NodeReport, PostgresSeen};
use pgstead_types::{ClusterId, NodeId, Tick, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub const MEMBERS_PER_NODE: usize = 30;
pub const HEARTBEAT: Duration = Duration::from_millis(500);

pub struct Fleet {
    pub agenda: Agenda,
    pub record: Arc<Record>,
    /// Three neighbours share 30 clusters. Node `n` is in zone `n % 3`, and cluster `c` is led from zone `c % 3`.
    pub nodes: Vec<(NodeReport, ReportEncoder)>,
    pub now: Tick,
}

pub fn cluster(number: usize) -> ClusterId {
    ClusterId::from_u128(number as u128)
}

pub fn node(number: usize) -> NodeId {
    NodeId::from_u128(number as u128)
}

/// Moves all WAL positions of a member on.
pub fn write(member: &mut MemberReport, bytes: u64) {
    let positions = match &mut member.postgres {
        PostgresSeen::Primary(primary) => {
            let sent =
                primary.senders.iter_mut().flat_map(|sender| sender.flushed.iter_mut().chain(&mut sender.replayed));
            Vec::from_iter(sent.chain([&mut primary.flushed]))
        }
        PostgresSeen::Standby(standby) => {
            standby.position.iter_mut().map(|end| &mut end.lsn).chain([&mut standby.replayed]).collect()
        }
        _ => Vec::new(),
    };
    positions.into_iter().for_each(|lsn| lsn.0 += bytes);
}

impl Fleet {
    pub fn of_nodes(count: usize) -> Self {
        let blank = world().leader("a").observed.nodes[&testing::node("a")].report.clone();
        let report =
            |number| NodeReport { node: node(number), session: u64::MAX, members: Vec::new(), ..blank.clone() };
        let mut nodes = Vec::from_iter((0..count).map(|number| (report(number), ReportEncoder::default())));
        let mut record = Record { revision: 1, ..Record::default() };
        for number in 0..count / 3 * MEMBERS_PER_NODE {
            let names = [0, 1, 2].map(|nth| char::from(b'!' + (number % MEMBERS_PER_NODE * 3) as u8 + nth).to_string());
            let mut one = world().leader(&names[0]).standby(&names[1], lag(0)).standby(&names[2], lag(0));
            one.record.id = cluster(number);
            for (nth, member) in one.record.members.values_mut().enumerate() {
                let host = number / MEMBERS_PER_NODE * 3 + (number + nth) % 3;
                let seen = one.observed.nodes[&member.node].report.members[0].clone();
                nodes[host].0.members.push(MemberReport { cluster: cluster(number), ..seen });
                member.node = node(host);
            }
            record.clusters.insert(cluster(number), one.record);
        }
        let now = Tick::from_millis(100_000);
        let mut fleet =
            Self { agenda: Agenda::new(now, Policy::default(), BTreeSet::new()), record: Arc::new(record), nodes, now };
        (0..count).for_each(|number| _ = fleet.report(number));
        assert!(fleet.settle().proposals.is_empty());
        fleet
    }

    pub fn encode(&mut self, number: usize) -> ReportUpdate {
        let (report, encoder) = &mut self.nodes[number];
        report.sequence += 1;
        report.trust.clock = Some(WallTime(1_800_000_000_000 + self.now.as_millis() as i64));
        let is_awaited = |member: &MemberReport| awaits_positions(self.record.clusters.get(&member.cluster), member);
        encoder.encode(report.clone(), self.now, calc_gauge_pause(report.members.len()), is_awaited)
    }

    /// Delivers the node's report, and returns the size of the message.
    pub fn report(&mut self, number: usize) -> usize {
        let update = self.encode(number);
        let body = serde_json::to_vec(&update).unwrap();
        assert_eq!(self.agenda.on_update(node(number), serde_json::from_slice(&body).unwrap(), self.now), Ok(true));
        self.nodes[number].1.on_accepted(update.sequence());
        body.len()
    }

    /// The controller's copy of a node's report.
    pub fn held(&self, number: usize) -> &NodeReport {
        &self.agenda.observed().nodes[&node(number)].report
    }

    pub fn change(&mut self, number: usize, change: impl FnOnce(&mut ClusterRecord)) {
        change(Arc::make_mut(&mut self.record).clusters.get_mut(&cluster(number)).unwrap());
    }

    /// Takes turns until none is due, and returns their sum.
    pub fn settle(&mut self) -> Turn {
        let mut sum = Turn::default();
        loop {
            let turn =
                self.agenda.turn(&self.record, Policy::default(), self.now, WallTime(self.now.as_millis() as i64));
            assert!(turn.decisions <= crate::agenda::DECISIONS_PER_TURN_MAX);
            sum.decisions += turn.decisions;
            sum.proposals.extend(turn.proposals);
            if self.agenda.next_turn().is_none_or(|at| at > self.now) {
                return sum;
            }
        }
    }
}
