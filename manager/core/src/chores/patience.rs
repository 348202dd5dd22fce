//! Records the pauses of hosts, and the end of the leases that a longer patience has granted.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen, calc_next_beat};
use crate::assessments::evidence::wall_time;
use pgstead_types::Tick;
use pgstead_types::patience::{HostPause, PatienceChange, Wait};
use pgstead_types::record::Command;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A pause is offered to the record for this long. Its failover may be recorded after its end.
const OFFERED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct PatienceNotes {
    /// The number of the last choice, and when this chore first saw it.
    choice: Option<(u64, Tick)>,
}

impl Decider for PatienceNotes {
    fn decide(&mut self, Seen { record, observed, .. }: Seen<'_>) -> Option<Round> {
        let (patience, now, mut changes) = (&record.patience, observed.now, Vec::new());
        let (serial, seen_at) =
            self.choice.filter(|(known, _)| *known == patience.serial).unwrap_or((patience.serial, now));
        self.choice = Some((serial, seen_at));
        // This controller has granted no longer lease since it saw the choice, and no other one has since its election.
        let longest = patience.longest_lease(record.base_lease());
        if patience.earlier.is_some() && now >= seen_at.max(observed.elected) + longest.lease + longest.margin() {
            changes.push(PatienceChange::EndEarlierLeases { serial });
        }
        let recent = observed.pauses.iter().filter(|(_, (_, ended))| now.since(*ended) < OFFERED_FOR);
        let recent = recent.filter(|(node, _)| record.nodes.contains_key(*node)).map(|(node, (began, ended))| {
            HostPause { node: *node, began_at: wall_time(observed, *began), length_ms: Wait::of(ended.since(*began)).0 }
        });
        let pauses = Vec::from_iter(recent.filter(|it| patience.is_news(it) || !record.false_alarms_of(it).is_empty()));
        if !pauses.is_empty() {
            changes.push(PatienceChange::NotePauses { pauses });
        }
        let jobs = changes.into_iter().map(|change| Job::Propose(Command::Patience { at: observed.wall, change }));
        Some(Round::every(calc_next_beat(now, CHECK_EVERY)).with(jobs))
    }

    fn on_outcome(&mut self, _: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        if let Err(why) = outcome {
            round.note(Level::Debug, format!("a pause or the end of a lease is not recorded yet why={why}"));
        }
    }
}
