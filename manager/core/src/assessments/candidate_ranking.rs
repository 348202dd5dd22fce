//! Chooses the new leader, which is the candidate with the greatest timeline and LSN on disk, and its first sync set.

use super::lease;
use super::promises::Promises;
use crate::quorum::{Missing, electable_except};
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochConfig, PossibleLoss, SyncSet};
use pgstead_types::report::PromiseAnswer;
use pgstead_types::spec::Durability;
use pgstead_types::{Epoch, Incarnation, MemberId, Timeline};
use std::collections::BTreeSet;

/// Returns the best candidate among `promises`, or the promises that are missing.
///
/// The old leader is chosen only if it is `preferred`, or if the other promises are not enough. Its WAL may reach further, but only
/// with unacknowledged commits. An asynchronous leader has acknowledged all its commits, so it is ranked like the others, and all
/// candidates rank by how much of its WAL they have.
///
/// The `unfit` members are passed over if the remaining promises are enough, so no acknowledged commit is lost with them. In an
/// asynchronous cluster the possible loss is recorded. For `over`, see [`lease::Leases`].
pub(crate) fn rank(
    cluster: &ClusterRecord,
    promises: &Promises,
    preferred: Option<MemberId>,
    unfit: &BTreeSet<MemberId>,
    over: &BTreeSet<Epoch>,
) -> Result<PromiseAnswer, Option<Missing>> {
    let mut all: BTreeSet<Incarnation> = promises.keys().copied().collect();
    electable_except(&cluster.configs, &all, over)?;
    let suspect = cluster.configs.last().map(|config| config.leader);
    let acknowledged_alone = lease::asynchronous_config(cluster).is_some();
    // Extra standbys have acknowledged nothing. They stand for election only if the record cannot tell which members have all commits,
    // or if a full member is unfit to lead.
    let is_wanted = |one: &Incarnation| !cluster.is_extra(one.member) || preferred == Some(one.member);
    let full: BTreeSet<Incarnation> = all.iter().copied().filter(is_wanted).collect();
    let are_fit = full.iter().all(|one| !unfit.contains(&one.member));
    if are_fit
        && !acknowledged_alone
        && cluster.recovering().is_none()
        && electable_except(&cluster.configs, &full, over).is_ok()
    {
        all = full;
    }
    let suspect_wanted = acknowledged_alone || suspect.is_some_and(|incarnation| preferred == Some(incarnation.member));
    let is_suspect = |incarnation: &Incarnation| Some(*incarnation) == suspect && !suspect_wanted;
    let is_unfit = |incarnation: &Incarnation| unfit.contains(&incarnation.member);
    let without = |passed_over: &dyn Fn(&Incarnation) -> bool| -> BTreeSet<Incarnation> {
        all.iter().copied().filter(|incarnation| !passed_over(incarnation)).collect()
    };
    // An election normally avoids members that are leaving the cluster, but not if the old leader was asynchronous: they may then have
    // commits that no other member has.
    let leaves = |incarnation: &Incarnation| cluster.is_leaving(incarnation.member);
    let passes_leaving = |incarnation: &Incarnation| leaves(incarnation) && !acknowledged_alone;
    let fields = [
        without(&|incarnation| is_suspect(incarnation) || is_unfit(incarnation) || passes_leaving(incarnation)),
        without(&|incarnation| is_suspect(incarnation) || is_unfit(incarnation)),
        without(&is_unfit),
        without(&is_suspect),
    ];
    // A fork's standby that has only its seed may promise, since it has acknowledged nothing. It must not lead: its data predates the fork.
    let may_lead = |incarnation: &&Incarnation| {
        promises.get(incarnation).is_some_and(|answer| !cluster.precedes_fork(**incarnation, answer.position))
    };
    // A record that was recovered after a loss of quorum may lack the last sync set, and cannot tell which promises are enough. The
    // election then considers every candidate, even an unhealthy or leaving one.
    let others = fields.iter().filter(|_| cluster.recovering().is_none());
    let field = { others }.find(|field| {
        field.iter().any(|incarnation| may_lead(&incarnation))
            && electable_except(&cluster.configs, field, over).is_ok()
    });
    let field = field.unwrap_or(&all);
    let best = field
        .iter()
        .filter(may_lead)
        .filter_map(|incarnation| promises.get(incarnation))
        // Among equal positions, prefer a member that is healthy, is not leaving, is a full member, and was not the last chosen leader.
        .max_by_key(|answer| {
            let incarnation = &answer.incarnation;
            let shared = lease::shared_position(cluster, answer.position);
            (
                shared,
                answer.position,
                !is_unfit(incarnation),
                !leaves(incarnation),
                is_wanted(incarnation),
                Some(*incarnation) != suspect,
            )
        })
        .ok_or(None)?;
    // If the best candidate is unfit to lead, a healthy one with the same WAL position is elected instead. This holds even if the election
    // needs the unfit candidate's promise.
    let equal = |answer: &&PromiseAnswer| answer.position == best.position && !is_unfit(&answer.incarnation);
    let fit = promises.values().find(equal).filter(|_| is_unfit(&best.incarnation)).unwrap_or(best);
    // A preferred member, such as a switchover's target, is elected only if it has as much WAL as the best candidate.
    let wanted = field
        .iter()
        .filter_map(|incarnation| promises.get(incarnation))
        .find(|answer| Some(answer.incarnation.member) == preferred && answer.position == best.position)
        .filter(|answer| !is_unfit(&answer.incarnation));
    Ok(*wanted.unwrap_or(fit))
}

/// Builds the change that makes `chosen` the leader, on a timeline number that was never assigned before.
/// The sync set starts with the candidates whose WAL is a prefix of the leader's. If they are too few, the other members are added,
/// under a new incarnation if they must be rebuilt. The leader's `neighbours` never count.
pub(crate) fn choice(
    cluster: &ClusterRecord,
    promises: &Promises,
    chosen: PromiseAnswer,
    (must_rebuild, replays): (&BTreeSet<MemberId>, &dyn Fn(MemberId) -> bool),
    neighbours: &BTreeSet<MemberId>,
    possible_loss: Option<PossibleLoss>,
) -> ClusterChange {
    let mut members: BTreeSet<Incarnation> = promises
        .values()
        // An asynchronous cluster has an empty sync set.
        .filter(|answer| answer.incarnation != chosen.incarnation && !cluster.spec.is_asynchronous())
        .filter(|answer| cluster.is_prefix(answer.position, chosen.position))
        .filter(|answer| !neighbours.contains(&answer.incarnation.member))
        .filter(|answer| !must_rebuild.contains(&answer.incarnation.member))
        .map(|answer| answer.incarnation)
        .collect();
    // `k` is the previous `k` or the number of usable candidates, whichever is greater, and at most the spec's. So a leader that ran
    // without standbys starts with those that are back, and an unfinished increase continues under the new leader.
    // The spec's `k` applies after an asynchronous leader, in a promoted standby cluster, and after a degraded set was made strict.
    let waits_again = |config: &&EpochConfig| config.degraded && cluster.spec.durability == Durability::Strict;
    let last = cluster
        .configs
        .last()
        .filter(|config| !config.asynchronous && !config.stands_for_source() && !waits_again(config));
    let reachable = u8::try_from(members.len()).unwrap_or(u8::MAX);
    let needed = cluster.spec.needed().min(last.map_or(u8::MAX, |config| config.sync_set.needed.max(reachable)));
    if needed == 0 {
        members.clear();
    }
    let mut rebuild = Vec::new();
    let is_short = members.len() < usize::from(needed);
    // A standby that `replays` its own WAL cannot stream yet. It stays in the set, and may still be the first to confirm.
    if members.iter().filter(|standby| !replays(standby.member)).count() < usize::from(needed) {
        for member in cluster.members.values().filter(|member| member.id != chosen.incarnation.member) {
            if members.contains(&member.current()) || neighbours.contains(&member.id) {
                continue;
            }
            let mut incarnation = member.current();
            // A candidate whose WAL has diverged from the new leader's could never follow it, and is rebuilt too.
            // The new leader has every acknowledged commit that this candidate has.
            if must_rebuild.contains(&member.id) || promises.contains_key(&incarnation) {
                incarnation.number = cluster.next_incarnation(member);
                rebuild.push(member.id);
            } else if !is_short {
                continue;
            }
            members.insert(incarnation);
        }
    }
    let newest = cluster.last_timeline.max(chosen.position.timeline);
    ClusterChange::Choose {
        epoch: cluster.epoch,
        leader: chosen.incarnation,
        timeline: Timeline(newest.0 + 1),
        start: chosen.position,
        sync_set: SyncSet { members, needed },
        rebuild,
        possible_loss,
    }
}

#[cfg(test)]
mod tests;
