//! Decides whether the writes may move between two deployments (`docs/decisions/0106-followers-and-handovers.md`).
//! A source's published facts may be of any age, so each decision must also be safe with old ones.

use super::cutover::SourceSeen;
use pgstead_types::followers::{FOLLOWER_SLOT_PREFIX, FollowersSeen, cluster_in, streams_of};
use pgstead_types::handover::{DataLoss, Published};
use pgstead_types::record::{ClusterRecord, HandoverStep};
use pgstead_types::{Bytes, ClusterId, OperationId};

/// No side takes writes while the successor replays its lag. This much takes it about a second.
const LAG_MAX: Bytes = Bytes(64 << 20);

/// Why the writes do not move. Both texts are for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// It may pass within seconds.
    NotYet(String),
    Refused(String),
}
use Obstacle::{NotYet, Refused};

/// Names the server that streams as the follower `to` as the successor.
pub fn decide_demotion(
    cluster: &ClusterRecord,
    to: &str,
    members: &[FollowersSeen],
    operation: OperationId,
) -> Result<HandoverStep, Obstacle> {
    let name = &cluster.spec.name;
    if let Some(earlier) = cluster.demoted_to() {
        return Err(Refused(format!(
            "{name} is demoted for {earlier}. If that will never be promoted, `pgstead cluster promote {name} --accept-loss` \
             takes the demotion back"
        )));
    }
    if cluster.leadership.head().is_some() {
        return Err(Refused(format!("cluster {name} takes no writes, so it cannot hand them to {to}")));
    }
    // A standby cluster that reads only a repository is no follower, so the operator gives its id.
    if let Some(id) =
        to.parse::<ClusterId>().ok().filter(|id| *id != cluster.id && !cluster.spec.repositories.is_empty())
    {
        return Ok(HandoverStep::Demote { operation, to: id.to_string(), successor: Some(id) });
    }
    let Some(follower) = cluster.followers.all.get(to) else {
        return Err(Refused(format!("cluster {name} has no follower {to}; `pgstead follower list {name}` names them")));
    };
    // An old stream may still run, but the successor needs a new connection to read the seal.
    if !follower.trusts(cluster.secrets.authorities().signer().cert_pem) {
        return Err(Refused(format!(
            "the follower {to} lacks the new CA of {name}; add another follower, and give its files to that server"
        )));
    }
    let stream = match streams_of(to, members)[..] {
        [stream] => stream,
        [] => return Err(NotYet(format!("the follower {to} does not stream; start it, and check its log"))),
        _ => return Err(NotYet(format!("several servers stream as the follower {to}; give each its own follower"))),
    };
    let end = members.iter().map(|seen| seen.wal_end).max().unwrap_or_default();
    match stream.replayed.map(|replayed| end.bytes_since(replayed)) {
        None => Err(NotYet(format!("the follower {to} replays no WAL; wait until its copy has started"))),
        Some(lag) if lag > LAG_MAX => {
            Err(NotYet(format!("the follower {to} is {lag} behind; wait until its lag is under {LAG_MAX}")))
        }
        Some(_) => Ok(HandoverStep::Demote {
            operation,
            to: to.to_string(),
            successor: stream.sender.as_deref().and_then(cluster_in),
        }),
    }
}

/// Reads a source's published facts for the promotion of `cluster`.
pub fn judge_source(cluster: &ClusterRecord, source: &Published) -> SourceSeen {
    if let Err(NotYet(why) | Refused(why)) = check_same_system(cluster, source) {
        return SourceSeen::Unknown { why };
    }
    let from = &source.name;
    let slot = cluster.outside_source().map_or("", |server| server.slot.as_str());
    let follower = slot.trim_start_matches(FOLLOWER_SLOT_PREFIX).replace('_', "-");
    // A gateway with an old record may show a seal that this cluster has used already.
    let has_led_on = cluster.history.last().map(|promotion| promotion.timeline).unwrap_or_default();
    match source.seal.filter(|seal| has_led_on < seal.position.timeline) {
        Some(seal) if seal.successor == Some(cluster.id) => {
            SourceSeen::Sealed { position: seal.position, last_timeline: source.last_timeline }
        }
        Some(seal) => {
            let other = seal.successor.map_or_else(|| "another server".to_string(), |id| format!("the cluster {id}"));
            SourceSeen::Writable { why: format!("the source {from} was demoted for {other}; promote that one") }
        }
        None if source.writes_on.is_some() => SourceSeen::Writable {
            why: format!(
                "the source {from} is not demoted; run `pgstead cluster demote {from} --to {follower}` in its deployment. If that \
                 is beyond repair, stop its remaining hosts"
            ),
        },
        None => SourceSeen::Unknown { why: format!("the source {from} has neither a leader nor a seal") },
    }
}

fn check_same_system(cluster: &ClusterRecord, source: &Published) -> Result<(), Obstacle> {
    let name = &cluster.spec.name;
    if source.cluster == cluster.id {
        return Err(Refused(format!("these credentials lead to {name} itself; add a follower to the other cluster")));
    }
    if cluster.system_identifier.is_some() && cluster.system_identifier != source.system_identifier {
        return Err(Refused(format!(
            "{name} is no copy of the source {}: their system identifiers differ; use `pgstead cluster create --follow`",
            source.name
        )));
    }
    Ok(())
}

/// Checks that an existing cluster may follow `source`. A cluster that still takes writes must be sealed before it does.
pub fn check_follow(cluster: &ClusterRecord, source: &Published, loss: DataLoss) -> Result<(), Obstacle> {
    check_same_system(cluster, source)?;
    let (name, from) = (&cluster.spec.name, &source.name);
    match (cluster.outside_source(), cluster.demoted_to(), cluster.leadership.head()) {
        (Some(_), ..) => return Ok(()),
        (None, None, Some(_)) => {
            return Err(Refused(format!("{name} has another kind of source, or is being upgraded")));
        }
        (None, None, None) if source.writes_on.is_none() => {
            return Err(Refused(format!(
                "{name} was not demoted, and {from} takes no writes; to move them, begin with `pgstead cluster demote {name}`"
            )));
        }
        (None, None, None) if loss == DataLoss::Refused => {
            return Err(Refused(format!(
                "{name} was not demoted, and may have commits that {from} lacks; fork it to keep them, then give --accept-loss"
            )));
        }
        (None, Some(_), None) => return Err(NotYet(format!("the leader of {name} is still stopping; try again"))),
        (None, Some(_), Some(_)) if cluster.sealed_at().is_none() && loss == DataLoss::Refused => {
            return Err(Refused(format!(
                "the record was recovered, so the last commit of {name} is unknown; check {from}, then give --accept-loss"
            )));
        }
        _ => {}
    }
    // Following ends the seal, which the successor needs until its promotion.
    match source.writes_on {
        Some(timeline) if cluster.history.last().is_none_or(|own| own.timeline < timeline) => Ok(()),
        Some(_) => Err(Refused(format!(
            "{from} writes on a timeline that is not newer than that of {name}; use `pgstead cluster create --follow`"
        ))),
        None => Err(Refused(format!("the source {from} takes no writes now; promote it first"))),
    }
}

#[cfg(test)]
mod tests;
