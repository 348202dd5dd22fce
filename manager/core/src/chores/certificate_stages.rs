//! Raises the stages of clusters that still have a shared certificate, until each host signs its own.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::situations::certificate_stage::decide_stages;
use pgstead_types::record::Command;
use pgstead_types::trust::change::TrustChange;
use std::collections::VecDeque;
use std::time::Duration;

/// Each stage waits for reports, which cause no change of the record.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct CertificateStages {
    /// The rest of this round.
    left: VecDeque<TrustChange>,
}

impl Decider for CertificateStages {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        self.left = decide_stages(seen.record, seen.observed).into();
        Some(Round::every(CHECK_EVERY).with(self.next_job(seen)))
    }

    fn on_outcome(&mut self, seen: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        match outcome {
            Ok(_) => {}
            Err(why) if why.is_refusal() => {
                round.note(Level::Info, format!("a stage of certificates was refused; deciding again refusal={why}"));
            }
            // The other changes would fail too. The daemon logs a lost quorum elsewhere.
            Err(_) => return,
        }
        if let Some(job) = self.next_job(seen) {
            round.push(job);
        }
    }
}

impl CertificateStages {
    fn next_job(&mut self, seen: Seen<'_>) -> Option<Job> {
        Some(Job::Propose(Command::Trust { at: seen.observed.wall, change: self.left.pop_front()? }))
    }
}
