//! Looks at the findings, the nodes and the backups about once a second, and records their changes as events.
//! `NoticeMemory` chooses the events.

use super::job::{Answer, Job, Outcome};
use super::round::{Decider, Level, Round, Seen, calc_next_beat};
use crate::situations::notices::{NoticeMemory, Sighting};
use pgstead_types::Tick;
use pgstead_types::record::{CONSOLE, Command};
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// With many clusters a look takes longer. The pause grows with it up to `PAUSE_MAX`, to keep the task near 1 % of a core.
const PAUSE_PER_LOOK_TIME: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Notices {
    memory: NoticeMemory,
    /// The start of this round.
    begun: Tick,
}

impl Decider for Notices {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        self.begun = seen.observed.now;
        // Without a quorum, this node may be the one that is cut off, so its view proves nothing.
        let can_record = seen.has_quorum && seen.record.has_format(CONSOLE);
        if !can_record {
            self.memory = NoticeMemory::default();
        }
        Some(Round::every(self.calc_wait(seen.observed.now)).with(can_record.then_some(Job::Survey)))
    }

    fn on_outcome(&mut self, Seen { record, observed, .. }: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        round.wait = if matches!(job, Job::Propose(_)) { PAUSE_MIN } else { self.calc_wait(observed.now) };
        match (job, outcome) {
            (_, Ok(Answer::Survey { findings, reachable, times })) => {
                let sighting = Sighting { record, observed, findings: &findings, reachable: &reachable };
                let notices = self.memory.decide(&sighting, &times);
                // After the rest, the clock also shows the time that this decision has taken.
                round.push(match notices.is_empty() {
                    true => Job::Rest(Duration::ZERO),
                    false => Job::Propose(Command::Notices { at: observed.wall, notices }),
                });
            }
            (Job::Survey, Err(_)) => self.memory = NoticeMemory::default(),
            (_, Err(why)) => round.note(
                Level::Debug,
                format!("the events about findings, nodes and backups are not recorded yet why={why}"),
            ),
            (_, Ok(_)) => {}
        }
    }
}

impl Notices {
    fn calc_wait(&self, now: Tick) -> Duration {
        let pause = (now.since(self.begun) * PAUSE_PER_LOOK_TIME).clamp(PAUSE_MIN, PAUSE_MAX);
        pause.saturating_sub(PAUSE_MIN) + calc_next_beat(now, PAUSE_MIN)
    }
}
