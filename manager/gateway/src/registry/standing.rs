//! How one session stands toward a planned change, and what that adds to the gateway's report.

use pgstead_types::MemberId;
use pgstead_types::routes::sessions::{LeaderPhase, ParkReport, PlannedChange};

/// The member that has a session's backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    Leader,
    Standby(MemberId),
}

/// The default is a session for which no change waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Standing {
    /// `None` without a backend, and for a session that cannot be kept. It must be current also while no change is under way.
    pub place: Option<Place>,
    /// The step that `is_long` and `is_parked` answer. At any other step, the session counts as if it were in a long transaction.
    pub step: Option<u64>,
    /// The transaction has been open for over 250 ms.
    pub is_long: bool,
    /// The session is probed, and holds its next request.
    pub is_parked: bool,
    /// The session has `LISTEN`, and does not listen on the new leader yet.
    pub listens: bool,
    /// The login is not complete, so there is no transaction yet.
    pub is_logging_in: bool,
}

impl Standing {
    /// A report in which each count is 0 or 1.
    pub fn calc_share(&self, change: &PlannedChange) -> ParkReport {
        let has_answered = self.step == Some(change.step);
        let phase = change.leader.filter(|_| self.place == Some(Place::Leader));
        let is_long = match phase {
            Some(LeaderPhase::Announced) => self.is_long || !(has_answered || self.is_logging_in),
            Some(LeaderPhase::Parking) => self.is_long && has_answered,
            _ => false,
        };
        let is_unparked = match phase {
            Some(LeaderPhase::Announced) => true,
            Some(LeaderPhase::Parking) => !(self.is_parked && has_answered),
            _ => false,
        };
        let is_on_leaving = matches!(self.place, Some(Place::Standby(member)) if change.leaving.contains(&member));
        ParkReport {
            step: change.step,
            long_transactions: is_long.into(),
            unparked: is_unparked.into(),
            listeners: (self.listens && change.leader.is_some()).into(),
            on_leaving: is_on_leaving.into(),
        }
    }
}
