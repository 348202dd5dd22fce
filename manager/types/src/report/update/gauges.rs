//! The gauges of a member: the numbers in its report that change all the time while it is healthy, such as WAL positions.
//! This file says which they are, and when a decision waits for them.

use crate::position::Bytes;
use crate::record::{ClusterRecord, Request};
use crate::report::{ClientAccess, MemberReport, PostgresSeen, PrimarySeen, SenderSeen};
use std::time::Duration;

/// A WAL receiver hears from an idle leader within this time. A longer silence is evidence for a failover, so it is no gauge.
const USUAL_SILENCE_MS_MAX: u64 = 900;
/// A node with this many members or fewer sends their gauges with every report.
const UNPACED_MEMBERS_MAX: usize = 4;
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(160);
/// Half of the time after which the controller takes an unchanged flush position for hanging commits.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The lag within which a standby may join the sync set.
const JOINING_LAG: Bytes = Bytes(1 << 20);

/// How long a node with this many members holds back the gauges that no decision waits for.
pub fn calc_gauge_pause(members: usize) -> Duration {
    match members {
        0..=UNPACED_MEMBERS_MAX => Duration::ZERO,
        _ => PAUSE_PER_MEMBER.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX)).min(PAUSE_MAX),
    }
}

/// Whether a decision may wait for this member's WAL positions, so that its node must send them at once.
///
/// A wrong `false` only delays a decision. Any change other than of a gauge sends the member's whole report, so the controller never
/// combines a new state with older positions of the same member.
pub fn awaits_positions(cluster: Option<&ClusterRecord>, member: &MemberReport) -> bool {
    let Some(cluster) = cluster.filter(|cluster| is_steady(cluster)) else { return true };
    match &member.postgres {
        PostgresSeen::Primary(primary) => !is_steady_primary(cluster, primary),
        PostgresSeen::Standby(standby) => standby.receiver.is_none_or(|receiver| !receiver.streaming),
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => true,
    }
}

fn is_steady(cluster: &ClusterRecord) -> bool {
    // The lag of a cascaded standby is the difference between the reports of two nodes.
    cluster.obstacle_to(Request::PaceGauges).is_none() && cluster.upstreams.is_empty() && !cluster.has_commits_at_risk()
}

fn is_steady_primary(cluster: &ClusterRecord, primary: &PrimarySeen) -> bool {
    let Some(set) = cluster.config().map(|config| &config.sync_set) else { return false };
    // If commits wait for no standby, the last reported position measures the loss in a failover.
    let may_lose_commits = set.needed == 0 && cluster.members.len() > 1;
    let catches_up = |sender: &SenderSeen| {
        sender.incarnation.is_some_and(|standby| !set.members.contains(&standby))
            && sender.flushed.is_none_or(|flushed| primary.flushed.bytes_since(flushed) > JOINING_LAG)
    };
    primary.access == ClientAccess::Open && !may_lose_commits && !primary.senders.iter().any(catches_up)
}

#[derive(Clone, Copy)]
enum Kind {
    /// Sent as the difference from the member's previous WAL position, which is short in decimal.
    Position,
    Amount,
}

/// The order of the gauges is part of the wire format. Daemons of different builds must agree on it.
fn visit(member: &mut MemberReport, mut gauge: impl FnMut(Kind, &mut u64)) {
    match &mut member.postgres {
        PostgresSeen::Primary(primary) => {
            gauge(Kind::Position, &mut primary.flushed.0);
            for sender in &mut primary.senders {
                for lsn in sender.flushed.iter_mut().chain(&mut sender.replayed) {
                    gauge(Kind::Position, &mut lsn.0);
                }
            }
        }
        PostgresSeen::Standby(standby) => {
            gauge(Kind::Position, &mut standby.replayed.0);
            if let Some(position) = &mut standby.position {
                gauge(Kind::Position, &mut position.lsn.0);
            }
            if let Some(receiver) = standby.receiver.as_mut().filter(|seen| seen.silent_ms <= USUAL_SILENCE_MS_MAX) {
                gauge(Kind::Amount, &mut receiver.silent_ms);
            }
        }
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => {}
    }
    if let Some(oldest) = &mut member.oldest_log {
        gauge(Kind::Position, &mut oldest.0);
    }
    // The end of a lease matters to decisions, so 0 is no gauge.
    if let Some(lease) = member.lease.as_mut().filter(|lease| lease.remaining_ms > 0) {
        gauge(Kind::Amount, &mut lease.remaining_ms);
    }
    for slot in member.slots.iter_mut().flat_map(|seen| &mut seen.slots) {
        if let Some(retained) = &mut slot.retained {
            gauge(Kind::Amount, &mut retained.0);
        }
        if let Some(age) = &mut slot.rows_age {
            let mut wide = u64::from(*age);
            gauge(Kind::Amount, &mut wide);
            *age = u32::try_from(wide).unwrap_or(u32::MAX);
        }
    }
}

pub(super) fn count(member: &mut MemberReport) -> usize {
    let mut count = 0;
    visit(member, |_, _| count += 1);
    count
}

pub(super) fn read(member: &mut MemberReport) -> Vec<i64> {
    let (mut values, mut previous) = (Vec::new(), 0);
    visit(member, |kind, value| {
        let origin = match kind {
            Kind::Position => std::mem::replace(&mut previous, *value),
            Kind::Amount => 0,
        };
        values.push(value.wrapping_sub(origin) as i64);
    });
    values
}

pub(super) fn write(member: &mut MemberReport, values: &[i64]) {
    let (mut values, mut previous) = (values.iter(), 0u64);
    visit(member, |kind, value| match (kind, values.next()) {
        (Kind::Position, Some(step)) => {
            previous = previous.wrapping_add_signed(*step);
            *value = previous;
        }
        (Kind::Amount, Some(amount)) => *value = *amount as u64,
        (_, None) => {}
    });
}

impl MemberReport {
    /// Whether the two reports are equal apart from their gauges. Both are as before when this returns.
    pub fn differs_only_in_gauges(&mut self, other: &mut Self) -> bool {
        let (own, others) = (read(self), read(other));
        if own.len() != others.len() {
            return false;
        }
        let mut moved = self.clone();
        write(&mut moved, &others);
        moved == *other
    }
}
