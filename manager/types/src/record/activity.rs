//! What a cluster is busy with, and which of those activities blocks which request. Activities are derived from the record, and not stored.
//!
//! Transitions refuse by this table, and old and new voters must agree. So a cell may change only together with a format version.
//! The conflicts between two clusters, in a rollback or a major upgrade, are checked by those transitions. `transitions/repairs.rs` ends
//! the activities that would block a repair, before the table is asked.

use super::Record;
use super::refusal::{Refusal, conflict};
use super::state::by_hand::MemberAction;
use super::state::cluster::{ClusterRecord, Lifecycle};

/// Declares an enum with the list of its variants, so that none can be left out.
macro_rules! listed {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $name { $($(#[$doc])* $variant,)* }
        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];
        }
    };
}

listed! {
    /// Work or a state that stands in the way of some request. A refusal names the first one in this order.
    Activity {
        Deletion, Switchover, Restart, MinorUpgrade, Following, Seal, Creation, FirstCopy, Drill, ScheduledSwitchover, PlannedRestart,
        Move, Update, UnprovenSettings, Surplus, UnsettledMembers, SyncSetChange, Rollback, Aside, Conversion, MinorRehearsal,
        Followers, Guests, CaRotation, PasswordChange, Sleep, NoLeader, Pause,
        ByHand, Stopped, HostAway, TableRecovery,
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
        /// Work for a leader that serves now. The console offers a backup, a switchover or a restart only then.
        UseLeader,
        /// A switchover or a move that only evens out the load.
        Rebalance,
        /// Anything that pgstead begins without a request: a failover, a replacement, sleep, or work that has waited for its time.
        Unasked,
        /// An operator restarts, stops or rebuilds one member. A start waits for nothing.
        ByHand,
        /// A host in maintenance may go down.
        HostGoes,
        RecoverTables,
    }
}

impl Activity {
    /// A new activity needs a row here, and a new request a cell in every row. `activity.txt` shows the same by request.
    #[rustfmt::skip]
    fn blocks(self, request: Request) -> bool {
        let (x, o) = (true, false);
        let row: [bool; Request::ALL.len()] = match self {
            //                            Lea  Res  Mem  Add  Mov  Old  Rep  Del  Min  Maj  Und  Sle  Siz  Pac  Use  Reb  Una  Han  Hos  Rec
            Self::Deletion            => [x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   o,   x,   o,   x],
            Self::Switchover          => [x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   x,   o,   x,   o,   x,   x,   o],
            Self::Restart             => [x,   x,   x,   x,   x,   x,   o,   x,   x,   x,   x,   x,   x,   x,   o,   x,   o,   x,   x,   o],
            Self::MinorUpgrade        => [o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o,   o,   o,   x,   o,   x,   x,   o],
            Self::Following           => [o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o,   x,   x,   o,   x,   o,   x],
            Self::Seal                => [o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   x,   x,   x,   o,   x,   o,   x],
            Self::Creation            => [o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   o,   x,   x,   x,   x,   x,   o,   x,   x,   x],
            Self::FirstCopy           => [o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   o,   o],
            Self::Drill               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   o,   o,   o,   x],
            Self::ScheduledSwitchover => [o,   o,   x,   o,   o,   x,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   o,   o,   o,   o],
            Self::PlannedRestart      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::Move                => [o,   o,   x,   o,   x,   o,   o,   x,   o,   x,   o,   x,   x,   x,   o,   x,   o,   o,   o,   o],
            Self::Update              => [o,   o,   o,   o,   o,   x,   o,   x,   o,   x,   o,   x,   x,   x,   o,   x,   o,   o,   o,   o],
            Self::UnprovenSettings    => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::Surplus             => [o,   x,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o],
            Self::UnsettledMembers    => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   o,   o,   o,   o,   o,   o],
            Self::SyncSetChange       => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   o,   o,   o,   o,   o,   o],
            Self::Rollback            => [o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   x,   x,   o,   x,   o,   x,   o,   x],
            Self::Aside               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   x,   o,   o,   o,   x],
            Self::Conversion          => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o],
            Self::MinorRehearsal      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   o,   o,   o,   o],
            Self::Followers           => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::Guests              => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   o,   o,   o,   o,   o,   o],
            Self::CaRotation          => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::PasswordChange      => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   o,   o,   o,   o,   o],
            Self::Sleep               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o,   x,   o,   o],
            Self::NoLeader            => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   o,   x,   o,   o],
            Self::Pause               => [o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   o,   x,   o,   o,   o,   x,   o,   o,   o],
            Self::ByHand              => [o,   x,   o,   o,   o,   o,   o,   o,   x,   x,   x,   x,   x,   x,   o,   x,   o,   x,   x,   o],
            Self::Stopped             => [o,   x,   o,   o,   o,   o,   o,   o,   x,   x,   o,   x,   x,   o,   o,   x,   o,   o,   o,   o],
            Self::HostAway            => [o,   x,   o,   o,   o,   o,   o,   o,   x,   x,   o,   o,   x,   o,   o,   x,   o,   o,   o,   o],
            Self::TableRecovery       => [o,   o,   o,   o,   o,   o,   o,   x,   o,   x,   x,   x,   o,   o,   o,   x,   o,   o,   o,   x],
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
            Self::ByHand => !cluster.planned.by_hand.running.is_empty(),
            Self::Stopped => !cluster.planned.by_hand.stopped.is_empty(),
            Self::HostAway => !cluster.planned.by_hand.away.is_empty(),
            Self::TableRecovery => cluster.running_recovery().is_some(),
            Self::Pause => cluster.planned.pause.is_some() || cluster.planned.paused_with_deployment,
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
            Self::ByHand => "an operation on one member is under way",
            Self::Stopped => "a member is stopped",
            Self::HostAway => "a member's host is in maintenance, or shuts down",
            Self::TableRecovery => "a table recovery is under way",
            Self::NoLeader => "the cluster has no confirmed leader now",
            Self::Pause => "the cluster is paused",
        }
    }

    /// What an operator can do about it. Every activity can be cancelled, or ends by itself within seconds.
    pub(super) fn way_out(self, cluster: &ClusterRecord) -> String {
        let name = &cluster.spec.name;
        let cancel = |how: String| format!("wait for it to end, or cancel it {how}");
        let switchover = cluster.switchover.as_ref();
        match self {
            Self::Switchover | Self::Seal if cluster.is_sealed_for_upgrade() => {
                cancel(format!("with `pgstead cluster upgrade {name} --cancel`"))
            }
            Self::Switchover | Self::Restart | Self::Seal | Self::MinorUpgrade
                if switchover.is_some_and(|switchover| switchover.draining) =>
            {
                LEADER_STOPS.to_string()
            }
            Self::Switchover if switchover.is_some_and(|switchover| switchover.for_restart) => {
                Self::Restart.way_out(cluster)
            }
            Self::Switchover | Self::ScheduledSwitchover => {
                cancel(format!("with `pgstead cluster switchover {name} --cancel`"))
            }
            Self::Restart | Self::PlannedRestart => cancel(format!("with `pgstead cluster restart {name} --cancel`")),
            Self::MinorUpgrade => cancel(format!("with `pgstead cluster upgrade {name} --cancel`")),
            Self::TableRecovery => cancel(format!("with `pgstead cluster recover {name} --cancel`")),
            Self::Move => match cluster.moving.and_then(|moving| cluster.members.get(&moving.member)) {
                Some(member) => cancel(format!("with `pgstead member move {} --cancel`", member.name)),
                None => "the old member has left, so the move ends by itself within a minute".to_string(),
            },
            Self::Following | Self::Seal => "promote it first".to_string(),
            Self::Creation | Self::FirstCopy | Self::Drill | Self::MinorRehearsal => {
                cancel("by deleting the cluster".to_string())
            }
            Self::Update | Self::UnprovenSettings | Self::Surplus | Self::UnsettledMembers => {
                cancel(format!("by asking for the earlier values with `pgstead cluster update {name}`"))
            }
            // The command names the cluster that is to be replaced. Its replacement knows only its id.
            Self::Rollback => {
                let of = cluster.takes_place.as_ref().map_or(cluster.id, |place| place.of);
                cancel(format!("with `pgstead cluster rollback {of} --cancel`"))
            }
            Self::Conversion => {
                let of = cluster.conversion.as_ref().map_or(cluster.id, |conversion| conversion.of);
                cancel(format!("with `pgstead cluster upgrade {of} --cancel`"))
            }
            Self::ByHand => match cluster.planned.by_hand.running.first_key_value() {
                Some((member, task)) => {
                    let member = cluster.member_name(*member);
                    let how = match task.action {
                        MemberAction::Restart => format!("with `pgstead member restart {member} --cancel`"),
                        MemberAction::Stop => format!("with `pgstead member stop {member} --cancel`"),
                        MemberAction::Start => format!("with `pgstead member start {member} --cancel`"),
                        MemberAction::Rebuild => format!("with `pgstead member rebuild {member} --cancel`"),
                        MemberAction::Checksums => format!("with `pgstead member checksums {member} --cancel`"),
                    };
                    format!("wait for it with `pgstead operation wait {}`, or cancel it {how}", task.operation)
                }
                None => "it has ended".to_string(),
            },
            Self::Stopped => {
                let member = cluster.planned.by_hand.stopped.first().map(|member| cluster.member_name(*member));
                format!("start it first with `pgstead member start {}`", member.unwrap_or_default())
            }
            Self::HostAway => {
                "wait for that host, or end its maintenance with `pgstead node maintain NODE --done`".to_string()
            }
            Self::Deletion => "undelete it first".to_string(),
            Self::Aside => "undo the rollback first".to_string(),
            Self::Followers => "remove them first".to_string(),
            Self::Guests => "promote or delete that cluster first".to_string(),
            Self::Pause => format!("end the pause with `pgstead cluster resume {name}`"),
            Self::Sleep => format!("wake it with `pgstead cluster wake {name}`"),
            Self::SyncSetChange | Self::CaRotation | Self::PasswordChange | Self::NoLeader => {
                format!("that ends by itself, and `pgstead cluster show {name}` says what it waits for")
            }
        }
    }
}

/// The point of no return of a switchover, and of a restart of the leader.
pub(super) const LEADER_STOPS: &str = "the leader has begun to stop, which cannot be taken back; the switchover ends by itself when a leader serves, usually within seconds";

impl Record {
    /// Like [`ClusterRecord::obstacle_to`]. A rollback or an upgrade also counts for the cluster that it is to replace.
    pub fn obstacle_to(&self, cluster: &ClusterRecord, request: Request) -> Option<Activity> {
        let is_replaced =
            || self.pending_rollback_of(cluster.id).is_some() || self.running_upgrade_of(cluster.id).is_some();
        cluster
            .obstacle_to(request)
            .or_else(|| (Activity::Rollback.blocks(request) && is_replaced()).then_some(Activity::Rollback))
    }
}

impl ClusterRecord {
    pub fn activities(&self) -> impl Iterator<Item = Activity> {
        Activity::ALL.iter().copied().filter(|activity| activity.runs_in(self))
    }

    /// The first of the cluster's activities that blocks the request.
    pub fn obstacle_to(&self, request: Request) -> Option<Activity> {
        Activity::ALL.iter().copied().find(|activity| activity.blocks(request) && activity.runs_in(self))
    }

    /// Refuses a blocked request. The refusal names the activity, and the command that cancels it if there is one.
    pub fn check_free(&self, request: Request) -> Result<(), Refusal> {
        match self.obstacle_to(request) {
            None => Ok(()),
            Some(Activity::Deletion) => self.check_active(),
            Some(activity) => Err(conflict(format!("{}; {}", activity.in_words(), activity.way_out(self)))),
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

    #[test]
    fn the_way_out_of_a_rollback_or_an_upgrade_is_a_whole_command() {
        use crate::ids::{ClusterId, OperationId};
        use crate::record::TakesPlace;
        use crate::record::tests::{APP, confirmed};

        let (mut cluster, of) = (confirmed().clusters[&APP].clone(), ClusterId::from_u128(77));
        cluster.takes_place = Some(TakesPlace { operation: OperationId::from_u128(8), of, kept_as: "kept".into() });
        let refusal = Activity::Rollback.way_out(&cluster);
        assert!(refusal.ends_with(&format!("`pgstead cluster rollback {of} --cancel`")), "{refusal}");
        assert!(Activity::Conversion.way_out(&cluster).contains("`pgstead cluster upgrade "));
    }
}
