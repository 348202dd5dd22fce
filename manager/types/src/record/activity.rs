//! What a cluster is busy with, and which of those activities blocks which request. Activities are derived from the record, and not stored.
//!
//! Transitions refuse by this table, and old and new voters must agree. So a cell may change only together with a format version.
//! The conflicts between two clusters, in a rollback or a major upgrade, are checked by those transitions.

use super::refusal::{Refusal, conflict};
use super::state::cluster::{ClusterRecord, Lifecycle};
use super::state::minor_version::MinorPhase;

/// Declares an enum with the list of its variants, so that none can be left out.
macro_rules! listed {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $name { $($(#[$doc])* $variant,)* }
        impl $name {
            const ALL: &'static [Self] = &[$(Self::$variant,)*];
        }
    };
}

listed! {
    /// Work or a state that stands in the way of some request. A refusal names the first one in this order.
    Activity {
        Deletion, Switchover, Restart, MinorUpgrade, Following, Seal, Creation, FirstCopy, Drill, ScheduledSwitchover, PlannedRestart,
        Move, Update, UnprovenSettings, Surplus, UnsettledMembers, SyncSetChange, Rollback, Aside, Conversion, MinorRehearsal,
        Followers, Guests, CaRotation, PasswordChange, Sleep, NoLeader,
    }
}

listed! {
    /// What an operator or the controller wants to begin. The order is that of the table's columns.
    Request {
        /// A switchover, a seal, or the promotion of a standby cluster.
        ChangeLeader,
        /// A rolling restart.
        Restart,
        /// Another number of members.
        ChangeMembers,
        /// The controller adds an extra standby, or removes a member that is leaving.
        AddOrRemove,
        /// A healthy member begins to leave its node.
        Move,
        /// The entries `MoveMember` and `AlsoMoveMember`. If they are blocked, a move uses `ReplaceMember`.
        OldMoveEntry,
        /// A lost or broken standby is replaced. It waits only for a switchover, which has a deadline.
        Repair,
        /// A deletion that can be undone. A permanent one waits for nothing.
        Delete,
        MinorUpgrade,
        MajorUpgrade,
        UndoUpgrade,
        /// What blocks this needs a running Postgres, and also wakes the cluster.
        Sleep,
        /// A step of autoscaling.
        Resize,
        /// A node holds back its members' WAL positions, because no decision waits for them.
        PaceGauges,
    }
}

impl Activity {
    /// A new activity needs a row here, and a new request a cell in every row. `activity.txt` shows the same by request.
    #[rustfmt::skip]
    fn blocks(self, request: Request) -> bool {
        let (x, o) = (true, false);
        let row: [bool; Request::ALL.len()] = match self {
            //                            Lea  Res  Mem  Add  Mov  Old  Rep  Del  Min  Maj  Und  Sle  Siz  Pac
            Self::Deletion            => [x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x],
            Self::Switchover          => [x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x],
            Self::Restart             => [x,   x,   x,   x,   x,   x,   o,   x,   x,   x,   x,   x,   x,   x],
            Self::MinorUpgrade        => [o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o,   o],
            Self::Following           => [o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o],
            Self::Seal                => [o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   x],
            Self::Creation            => [o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   o,   x,   x,   x],
            Self::FirstCopy           => [o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o],
            Self::Drill               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::ScheduledSwitchover => [o,   o,   x,   o,   o,   x,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::PlannedRestart      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::Move                => [o,   o,   x,   o,   x,   o,   o,   x,   o,   x,   o,   x,   x,   x],
            Self::Update              => [o,   o,   o,   o,   o,   x,   o,   x,   o,   x,   o,   x,   x,   x],
            Self::UnprovenSettings    => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::Surplus             => [o,   x,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::UnsettledMembers    => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   x],
            Self::SyncSetChange       => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   x],
            Self::Rollback            => [o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   x,   x],
            Self::Aside               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o],
            Self::Conversion          => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x],
            Self::MinorRehearsal      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::Followers           => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::Guests              => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x],
            Self::CaRotation          => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::PasswordChange      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o],
            Self::Sleep               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x],
            Self::NoLeader            => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x],
        };
        row[request as usize]
    }

    fn runs_in(self, cluster: &ClusterRecord) -> bool {
        match self {
            Self::Deletion => cluster.lifecycle != Lifecycle::Active,
            Self::Switchover => cluster.switchover.is_some(),
            Self::Restart => cluster.restart.is_some(),
            Self::MinorUpgrade => cluster.planned.minor.running().is_some(),
            Self::Following => cluster.following.is_some(),
            Self::Seal => cluster.seal.is_some(),
            Self::Creation => cluster.creating.is_some(),
            Self::FirstCopy => cluster.begins(),
            Self::Drill => cluster.is_drill(),
            Self::ScheduledSwitchover => cluster.planned.scheduled.is_some(),
            Self::PlannedRestart => cluster.planned.restart.is_some(),
            Self::Move => cluster.moving.is_some(),
            Self::Update => cluster.updating.is_some(),
            Self::UnprovenSettings => cluster.unproven.is_some(),
            Self::Surplus => cluster.members_surplus() > 0,
            Self::UnsettledMembers => cluster.members.values().any(|member| !member.standing.is_settled()),
            Self::SyncSetChange => cluster.config().is_some_and(|config| config.target.is_some()),
            Self::Rollback => cluster.takes_place.is_some(),
            Self::Aside => cluster.aside.is_some(),
            Self::Conversion => cluster.conversion.is_some(),
            Self::MinorRehearsal => cluster.planned.minor.rehearses.is_some(),
            Self::Followers => !cluster.followers.all.is_empty(),
            Self::Guests => !cluster.guests.is_empty(),
            Self::CaRotation => cluster.secrets.authorities().rotation().is_some(),
            Self::PasswordChange => !cluster.secrets.roles.waiting.is_empty(),
            Self::Sleep => cluster.sleeps(),
            Self::NoLeader => !cluster.is_confirmed(),
        }
    }

    pub fn in_words(self) -> &'static str {
        match self {
            Self::Deletion => "the cluster is deleted",
            Self::Switchover => "a switchover is under way",
            Self::Restart => "a restart is under way",
            Self::MinorUpgrade => "a minor upgrade is under way",
            Self::Following => "the cluster is a standby cluster",
            Self::Seal => "the cluster has a successor, or is getting one",
            Self::Creation => "the cluster is being created",
            Self::FirstCopy => "the cluster has no data of its own yet",
            Self::Drill => "the cluster belongs to a restore drill",
            Self::ScheduledSwitchover => "a switchover is scheduled",
            Self::PlannedRestart => "a restart is planned",
            Self::Move => "a member is being moved",
            Self::Update => "a change of the spec is under way",
            Self::UnprovenSettings => "changed settings wait for a restart",
            Self::Surplus => "members are leaving the cluster",
            Self::UnsettledMembers => "members are joining or leaving",
            Self::SyncSetChange => "the sync set is being changed",
            Self::Rollback => "a rollback or an upgrade is under way",
            Self::Aside => "the cluster is kept aside",
            Self::Conversion => "a major upgrade has made the cluster",
            Self::MinorRehearsal => "the cluster rehearses a minor upgrade",
            Self::Followers => "the cluster has followers",
            Self::Guests => "another cluster streams from this one",
            Self::CaRotation => "its CA is being rotated",
            Self::PasswordChange => "a new password is being set",
            Self::Sleep => "the cluster sleeps",
            Self::NoLeader => "the cluster has no confirmed leader now",
        }
    }

    /// What an operator can do about it.
    fn advice(self, cluster: &ClusterRecord) -> String {
        let name = &cluster.spec.name;
        let cancel = match self {
            Self::Following | Self::Seal => return "promote it first".to_string(),
            Self::Restart | Self::PlannedRestart => Some(format!("`pgstead cluster restart {name} --cancel`")),
            Self::ScheduledSwitchover => Some(format!("`pgstead cluster switchover {name} --cancel`")),
            Self::Move => {
                let moved = cluster.moving.and_then(|moving| cluster.members.get(&moving.member));
                moved.map(|member| format!("`pgstead member move {} --cancel`", member.name))
            }
            Self::MinorUpgrade => {
                let rehearsing = cluster.planned.minor.running().filter(|it| it.phase == MinorPhase::Rehearsing);
                rehearsing.map(|upgrade| format!("`pgstead cluster delete {} --now`", upgrade.fork_name))
            }
            _ => None,
        };
        format!(
            "wait for it to end{}",
            cancel.map_or_else(String::new, |command| format!(", or cancel it with {command}"))
        )
    }
}

impl ClusterRecord {
    /// The first of the cluster's activities that blocks the request.
    pub fn obstacle_to(&self, request: Request) -> Option<Activity> {
        Activity::ALL.iter().copied().find(|activity| activity.blocks(request) && activity.runs_in(self))
    }

    /// Refuses a blocked request. The refusal names the activity, and the command that cancels it if there is one.
    pub fn check_free(&self, request: Request) -> Result<(), Refusal> {
        match self.obstacle_to(request) {
            None => Ok(()),
            Some(Activity::Deletion) => self.check_active(),
            Some(activity) => Err(conflict(format!("{}; {}", activity.in_words(), activity.advice(self)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_the_one_that_older_voters_follow() {
        let mut table =
            "# Each request, and the activities that block it. `make bless` rewrites this file from activity.rs.\n"
                .to_string();
        for request in Request::ALL {
            let blocking = Activity::ALL.iter().filter(|activity| activity.blocks(*request));
            table += &format!("{request:?}: {}\n", Vec::from_iter(blocking.map(|one| format!("{one:?}"))).join(" "));
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/record/activity.txt");
        if std::env::var_os("PGSTEAD_BLESS").is_some() {
            std::fs::write(path, &table).unwrap();
        }
        assert_eq!(table, std::fs::read_to_string(path).unwrap(), "a changed cell needs a format version");
    }
}
