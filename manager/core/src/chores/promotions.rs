//! Drives one pending promotion: asks the source, lets `Cutover` decide, and records the result.

use super::job::{Answer, Job, Outcome};
use super::round::{Decider, Level, Round, Seen, Sooner};
use crate::situations::cutover::Cutover;
use pgstead_types::record::{Command, Lifecycle, Promotion, SourceChange};
use pgstead_types::{ClusterId, Finding, FindingCode, Position, Tick};
use std::time::Duration;

/// How often the controller's view is read. Clients cannot write while a shutdown checkpoint waits to be noticed.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The longest pause between two rounds of logins to the source.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The cluster's revision, the source's shutdown checkpoint, and whether the new leader takes clients.
type Progress = Option<(u64, Option<Position>, bool)>;

pub struct Promoting {
    cluster: ClusterId,
    before: Progress,
    wait: Duration,
    /// The promotion and the source's shutdown checkpoint from before the source was asked.
    asked: Option<(Promotion, Option<Position>)>,
    /// Since when the source and the head have allowed the promotion without a break.
    ready_since: Option<Tick>,
}

impl Promoting {
    pub fn of(cluster: ClusterId) -> Self {
        Self { cluster, before: None, wait: Duration::ZERO, asked: None, ready_since: None }
    }

    fn await_members(
        &mut self,
        cutover: Cutover<'_>,
        decided: Result<SourceChange, String>,
    ) -> Result<SourceChange, String> {
        let since = self.ready_since.take().unwrap_or(cutover.observed.now);
        let Ok(SourceChange::Promote { end, .. }) = &decided else { return decided };
        self.ready_since = Some(since);
        match cutover.returning_member(end, since) {
            Some(member) => Err(format!(
                "{member} has not reported its WAL yet, and would need a full copy; this wait ends by itself within seconds"
            )),
            None => decided,
        }
    }

    fn propose(&self, seen: Seen<'_>, change: SourceChange) -> Job {
        Job::Propose(Command::Source { at: seen.observed.wall, cluster: self.cluster, change })
    }
}

impl Decider for Promoting {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let id = self.cluster;
        let (promotion, now) = (*seen.record.promotions.get(&id)?, progress(seen, id));
        // The source closes its port shortly after its checkpoint has arrived, so the rounds are frequent at first.
        self.wait = if now == self.before { (self.wait * 3 / 2).clamp(LOOK_EVERY, ASK_EVERY) } else { LOOK_EVERY };
        self.before = now;
        self.asked = Some((promotion, now.and_then(|(_, checkpoint, _)| checkpoint)));
        let end = |failure| self.propose(seen, SourceChange::EndPromotion { operation: promotion.operation, failure });
        let job = match seen.record.clusters.get(&id).filter(|cluster| cluster.lifecycle == Lifecycle::Active) {
            None => Some(end(Some("the cluster was deleted".to_string()))),
            Some(cluster) if cluster.following.is_some() => Some(Job::AskSource(Box::new(cluster.clone()))),
            // A running election has its own findings.
            Some(cluster) => (cluster.seal.is_some() || now.is_some_and(|(_, _, is_open)| is_open)).then(|| end(None)),
        };
        let sooner = Some(Sooner::Reports(LOOK_EVERY, Box::new(move |seen| progress(seen, id) != now)));
        Some(Round { sooner, ..Round::every(self.wait).with(job) })
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        let id = self.cluster;
        match (job, outcome, self.asked) {
            (Job::AskSource(cluster), Ok(Answer::Source(source)), Some((promotion, asked_at))) => {
                // The decision names the revision from before the questions, so the record refuses it if the source's address has changed.
                let cutover = Cutover { cluster: &cluster, observed: seen.observed, policy: seen.policy };
                match self.await_members(cutover, cutover.decide(&promotion, asked_at, &source)) {
                    Ok(change) => round.push(self.propose(seen, change)),
                    Err(why) => {
                        let text = format!("the promotion waits: {why}");
                        round.findings.push(Finding::info(FindingCode::PromotionWaits, text).on_cluster(id));
                    }
                }
            }
            (_, Err(why), _) => {
                round.note(Level::Info, format!("a step of the promotion was not recorded cluster={id} why={why}"));
            }
            _ => {}
        }
    }
}

fn progress(Seen { record, observed, policy, .. }: Seen<'_>, id: ClusterId) -> Progress {
    let now = Cutover { cluster: record.clusters.get(&id)?, observed, policy };
    Some((now.cluster.revision, now.checkpoint(), now.is_open()))
}
