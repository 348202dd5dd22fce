//! Decides when a standby cluster may be promoted: its source writes no more, and the head has the source's last record.

use crate::assessments::following::{Replaying, following_end};
use crate::assessments::health;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, FollowingEnd, MemberRecord, Promotion, SourceChange};
use pgstead_types::source_facts::{HostState, HostStates};
use pgstead_types::{Bytes, Position, Tick, Timeline};

/// With more WAL left to replay, the pause would last many seconds.
const BACKLOG_MAX: Bytes = Bytes(256 << 20);
/// A lost deployment may go on assigning timelines. Its cluster can follow this one later only from a lower timeline.
const TIMELINES_SKIPPED: u32 = 32;
const OR_ACCEPT: &str = "if the source is lost for good, promote with --accept-loss";

/// The state of a source, from one round of questions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SourceSeen {
    /// The answer of each host of a foreign Postgres.
    Hosts(HostStates),
    /// A pgstead cluster has recorded a seal that names this cluster. `position` is the start of its shutdown checkpoint.
    Sealed { position: Position, last_timeline: Timeline },
    /// The source or another successor takes writes. Even `--accept-loss` does not overrule this.
    Writable { why: String },
    /// The source's repository has no seal. With `must_fetch`, it has commits that even `--accept-loss` waits for.
    Unsealed { why: String, last_timeline: Timeline, must_fetch: bool },
    /// No seal can be read.
    Unknown { why: String },
}

impl SourceSeen {
    /// The end of WAL on the foreign host that answers as a primary.
    pub fn primary_position(&self) -> Option<Position> {
        let Self::Hosts(hosts) = self else { return None };
        hosts.values().filter_map(|state| if let HostState::Primary(end) = state { Some(*end) } else { None }).max()
    }

    pub fn why_writable(&self) -> Option<String> {
        match self {
            Self::Writable { why } => Some(why.clone()),
            Self::Hosts(hosts) => {
                let primary = hosts.iter().find(|(_, state)| matches!(state, HostState::Primary(_)));
                primary.map(|(host, _)| format!("{host} runs as a primary"))
            }
            Self::Sealed { .. } | Self::Unsealed { .. } | Self::Unknown { .. } => None,
        }
    }

    fn why_unknown(&self) -> Option<&str> {
        match self {
            Self::Unsealed { why, .. } | Self::Unknown { why } => Some(why),
            Self::Hosts(hosts) => hosts
                .values()
                .find_map(|state| if let HostState::Unknown { why } = state { Some(&**why) } else { None }),
            Self::Sealed { .. } | Self::Writable { .. } => None,
        }
    }

    fn last_timeline(&self) -> Timeline {
        let of_standby =
            |state: &HostState| if let HostState::Standby(end) = state { Some(end.timeline) } else { None };
        match self {
            Self::Sealed { last_timeline, .. } | Self::Unsealed { last_timeline, .. } => *last_timeline,
            Self::Hosts(hosts) => hosts.values().filter_map(of_standby).max().unwrap_or_default(),
            Self::Writable { .. } | Self::Unknown { .. } => Timeline::default(),
        }
    }
}

/// A standby cluster, as the controller sees it at one moment.
#[derive(Clone, Copy)]
pub struct Cutover<'a> {
    pub cluster: &'a ClusterRecord,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
}

impl<'a> Cutover<'a> {
    fn head(&self) -> Option<Replaying<'a>> {
        Replaying::of(self.cluster, self.observed, self.policy, self.cluster.leadership.head()?)
    }

    /// The shutdown checkpoint at the end of the head's WAL.
    pub fn checkpoint(&self) -> Option<Position> {
        self.head()?.seen.shutdown_checkpoint
    }

    /// Whether the promotion is over: the cluster's leader admits clients.
    pub fn is_open(&self) -> bool {
        let leader = self.cluster.leadership.leader().and_then(|id| self.observed.fresh(self.cluster, id, self.policy));
        let primary = leader.and_then(|report| report.as_primary());
        self.cluster.is_confirmed()
            && primary.is_some_and(|seen| seen.access == pgstead_types::report::ClientAccess::Open)
    }

    fn awaited_after_recovery(&self) -> Option<&'a str> {
        self.cluster.recovering()?;
        let mut members = self.cluster.members.values();
        let absent =
            members.find(|member| Replaying::of(self.cluster, self.observed, self.policy, member.id).is_none());
        absent.map(|member| member.name.as_str())
    }

    /// Why a promotion without loss should not begin. The operator learns this before the source is stopped.
    pub fn obstacle(&self, source: &SourceSeen) -> Option<String> {
        let Some(head) = self.head() else { return Some("the head is not running; wait until it follows".to_string()) };
        if let Some(member) = self.awaited_after_recovery() {
            return Some(format!(
                "after the recovery of the quorum, the election needs {member}; start it, or move it to another node"
            ));
        }
        if let Some(why) = source.why_unknown() {
            return Some(format!("nothing would prove that the source has stopped: {why}; {OR_ACCEPT}"));
        }
        let SourceSeen::Hosts(_) = source else { return source.why_writable() };
        let Some(end) = source.primary_position() else {
            return Some(format!(
                "no host of the source runs as a primary, so it may have commits that never arrived. Start it, promote, and \
                 only then stop it; {OR_ACCEPT}"
            ));
        };
        let following = Replaying::all(self.cluster, self.observed, self.policy);
        let following = following.iter().filter(|member| member.is_following()).count();
        if !head.is_following() || following <= usize::from(self.cluster.spec.needed()) {
            return Some("the head or too many standbys do not stream; wait until the cluster is healthy".to_string());
        }
        let backlog = end.lsn.bytes_since(head.standby.replayed);
        (backlog > BACKLOG_MAX).then(|| format!("the head has {backlog} of WAL to replay; wait until it has caught up"))
    }

    /// The next change of the record, or the reason to wait. `asked_at` is [`Self::checkpoint`] from before `source` was asked: only a
    /// later answer shows that no primary has followed that checkpoint.
    pub fn decide(
        &self,
        promotion: &Promotion,
        asked_at: Option<Position>,
        source: &SourceSeen,
    ) -> Result<SourceChange, String> {
        if let Some(why) = source.why_writable() {
            return self.while_writable(promotion, source, &why);
        }
        let last_timeline = source.last_timeline().max(promotion.source_reached.timeline);
        let ready = self.head().zip(following_end(self.cluster, self.observed, self.policy, last_timeline));
        let (head, mut end) = ready.ok_or("the head is not running")?;
        end.preferred = promotion.preferred;
        let seal = match find_seal(head, promotion, asked_at, source) {
            Ok(seal) => Some(seal),
            Err(why) if !promotion.accepts_data_loss => return Err(why),
            // A server that is shutting down refuses logins, and still sends its last commits.
            Err(_) if head.standby.receiver.is_some_and(|receiver| receiver.streaming) => {
                return Err("the source still sends WAL".to_string());
            }
            Err(_)
                if matches!(source, SourceSeen::Unsealed { must_fetch: true, .. }) && head.seen.problem.is_none() =>
            {
                return Err("the head still fetches WAL from the repository".to_string());
            }
            Err(_) => None,
        };
        if seal.is_none() && self.cluster.outside_source().is_some() {
            end.last_timeline =
                Timeline(end.last_timeline.max(end.position.timeline).0.saturating_add(TIMELINES_SKIPPED));
        }
        Ok(SourceChange::Promote { revision: self.cluster.revision, end, seal })
    }

    /// A member that `end` would have copied, although it may report its WAL in a moment, as after a restart of its daemon or a change of
    /// controller. Clients cannot write meanwhile, so the wait is short. `ready_since` is when the promotion first lacked nothing else.
    pub fn returning_member(&self, end: &FollowingEnd, ready_since: Tick) -> Option<&'a str> {
        let Self { cluster, observed, policy } = *self;
        let is_recent = |at: Tick| observed.now.since(at) < policy.report_patience;
        let may_return = |member: &&MemberRecord| match observed.fresh(cluster, member.id, policy) {
            Some(_) => {
                health::is_healthy(cluster, observed, policy, member.id)
                    && Replaying::of(cluster, observed, policy, member.id).is_none()
            }
            None => is_recent(observed.nodes.get(&member.node).map_or(observed.elected, |seen| seen.reported_at)),
        };
        let mut copied = cluster.members.values().filter(|member| end.rebuild.contains(&member.id));
        copied.find(may_return).filter(|_| is_recent(ready_since)).map(|member| member.name.as_str())
    }

    fn while_writable(&self, promotion: &Promotion, source: &SourceSeen, why: &str) -> Result<SourceChange, String> {
        if self.observed.wall >= promotion.expires {
            let failure = Some(format!("the source was not stopped in time: {why}"));
            return Ok(SourceChange::EndPromotion { operation: promotion.operation, failure });
        }
        // The source may have been restarted, and the head may be left with the checkpoint of that restart.
        let is_past_restarts = self.head().is_some_and(|head| head.is_following()) && self.checkpoint().is_none();
        match source.primary_position().filter(|end| *end > promotion.source_reached && !is_past_restarts) {
            Some(position) => Ok(SourceChange::NoteSourceReached { position }),
            None => Err(format!("{why}; stop it now")),
        }
    }
}

/// The source's last record, if the head provably has it. No host may be answering as a primary.
fn find_seal(
    head: Replaying<'_>,
    promotion: &Promotion,
    asked_at: Option<Position>,
    source: &SourceSeen,
) -> Result<Position, String> {
    let hosts = match source {
        SourceSeen::Hosts(hosts) => hosts,
        SourceSeen::Sealed { position, .. } if head.seen.wal.end.timeline > position.timeline => {
            return Err("the source has taken writes again since its seal".to_string());
        }
        SourceSeen::Sealed { position, .. } if head.seen.wal.has_record_at(*position) => return Ok(*position),
        SourceSeen::Sealed { position, .. } => return Err(format!("the head lacks the WAL up to {position}")),
        SourceSeen::Writable { why } | SourceSeen::Unknown { why } | SourceSeen::Unsealed { why, .. } => {
            return Err(why.clone());
        }
    };
    for (host, state) in hosts {
        match state {
            HostState::Unknown { why } => {
                return Err(format!("each host must refuse connections or answer as a standby, but {why}"));
            }
            HostState::Standby(end) if *end > head.seen.wal.end => {
                return Err(format!("the standby {host} has WAL up to {end}, which the head lacks"));
            }
            _ => {}
        }
    }
    let is_fresh = |at: &Position| asked_at == Some(*at) && *at >= promotion.source_reached;
    head.seen.shutdown_checkpoint.filter(is_fresh).ok_or_else(|| {
        format!("the source's shutdown checkpoint has not arrived. If this lasts, start the source and stop it cleanly; {OR_ACCEPT}")
    })
}

#[cfg(test)]
mod tests;
