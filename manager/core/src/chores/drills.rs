//! Starts the restore drills that are due, one at a time, and records the results of drills and failed restores.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::assessments::archives::reported_archives;
use crate::placement::Facts;
use pgstead_types::backups::{ArchiveSeen, BackupNote, Moment, RestoreEnd};
use pgstead_types::record::{Chore, ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A restore drill fails if its host is unreachable this long. The limit is needed because the tested cluster's old backups are not deleted
/// while the drill lasts.
const LOST_AFTER: Duration = Duration::from_mins(10);
/// The delay before a restore drill that could not start is tried again.
const RETRY: Duration = Duration::from_secs(60);

fn is_due(record: &Record, seen: &ArchiveSeen, now: WallTime) -> bool {
    let cluster = record
        .clusters
        .get(&seen.cluster)
        .filter(|cluster| cluster.aside.is_none() && cluster.takes_place.is_none() && cluster.may_act_unasked());
    let Some(every) = cluster.and_then(|cluster| cluster.spec.drills.0) else { return false };
    let last = record.drilled(seen.cluster, &seen.repository).map(|drilled| Moment::from(drilled.last_at));
    seen.restorable.is_some() && last.is_none_or(|last| last.distance(now.into()) >= every)
}

#[derive(Default)]
pub struct Drills {
    /// The rest of this round.
    notes: VecDeque<(ClusterId, BackupNote)>,
    ended: BTreeMap<ClusterId, RestoreEnd>,
    /// When and why drills could not begin, by cluster and repository.
    refused: BTreeMap<(ClusterId, String), (Tick, String)>,
}

impl Decider for Drills {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let Seen { record, observed, .. } = seen;
        let reports = || observed.nodes.values().map(|node| &node.report.backups);
        self.ended = reports().flat_map(|backups| backups.ended.clone()).collect();
        let notes = reports().flat_map(|backups| &backups.notes);
        let notes = notes.filter(|&(id, note)| is_restoring(record, *id) && !record.has_note(*id, note));
        self.notes = notes.map(|(id, note)| (*id, note.clone())).collect();
        for drill in record.clusters_with_chore(Chore::Restore).filter(|cluster| cluster.is_drill()) {
            let host = drill.leader().and_then(|member| observed.nodes.get(&member.node));
            if observed.now.since(host.map_or(observed.elected, |host| host.reported_at)) > LOST_AFTER {
                let end = RestoreEnd { took_ms: 0, failure: Some("its host was lost".into()) };
                self.ended.entry(drill.id).or_insert(end);
            }
        }
        let job = self.next_job(seen);
        Some(Round { findings: self.late(), ..Round::every(CHECK_EVERY).with(job) })
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        let was_last = matches!(job, Job::BeginDrill { .. });
        match (job, outcome) {
            (Job::TakeNote { cluster, .. }, Err(failure)) => {
                self.ended.insert(cluster, RestoreEnd { took_ms: 0, failure: Some(failure.why) });
            }
            (Job::Propose(Command::EndRestore { cluster, .. }), Err(why)) => {
                round.note(Level::Warn, format!("cannot record the end of a restore cluster={cluster} why={why}"));
            }
            (Job::BeginDrill { cluster, repository }, Ok(_)) => drop(self.refused.remove(&(cluster, repository))),
            (Job::BeginDrill { cluster, repository }, Err(failure)) => {
                self.refused.insert((cluster, repository), (seen.observed.now, failure.why));
            }
            _ => {}
        }
        if !was_last && let Some(job) = self.next_job(seen) {
            round.push(job);
        }
        round.findings = self.late();
    }
}

impl Drills {
    /// The notes come first, because a note that cannot be taken ends its restore. The ends then make room for a new drill.
    fn next_job(&mut self, seen: Seen<'_>) -> Option<Job> {
        if let Some((cluster, note)) = self.notes.pop_front() {
            return Some(Job::TakeNote { cluster, note });
        }
        while let Some((cluster, end)) = self.ended.pop_first() {
            if is_restoring(seen.record, cluster) {
                let (at, deletion) = (seen.observed.wall, (seen.new_operation)());
                return Some(Job::Propose(Command::EndRestore { at, cluster, deletion, end }));
            }
        }
        self.next_drill(seen)
    }

    fn next_drill(&mut self, Seen { record, observed, policy, .. }: Seen<'_>) -> Option<Job> {
        let now = observed.now;
        let due = reported_archives(record, observed, now).into_iter().filter(|it| is_due(record, it, observed.wall));
        let due: BTreeSet<_> = due.map(|seen| (seen.cluster, seen.repository)).collect();
        self.refused.retain(|key, _| due.contains(key));
        let (cluster, repository) =
            due.into_iter().find(|key| self.refused.get(key).is_none_or(|(at, _)| now.since(*at) >= RETRY))?;
        // Count only drills on reachable hosts, so that a drill on a lost host does not block all later drills.
        let facts = Facts::seen(observed, policy, now);
        let runs = |cluster: &ClusterRecord| {
            cluster.is_drill()
                && cluster.deleted().is_none()
                && cluster.members.values().any(|member| facts.is_reachable(member.node))
        };
        (!record.clusters_with_chore(Chore::Restore).any(runs)).then_some(Job::BeginDrill { cluster, repository })
    }

    fn late(&self) -> Vec<Finding> {
        let late = self.refused.iter().map(|((cluster, _), (_, why))| {
            let text = format!("a restore drill is due but cannot start: {why}");
            Finding::warning(FindingCode::DrillLate, text).on_cluster(*cluster)
        });
        late.collect()
    }
}

fn is_restoring(record: &Record, cluster: ClusterId) -> bool {
    record.clusters.get(&cluster).is_some_and(|cluster| cluster.restoring().is_some())
}

/// The repositories whose last restore drill has failed.
pub fn drill_findings(record: &Record) -> Vec<Finding> {
    let all = record.clusters.values().flat_map(|of| of.spec.repositories.iter().map(move |name| (of, name)));
    let failed = all.filter_map(|(cluster, name)| {
            let why = record.drilled(cluster.id, name)?.failure.as_ref()?;
            let text = format!(
                "the last restore drill from repository {name} failed: {why}. After a repair, run `pgstead backup drill {}`",
                cluster.spec.name
            );
            Some(Finding::error(FindingCode::DrillFailed, text).on_cluster(cluster.id))
        });
    failed.collect()
}
