//! Notices that a standby in another region receives WAL more slowly than the leader on this node writes it. Pure.

use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::report::MemberReport;
use pgstead_types::{Bytes, Finding, FindingCode, Lsn, MemberId, NodeId, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const SAMPLES_KEPT: usize = 60;
/// A line is too thin if WAL has waited this long, and this much of it waits.
const DELAY_MIN: Duration = Duration::from_secs(3);
const LAG_MIN: Bytes = Bytes(1 << 20);
/// A standby that has flushed nothing for this long is not behind a thin line, but behind a broken one.
const PROGRESS_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
struct Sample {
    at: Tick,
    leader: Lsn,
    standby: Lsn,
}

#[derive(PartialEq, Debug)]
struct Backlog {
    lag: Bytes,
    /// How long the oldest WAL that the standby lacks has waited, at least.
    delay: Duration,
    received_per_second: Bytes,
}

/// The recent flush positions of each far standby and its leader.
#[derive(Default)]
pub struct ThinLines(BTreeMap<MemberId, VecDeque<Sample>>);

impl ThinLines {
    /// Notes the positions in this node's reports, and returns the findings.
    pub fn findings(&mut self, record: &Record, me: NodeId, reports: &[MemberReport], now: Tick) -> Vec<Finding> {
        let (mut before, mut findings) = (std::mem::take(&mut self.0), Vec::new());
        let region = |node: NodeId| record.nodes.get(&node).map(|node| &node.region);
        for report in reports {
            let (Some(primary), Some(cluster)) = (report.as_primary(), record.clusters.get(&report.cluster)) else {
                continue;
            };
            for sender in primary.senders.iter().filter(|sender| sender.streaming) {
                let standby = sender.incarnation.and_then(|of| cluster.members.get(&of.member));
                let far = standby.filter(|standby| region(standby.node) != region(me));
                let (Some(standby), Some(flushed)) = (far, sender.flushed) else { continue };
                let mut samples = before.remove(&standby.id).unwrap_or_default();
                let backlog = note(&mut samples, Sample { at: now, leader: primary.flushed, standby: flushed });
                findings.extend(backlog.and_then(|backlog| describe(record, cluster, me, standby, &backlog)));
                self.0.insert(standby.id, samples);
            }
        }
        findings
    }
}

fn note(samples: &mut VecDeque<Sample>, now: Sample) -> Option<Backlog> {
    if samples.back().is_none_or(|last| now.at.since(last.at) >= SAMPLE_EVERY) {
        if samples.len() == SAMPLES_KEPT {
            samples.pop_front();
        }
        samples.push_back(now);
    }
    let first = samples.iter().find(|sample| sample.leader > now.standby)?;
    let (lag, delay) = (now.leader.bytes_since(now.standby), now.at.since(first.at));
    let advances = samples.iter().any(|then| now.at.since(then.at) < PROGRESS_WITHIN && then.standby < now.standby);
    (advances && delay >= DELAY_MIN && lag >= LAG_MIN).then(|| {
        let per_second = now.standby.bytes_since(first.standby).0 as f64 / delay.as_secs_f64();
        Backlog { lag, delay, received_per_second: Bytes(per_second as u64) }
    })
}

fn describe(
    record: &Record,
    cluster: &ClusterRecord,
    me: NodeId,
    standby: &MemberRecord,
    backlog: &Backlog,
) -> Option<Finding> {
    let (near, far) = (record.nodes.get(&me)?, record.nodes.get(&standby.node)?);
    let Backlog { lag, delay, received_per_second } = backlog;
    let text = format!(
        "the network path from region {} ({}) to region {} ({}) carries WAL more slowly than the leader writes it: {} receives \
         {received_per_second} per second, and is {lag} and at least {} s behind. Commits that need this standby wait as \
         long. Load data in smaller batches, set wal_compression, or get more bandwidth. A slow disk on {} has the same \
         effect",
        near.region,
        near.name,
        far.region,
        far.name,
        standby.name,
        delay.as_secs(),
        far.name
    );
    Some(Finding::warning(FindingCode::LineTooThin, text).on_cluster(cluster.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backlog after each second. The positions of the leader and the standby are in MiB.
    fn backlogs(positions: &[(u64, u64)]) -> Vec<Option<Backlog>> {
        let mut samples = VecDeque::new();
        let each = (0..).zip(positions).map(|(second, (leader, standby))| {
            let at = Tick::from_millis(1000 * second);
            note(&mut samples, Sample { at, leader: Lsn(leader << 20), standby: Lsn(standby << 20) })
        });
        each.collect()
    }

    #[test]
    fn a_backlog_of_three_seconds_gives_the_lag_and_the_rate_until_the_standby_has_caught_up() {
        let all = backlogs(&[(0, 0), (90, 2), (90, 8), (90, 14), (90, 20), (90, 90)]);
        let expected = Backlog { lag: Bytes(70 << 20), delay: DELAY_MIN, received_per_second: Bytes(6 << 20) };
        assert_eq!(all, [None, None, None, None, Some(expected), None]);
    }

    #[test]
    fn a_fast_writer_on_a_wide_line_and_a_broken_line_are_not_thin() {
        let wide: Vec<_> = (1..20).map(|second| (100 * second, 100 * second - 30)).collect();
        assert!(backlogs(&wide).iter().all(Option::is_none));
        let broken: Vec<_> = (1..20).map(|second| (100 * second, 50)).collect();
        assert!(backlogs(&broken).iter().all(Option::is_none));
    }
}
