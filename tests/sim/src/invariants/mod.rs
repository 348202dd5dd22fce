//! The invariants that the simulation checks after each event, one per file. `Checks` holds the state that they need.

mod a_complete_copy_exists;
mod acknowledged_once_confirmed;
pub(crate) mod agenda_misses_nothing;
mod cluster_heals;
mod commit_survives_zone_loss;
mod continuity_is_true;
mod enough_copies;
pub(crate) mod evidence_decides_nothing;
mod extras_count_for_nothing;
mod history_is_whole;
pub(crate) mod hooks_delay_no_failover;
mod host_rules_hold;
pub(crate) mod intact_copy_wins;
mod lease_before_replacement;
mod leaves_set_before_rebuild;
mod never_streams_older_epoch;
mod no_relay_chains;
mod no_row_lost;
mod one_leader_per_epoch;
mod one_side_writes;
pub(crate) mod outage_ignores_copy_time;
pub(crate) mod pause_starts_nothing;
mod regions_are_respected;
mod rpo_zero_is_true;
pub(crate) mod seal_is_final;
mod set_covers_senders;
mod sleep_keeps_every_row;
pub(crate) mod slow_members_take_no_turns;
pub(crate) mod worker_excerpt_is_true;

use crate::wal::Wal;
use crate::world::{CLUSTER, World};
use pgstead_types::record::Record;
use pgstead_types::spec::Durability;
use pgstead_types::{ClusterId, Epoch, MemberId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use cluster_heals::{final_state, unsettled};
pub use commit_survives_zone_loss::acknowledging_outside;
pub use continuity_is_true::Rows;
pub use no_row_lost::lost_rows;
pub use one_side_writes::acknowledging_alone;
pub use rpo_zero_is_true::{Window, acknowledging_unnoticed};

#[derive(Default)]
pub struct Checks {
    broken: Option<String>,
    leaders: BTreeMap<Epoch, MemberId>,
    last_epoch: Epoch,
    /// The machine whose promotion created each timeline.
    timelines: BTreeMap<u32, usize>,
    confirmed: Epoch,
    acknowledged_in: Epoch,
    /// Data was destroyed or given up, or the spec has changed, so the expected number of copies of a row is unknown.
    pub copies_vary: bool,
    /// The last confirmed epoch, and its leader's WAL at the confirmation.
    confirmed_wal: Option<(Epoch, Wal)>,
    /// The number of members, `k` and the durability in the cluster's first spec.
    asked: Option<(u8, u8, Durability)>,
    /// The rows whose loss the operator has accepted by forcing a failover.
    pub forgiven: BTreeSet<u64>,
    /// The machine with the only intact WAL of some commits. It stays down for longer than an election waits, and no other member's
    /// marks cover that WAL.
    pub absent_copy: Option<usize>,
    /// The epochs in which `ALTER SYSTEM` has emptied the leader's sync set, while the record does not know of it yet.
    pub windows: BTreeMap<Epoch, Window>,
    pub rows: Rows,
    home: regions_are_respected::Homecomings,
    /// The last record that was checked.
    record: Arc<Record>,
    /// The leader of a paused cluster, while no operator changes it.
    kept_leader: Option<MemberId>,
    events: u64,
    /// The value of [`World::changes`] at the last check.
    changes: u64,
    /// Each cluster's activities in the last record, one bit for each.
    pub activities: BTreeMap<ClusterId, u64>,
    /// The last epoch whose reason was counted in the statistics.
    pub noted_epoch: Epoch,
    pub first_leader: Option<MemberId>,
    /// A member other than the first leader has led a confirmed epoch.
    pub changed_leader: bool,
}

impl Checks {
    pub fn break_rule(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }
    pub fn note(&mut self, checked: Result<(), String>) {
        checked.unwrap_or_else(|what| self.break_rule(what));
    }
}

pub fn check(world: &mut World) -> Result<(), String> {
    world.checks.events += 1;
    if world.record.revision != world.checks.record.revision {
        let before = std::mem::replace(&mut world.checks.record, world.record.clone());
        if let Some(before) = before.clusters.get(&CLUSTER) {
            pause_starts_nothing::check(world, before)?;
            host_rules_hold::check(world, before)?;
            leaves_set_before_rebuild::check_released(world, before)?;
        }
        one_leader_per_epoch::check(world)?;
        no_row_lost::check(world)?;
        continuity_is_true::check(world)?;
        lease_before_replacement::check(world)?;
        leaves_set_before_rebuild::check(world)?;
        extras_count_for_nothing::check(world)?;
        history_is_whole::check(world)?;
        regions_are_respected::check(world)?;
        enough_copies::note(world);
        rpo_zero_is_true::check(world)?;
        seal_is_final::check(world)?;
        sleep_keeps_every_row::check(world)?;
        one_side_writes::check(world)?;
        world.spring_traps();
    }
    if std::mem::replace(&mut world.checks.changes, world.changes) != world.changes {
        never_streams_older_epoch::check(world)?;
        no_relay_chains::check(world)?;
        set_covers_senders::check(world)?;
    }
    if world.checks.events.is_multiple_of(200) {
        check_copies(world)?;
    }
    world.checks.broken.take().map_or(Ok(()), Err)
}

/// It reads every disk, so it runs only now and then, and whenever a rebuild has deleted a volume.
pub(crate) fn check_copies(world: &mut World) -> Result<(), String> {
    a_complete_copy_exists::check(world)?;
    enough_copies::check(world)
}
