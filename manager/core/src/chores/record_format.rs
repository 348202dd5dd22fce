//! Begins newer formats of the record, until it has this build's.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen, Sooner};
use crate::assessments::formats;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct RecordFormat;

impl Decider for RecordFormat {
    fn decide(&mut self, Seen { record, observed, .. }: Seen<'_>) -> Option<Round> {
        let form = record.form;
        let sooner = Some(Sooner::Record(Box::new(move |next| next.form != form)));
        Some(Round {
            sooner,
            ..Round::every(CHECK_EVERY).with(formats::begin_next(record, observed).map(Job::Propose))
        })
    }

    fn on_outcome(&mut self, _: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        if let Err(why) = outcome {
            round.note(Level::Info, format!("the newer format of the record is not recorded yet why={why}"));
        }
    }
}
