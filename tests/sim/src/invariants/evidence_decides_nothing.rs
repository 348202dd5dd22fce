//! Invariant: a step of a change of leader has the same effect with its evidence as without it, apart from its events.
//! The evidence of a choice has the promise of the chosen member.

use pgstead_core::{Observed, Policy, evidence_for};
use pgstead_types::record::{ClusterChange, Command, Record};

/// Applies both forms of a proposed step to copies of the record, in the format that has fields in events.
pub fn check(record: &Record, command: &Command, observed: &Observed, policy: &Policy) -> Result<(), String> {
    let (&Command::ChangeCluster { at, cluster, revision, ref change }
    | &Command::ChangeLeader { at, cluster, revision, ref change, .. }) = command
    else {
        return Ok(());
    };
    let Some(evidence) = evidence_for(change, &record.clusters[&cluster], observed, policy) else { return Ok(()) };
    if let ClusterChange::Choose { leader, .. } = change
        && evidence.promises.iter().all(|(member, _)| *member != leader.member)
    {
        return Err(format!("{evidence:?} lacks the promise of the member that {change:?} chooses"));
    }
    let plain = Command::ChangeCluster { at, cluster, revision, change: change.clone() };
    let full = Command::ChangeLeader { at, cluster, revision, change: change.clone(), evidence: evidence.clone() };
    let [with, without] = [&full, &plain].map(|step| {
        let mut copy = record.clone();
        let answer = copy.apply(&Command::BeginConsole { at }).and_then(|_| copy.apply(step));
        copy.events.clear();
        (answer, copy)
    });
    if with == without { Ok(()) } else { Err(format!("{change:?} has another effect with {evidence:?}")) }
}
