//! Records sleep: the cluster closes, its leader stops cleanly, and the standbys follow. A wake after that stop is an ordinary election.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::position::{Position, Timeline};
use crate::record::activity::{Activity, Request};
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::{EpochReason, Leadership};
use crate::sleep::{SleepStage, SleepStep, TIMELINES_KEPT};
use crate::spec::Durability;
use crate::time::WallTime;

impl ClusterRecord {
    /// True from the first step into sleep until the wake. A new client must then ask for the wake.
    pub fn sleeps(&self) -> bool {
        self.is_asleep() || (self.lifecycle == Lifecycle::Active && self.sleep.stage.is_some())
    }

    /// True while all members are to be stopped.
    pub fn is_asleep(&self) -> bool {
        self.lifecycle == Lifecycle::Active && matches!(self.leadership, Leadership::Asleep { .. })
    }

    /// True from the leader's stop for sleep until the wake. Each of the cluster's repositories has every commit in that time.
    pub fn has_sent_last_commit(&self) -> bool {
        self.sleeps() && self.sleep.stage != Some(SleepStage::Closing)
    }

    /// Recorded work that needs a running Postgres. It keeps the cluster awake, and wakes a sleeping one.
    pub fn obstacle_to_sleep(&self) -> Option<&'static str> {
        // An epoch that `k` standbys have not confirmed changes no members.
        let needed = usize::from(self.spec.needed());
        let lacks_spare_standby =
            self.spec.durability == Durability::Strict && needed > 0 && self.members.len() <= needed + 1;
        self.obstacle_to(Request::Sleep).map(Activity::in_words).or(lacks_spare_standby.then_some(
            "its wake would need every standby, and a lost one could not be replaced; add a member or a warm standby",
        ))
    }

    /// No member is on an older timeline than this, because each had the newest one when the cluster last stopped for sleep.
    pub fn oldest_needed_timeline(&self) -> Timeline {
        self.history.first().filter(|_| self.sleep.wakes > 0).map_or(Timeline(1), |first| first.timeline)
    }

    pub(super) fn take_sleep_step(&mut self, step: &SleepStep, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        let name = self.spec.name.clone();
        match (step, self.sleep.stage) {
            (SleepStep::Close, _) if self.sleeps() => return Err(conflict(format!("cluster {name} sleeps already"))),
            (SleepStep::Close, _) => {
                let lacks_leader = (!self.is_confirmed()).then_some("it has no confirmed leader now");
                if let Some(why) = self.obstacle_to_sleep().or(lacks_leader) {
                    return Err(conflict(format!("cluster {name} stays awake, because {why}")));
                }
                (self.sleep.stage, self.sleep.ended_because) = (Some(SleepStage::Closing), None);
                self.sleep.attempts += 1;
            }
            (SleepStep::Stop, Some(SleepStage::Closing)) => self.sleep.stage = Some(SleepStage::Stopping),
            (SleepStep::NoteAsleep { at, checkpoint }, Some(SleepStage::Stopping)) => {
                self.note_asleep(*at, *checkpoint, outcome)?
            }
            (SleepStep::Wake { why, .. }, Some(SleepStage::Closing)) => {
                (self.sleep.stage, self.sleep.ended_because) = (None, Some(why.clone()));
                outcome.event(EventKind::SleepCancelled, format!("cluster {name} stays awake, because {why}"));
            }
            (SleepStep::Wake { at, why }, _) if self.sleeps() => self.wake(*at, why, outcome),
            (SleepStep::Wake { .. }, _) => return Err(conflict(format!("cluster {name} is awake"))),
            (SleepStep::Stop | SleepStep::NoteAsleep { .. }, _) => {
                return Err(conflict(format!("cluster {name} is at another step of its sleep")));
            }
        }
        Ok(())
    }

    fn note_asleep(&mut self, at: WallTime, checkpoint: Position, outcome: &mut Outcome) -> Result<(), Refusal> {
        let last = self.in_epoch(self.epoch)?;
        if self.config().is_none_or(|config| config.timeline != checkpoint.timeline) {
            return Err(conflict("the shutdown checkpoint is not on the timeline of this epoch"));
        }
        self.leadership = Leadership::Asleep { last, checkpoint };
        (self.sleep.stage, self.sleep.since) = (None, Some(at));
        self.withdraw_releases();
        // Every member is on the newest timeline now, so no election or rejoin needs the older branch points.
        self.history.drain(..self.history.len().saturating_sub(TIMELINES_KEPT as usize));
        outcome.event(
            EventKind::ClusterAsleep,
            format!("cluster {} is asleep; its WAL ends at {checkpoint}", self.spec.name),
        );
        Ok(())
    }

    fn wake(&mut self, at: WallTime, why: &str, outcome: &mut Outcome) {
        let (preferred, checkpoint) = match self.leadership {
            Leadership::Asleep { last, checkpoint } => (Some(last), Some(checkpoint)),
            _ => (self.leadership.leader(), None),
        };
        (self.sleep.since, self.sleep.ended_because) = (Some(at), Some(why.to_string()));
        self.sleep.wakes += 1;
        outcome.event(EventKind::ClusterWoken, format!("cluster {} wakes, because {why}", self.spec.name));
        self.open_election(self.epoch.next(), EpochReason::Woken, preferred, outcome);
        self.note_shutdown_checkpoint(checkpoint);
    }
}
