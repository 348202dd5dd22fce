//! Ends the pauses whose time is over.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::assessments::pause::expired_pauses;
use crate::observed::Observed;
use pgstead_types::Tick;
use std::time::Duration;

/// The system clock may be adjusted, so the chore does not sleep until a pause's end.
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Pauses {
    /// When this controller last had no quorum. It can keep its term through a break of all lines, and then waits like a new one.
    cut_off_at: Option<Tick>,
}

impl Decider for Pauses {
    fn decide(&mut self, Seen { record, observed, policy, has_quorum, .. }: Seen<'_>) -> Option<Round> {
        if !has_quorum {
            self.cut_off_at = Some(observed.now);
        }
        let observed = Observed { elected: self.cut_off_at.unwrap_or(observed.elected), ..observed.clone() };
        Some(Round::every(CHECK_EVERY).with(expired_pauses(record, &observed, policy).into_iter().map(Job::Propose)))
    }

    fn on_outcome(&mut self, _: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        if let Err(why) = outcome {
            round.note(Level::Debug, format!("the end of a pause is not recorded yet why={why}"));
        }
    }
}
