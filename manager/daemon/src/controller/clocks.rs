//! Compares the nodes' clocks, from their reports. Their median corrects the time with which a host signs certificates.

use crate::pki::validity::disagree;
use pgstead_core::{Connection, Observed};
use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// The clock in an older report is ignored, because it may have been set since. This is three times the longest heartbeat.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);

/// The time that each reporting node's clock shows now.
pub struct Clocks(BTreeMap<NodeId, WallTime>);

impl Clocks {
    pub fn of(record: &Record, observed: &Observed, now: Tick) -> Self {
        let clock = |node: NodeId| {
            let seen = observed.nodes.get(&node).filter(|seen| seen.connection == Connection::Open)?;
            let age = Some(now.since(seen.reported_at)).filter(|age| *age < REPORT_AGE_MAX)?;
            Some((node, seen.report.trust.clock?.plus(age)))
        };
        Self(record.accepted_nodes().filter_map(|node| clock(node.id)).collect())
    }

    /// The median, if at least two clocks, and most of them, agree with it.
    pub fn median(&self) -> Option<WallTime> {
        let mut times: Vec<WallTime> = self.0.values().copied().collect();
        times.sort_unstable();
        let median = *times.get(times.len() / 2)?;
        let agreeing = times.iter().filter(|time| !disagree(**time, median)).count();
        (agreeing >= 2 && agreeing * 2 > times.len()).then_some(median)
    }

    /// Names each host whose clock differs from the median. Without a median, it names every host that disagrees with another.
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let name = |node: &NodeId| record.nodes.get(node).map_or_else(|| node.to_string(), |node| node.name.clone());
        let median = self.median();
        let of = |(node, time): (&NodeId, &WallTime)| {
            let (reference, whose, effect) = match median {
                Some(median) => {
                    (median, "the other nodes' clocks".to_string(), "The node signs certificates with their time")
                }
                None => {
                    let (other, its_time) = self.0.iter().find(|(_, other)| disagree(*time, **other))?;
                    let effect = "pgstead cannot tell which is right, and clients refuse certificates from a clock that is a week off";
                    (*its_time, format!("the clock of {}", name(other)), effect)
                }
            };
            if !disagree(*time, reference) {
                return None;
            }
            let text = format!(
                "the clock of {} is {} {whose}. {effect}. Set the clock, and check NTP with `timedatectl`",
                name(node),
                difference(*time, reference)
            );
            Some(Finding::warning(FindingCode::ClockWrong, text).on_node(*node))
        };
        self.0.iter().filter_map(of).collect()
    }
}

fn difference(time: WallTime, reference: WallTime) -> String {
    let minutes = (time.0.abs_diff(reference.0) + 30_000) / 60_000;
    let amount = match minutes {
        0..120 => format!("{minutes} minutes"),
        120..2880 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    };
    format!("{amount} {}", if time > reference { "ahead of" } else { "behind" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(count: i64) -> WallTime {
        WallTime(1_800_000_000_000 + count * 3_600_000)
    }

    fn clocks(hours: &[i64]) -> Clocks {
        Clocks((1..).map(NodeId::from_u128).zip(hours.iter().copied().map(hour)).collect())
    }

    fn named(hours: &[i64]) -> Vec<u128> {
        let findings = clocks(hours).findings(&Record::default());
        findings.iter().map(|finding| finding.node.unwrap().as_uuid().as_u128()).collect()
    }

    #[test]
    fn most_clocks_outvote_a_wrong_one() {
        for hours in [&[0, 240, 0][..], &[0, -240, 0], &[0, 240, 0, 0]] {
            assert_eq!((clocks(hours).median(), named(hours)), (Some(hour(0)), vec![2]), "{hours:?}");
        }
        let said = clocks(&[0, 240, 0]).findings(&Record::default()).remove(0).message;
        assert!(said.contains("is 10 days ahead of the other nodes' clocks"), "{said}");
        assert!(named(&[0, 1, 0]).is_empty(), "an hour is tolerated");
    }

    #[test]
    fn without_a_majority_no_clock_is_corrected_and_all_are_named() {
        for (hours, hosts) in [(&[][..], 0), (&[240], 0), (&[0, 240], 2), (&[0, 0, 240, 240], 4), (&[0, 24, 48], 3)] {
            assert_eq!((clocks(hours).median(), named(hours).len()), (None, hosts), "{hours:?}");
        }
    }
}
