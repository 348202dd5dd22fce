//! Maintains and reports a member's replication slots while the cluster is steady, and sets the amount of WAL that a slot may retain.

use crate::member::checks::connection_slots::ConnectionSlotWatch;
use crate::member::checks::inherited_prepared::InheritedPrepared;
use crate::member::context::NodeContext;
use crate::member::instance_config::{self, SetupError};
use crate::member::is_steady;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::durable_notes::Notes;
use crate::member_state::ordered_upkeep::RunEnded;
use crate::pki::sha256_hex;
use pgstead_agent::wal_budget::{Space, calc_wal_budget};
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::Consumer;
use pgstead_types::majors;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::{MemberReport, PostgresSeen, Upstream};
use pgstead_types::slots::{SlotsSeen, WalBudget};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::tuning::WAL_SIZE;
use pgstead_types::{Bytes, Finding, Incarnation, Lsn, MemberId, Tick, size};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often the slots are checked. Retained WAL grows gradually, and findings about slots are read by people, so seconds are enough.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How often a standby advances the slots that it keeps for other members. It acts at once if the set of slots is wrong.
const ADVANCE_EVERY: Duration = Duration::from_secs(60);
/// How often the slots are checked during a rolling restart, or while a synchronized slot is still temporary. The interval is short,
/// because the leader's restart waits until the standbys report copies of its slots.
const CHECK_SOON: Duration = Duration::from_secs(1);
/// The Postgres setting that enforces the WAL budget of slots.
const SETTING: &str = "max_slot_wal_keep_size";
/// The WAL budget of slots until the volume's free space has been measured.
const BUDGET_INITIAL: Bytes = Bytes(4 << 30);
/// The WAL budget of slots is lowered only after free space has been low for this long. Otherwise a large sort or a temporary copy could
/// invalidate a slot permanently.
const LOWER_AFTER: Duration = Duration::from_secs(600);
/// Postgres' own `max_wal_size`. A lack of space does not lower a tuned value below it.
const WAL_SIZE_USUAL: Bytes = Bytes(1 << 30);
/// With less free space than this, the WAL budget of slots is lowered at once.
const FREE_SPACE_LOW: Bytes = Bytes(1 << 30);

/// The state of a member's slot maintenance between two checks.
#[derive(Default)]
pub struct SlotWatch {
    round: Periodic<Round>,
    last: Round,
    /// Advances this standby's copies of logical slots. It may take long and writes a file, so no step cancels it.
    copying: Periodic<()>,
    /// The WAL budget of slots, calculated from the volume's free space.
    budget_measured: Bytes,
    /// Since when the free space has called for a lower WAL budget.
    lower_since: Option<Tick>,
    /// The value of `max_slot_wal_keep_size` in Postgres' configuration. It is updated to the calculated WAL budget only while no election,
    /// switchover or change of the sync set is in progress.
    budget_applied: Bytes,
}

/// What one round of maintenance hands to the next. It also counts the client connections, and lists inherited prepared transactions.
#[derive(Clone, Default)]
struct Round {
    seen: Option<SlotsSeen>,
    /// The standby's upstream when `seen` was read.
    upstream: Option<Upstream>,
    /// Logical slots whose consumer was seen ahead of this leader's WAL. They are remembered, because new WAL soon hides the gap.
    ahead: BTreeSet<String>,
    /// When this standby last advanced the slots that it keeps for other members.
    moved: Option<Tick>,
    connections: ConnectionSlotWatch,
    prepared: InheritedPrepared,
}

impl SlotWatch {
    /// Creates the slot watch with the slots' WAL budget that was saved in the member's notes, so that a restart of the daemon does not
    /// change the budget.
    pub fn found(notes: &Notes) -> Self {
        Self::of(notes.get().slot_share.unwrap_or(BUDGET_INITIAL))
    }

    fn of(budget_measured: Bytes) -> Self {
        Self { budget_measured, budget_applied: budget_measured, ..Self::default() }
    }

    /// The spec's settings plus the WAL budget of slots. A new budget waits during a change of leader, because its reload would delay the
    /// member's promise.
    pub fn settings(&mut self, cluster: &ClusterRecord, member: pgstead_types::MemberId) -> BTreeMap<String, String> {
        if is_calm(cluster) {
            self.budget_applied = self.budget_measured;
        }
        self.settings_of(&cluster.spec_of(member))
    }

    fn settings_of(&self, spec: &ClusterSpec) -> BTreeMap<String, String> {
        let mut settings = spec.effective_settings();
        let budget = match spec.slot_wal_budget {
            WalBudget::Fixed(bytes) => bytes,
            WalBudget::Auto => self.budget_applied,
        };
        if spec.setting(SETTING).is_none() {
            settings.insert(SETTING.to_string(), WalBudget::Fixed(budget).to_string());
        }
        if spec.is_tuned() && spec.setting(WAL_SIZE).is_none() {
            // The spec may not know the volume's size, and never knows its free space.
            let most = Bytes(self.budget_applied.0 / 2).max(WAL_SIZE_USUAL);
            for tuned in settings.get_mut(WAL_SIZE).into_iter().filter(|tuned| size::parse(tuned) > Some(most)) {
                *tuned = format!("{}MB", most.0 >> 20);
            }
        }
        settings
    }

    /// Starts a round if one is due and the cluster is calm. Returns the slots that the last round has read.
    pub fn look(&mut self, turn: &Turn, free: Option<Bytes>, notes: &mut Notes) -> Option<SlotsSeen> {
        let Turn { cluster, seen, .. } = *turn;
        if let Some(round) = self.round.take() {
            self.last = round;
        }
        self.copying.take();
        if seen.as_primary().is_none() && seen.as_standby().is_none() {
            self.cancel_round();
            self.last.seen = None;
        }
        // pgstead's copies are ready only under one leader. A report from before would let a switchover drop them.
        if !majors::SLOT_SYNC.is_in(cluster.postgres_major) {
            if seen.as_primary().is_some() {
                self.last.seen.take_if(|seen| seen.slots.iter().any(|slot| slot.synced));
            } else if seen.as_standby().is_some_and(|standby| standby.upstream != self.last.upstream) {
                let slots = self.last.seen.iter_mut().flat_map(|seen| &mut seen.slots);
                slots.for_each(|slot| slot.temporary |= slot.synced);
            }
        }
        let incomplete = self.last.seen.iter().flat_map(|seen| &seen.slots).any(|slot| slot.synced && slot.temporary);
        let is_awaited = incomplete || cluster.restart.is_some();
        let every = if is_awaited { CHECK_SOON } else { CHECK_EVERY };
        if !turn.may_start || !may_maintain(cluster, seen) || !self.round.is_due(every) {
            return self.last.seen.clone();
        }
        if let Some(space) = free.and_then(|free| measured(seen, free)) {
            let before = self.budget_measured;
            self.note_free_space(space, Tick::now());
            if let Err(error) = notes.change(|noted| noted.slot_share = Some(self.budget_measured)) {
                tracing::debug!(%error, member = %seen.member, "cannot save the WAL limit for slots");
            }
            if self.budget_measured != before {
                tracing::info!(cluster = %cluster.spec.name, member = %seen.member, free = %space.free, %before, now = %self.budget_measured,
                    "the space on the volume has changed, and so has the WAL limit for slots");
            }
        }
        let (context, instance, cluster) = (turn.context.clone(), turn.instance.clone(), Arc::new(cluster.clone()));
        if !majors::SLOT_SYNC.is_in(cluster.postgres_major)
            && seen.as_standby().is_some()
            && self.copying.is_due(Duration::ZERO)
        {
            let (context, instance, cluster, member) =
                (context.clone(), instance.clone(), cluster.clone(), seen.member);
            self.copying.start(None, async move {
                if let Err(error) = advance_copies(&context, &instance, &cluster, member).await {
                    tracing::warn!(cluster = %cluster.spec.name, %member, %error, "cannot maintain its copies of logical slots");
                }
            });
        }
        let (last, seen) = (self.last.clone(), seen.clone());
        let wake = (is_awaited || last.seen.is_none()).then_some(turn.wake);
        self.round.start(wake, async move { last.next(&context, &instance, &cluster, &seen).await });
        self.last.seen.clone()
    }

    /// A round only sends idempotent statements, so it can end anywhere. The next one is then due at once.
    pub fn cancel_round(&mut self) {
        if self.round.running_for().is_some() {
            self.round = Periodic::default();
        }
    }

    pub fn is_in_first_round(&self) -> bool {
        self.last.seen.is_none() && self.round.running_for().is_some()
    }

    pub fn findings(&self, cluster: &ClusterRecord, member: &str) -> impl Iterator<Item = Finding> {
        self.last.connections.finding(&cluster.spec.name, member).into_iter().chain(self.last.prepared.finding())
    }

    /// Updates the WAL budget from the free space. An increase applies at once, and a decrease after `LOWER_AFTER`.
    fn note_free_space(&mut self, space: Space, now: Tick) {
        let next = calc_wal_budget(space, self.budget_measured);
        if next < self.budget_measured && space.free >= FREE_SPACE_LOW {
            let since = *self.lower_since.get_or_insert(now);
            if now.since(since) < LOWER_AFTER {
                return;
            }
        }
        self.lower_since = None;
        self.budget_measured = next;
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.round.run_now(ended);
    }
}

impl Round {
    async fn next(
        mut self,
        context: &NodeContext,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        seen: &MemberReport,
    ) -> Self {
        self.connections.look(instance, cluster, seen).await;
        self.prepared.look(instance, cluster, seen).await;
        self.keep(context, instance, cluster, seen).await;
        if let Err(error) = maintain_logical(context, instance, cluster, seen).await {
            tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, %error, "cannot maintain its logical slots");
        }
        match instance.slots().await {
            Ok(mut slots) => {
                slots.revision = cluster.revision;
                self.note_ahead(&mut slots);
                self.log_lost(cluster, &slots);
                (self.seen, self.upstream) = (Some(slots), seen.as_standby().and_then(|standby| standby.upstream));
            }
            Err(error) => tracing::debug!(%error, "cannot check the slots now"),
        }
        self
    }

    /// On a standby, keeps a physical slot for every other member, so that a failover does not have to create any.
    async fn keep(
        &mut self,
        context: &NodeContext,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        seen: &MemberReport,
    ) {
        let Some(standby) = seen.as_standby().filter(|standby| standby.upstream.is_some()) else { return };
        let others = cluster.members.values().filter(|other| other.id != seen.member);
        let others: BTreeSet<Incarnation> = others.map(MemberRecord::current).collect();
        let (mut relayed, now) = (cluster.relayed_by(seen.member), Tick::now());
        // A copy that resumes does not stream. Its slot is idle, and must keep the WAL of the copy all the same.
        relayed.extend(context.instances.served_copies().copiers(seen.member, cluster.epoch, now));
        if standby.slots == others && self.moved.is_some_and(|at| now.since(at) < ADVANCE_EVERY) {
            return;
        }
        match instance.keep_slots(&others, &relayed).await {
            Ok(()) => self.moved = Some(now),
            Err(error) => {
                tracing::warn!(cluster = %cluster.spec.name, member = %seen.member, %error, "cannot keep slots for the other members");
            }
        }
    }

    /// Once a logical slot's consumer has been seen ahead of the leader's WAL, keeps reporting that for as long as the slot exists, even
    /// after new WAL has passed the consumer's position.
    fn note_ahead(&mut self, slots: &mut SlotsSeen) {
        self.ahead.retain(|name| slots.slots.iter().any(|slot| slot.name == *name && !slot.synced));
        for slot in &mut slots.slots {
            if slot.ahead {
                self.ahead.insert(slot.name.clone());
            }
            slot.ahead = self.ahead.contains(&slot.name);
        }
    }

    /// Logs each invalidated slot once, in the log of the member's own node.
    fn log_lost(&self, cluster: &ClusterRecord, slots: &SlotsSeen) {
        let known =
            |name: &str| self.seen.iter().flat_map(|seen| &seen.slots).any(|slot| slot.lost && slot.name == name);
        for slot in slots.slots.iter().filter(|slot| slot.lost && !known(&slot.name)) {
            tracing::warn!(cluster = %cluster.spec.name, slot = %slot.name, "a replication slot is lost");
        }
    }
}

/// Maintains the placeholder slots, the consumers' role on a primary, and from Postgres 17 on the room for copies on a standby.
async fn maintain_logical(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    seen: &MemberReport,
) -> Result<(), SetupError> {
    if !instance.is_logical().await {
        return Ok(());
    }
    instance.ensure_placeholder_slots().await?;
    match seen.as_primary() {
        Some(_) => Ok(instance.ensure_consumer_role(consumer(cluster).as_ref()).await?),
        None if !majors::SLOT_SYNC.is_in(cluster.postgres_major) => Ok(()),
        None => make_room_for_copies(context, instance, cluster, seen.member).await,
    }
}

/// Advances a standby's copies of logical slots, before Postgres 17.
async fn advance_copies(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    member: MemberId,
) -> Result<(), SetupError> {
    let (Some(leader), Some(own)) = (cluster.leadership.leader(), cluster.members.get(&member)) else { return Ok(()) };
    if leader == member || !instance.is_logical().await {
        return Ok(());
    }
    let of = Upstream { relay: cluster.relay_of(member), ..Upstream::of(leader, cluster.epoch) };
    Ok(instance.sync_slot_copies(&instance_config::upstream(context, cluster, own, of)?).await?)
}

fn consumer(cluster: &ClusterRecord) -> Option<Consumer> {
    let password = cluster.secrets.consumer_password.clone().filter(|_| cluster.spec.logical_replication)?;
    let mark = sha256_hex(password.expose().as_bytes()).split_off(48);
    Some(Consumer { password, mark })
}

/// Drops a former leader's own logical slots, so that Postgres can synchronize the current leader's slots under the same names.
async fn make_room_for_copies(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    member: MemberId,
) -> Result<(), SetupError> {
    let (Some(leader), Some(own)) = (cluster.leadership.leader(), cluster.members.get(&member)) else { return Ok(()) };
    // Skip a cascaded standby: it synchronizes no logical slots from the leader, and the leader would not admit its connection.
    if leader == member || cluster.relay_of(member).is_some() || instance.slots_left_over().await?.is_empty() {
        return Ok(());
    }
    let of = Upstream::of(leader, cluster.epoch);
    let source = instance_config::upstream(context, cluster, own, of)?;
    Ok(instance.drop_slots_left_over(&source).await?)
}

pub fn may_maintain(cluster: &ClusterRecord, seen: &MemberReport) -> bool {
    is_calm(cluster) && is_steady(seen) && seen.as_primary().is_none_or(|primary| primary.sync_set.is_some())
}

/// Whether no election, switchover or change of the sync set is in progress, which a reload could delay.
fn is_calm(cluster: &ClusterRecord) -> bool {
    cluster.is_confirmed()
        && cluster.switchover.is_none()
        && cluster.config().is_none_or(|config| config.target.is_none())
}

fn measured(seen: &MemberReport, free: Bytes) -> Option<Space> {
    let end: Lsn = match &seen.postgres {
        PostgresSeen::Primary(primary) => primary.flushed,
        PostgresSeen::Standby(standby) => standby.position?.lsn,
        _ => return None,
    };
    Some(Space { free, wal: end.bytes_since(seen.oldest_log?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_budget_overrides_the_measured_one_and_a_setting_overrides_both() {
        let watch = SlotWatch::of(Bytes(3 << 29));
        let mut spec = ClusterSpec::named("app");
        assert_eq!(watch.settings_of(&spec)[SETTING], "1536MB");
        spec.slot_wal_budget = WalBudget::Fixed(Bytes(8 << 30));
        assert_eq!(watch.settings_of(&spec)[SETTING], "8GB");
        spec.slot_wal_budget = WalBudget::Auto;
        spec.settings.insert("MAX_slot_wal_keep_size".into(), "-1".into());
        assert!(!watch.settings_of(&spec).contains_key(SETTING));
    }

    #[test]
    fn little_space_lowers_a_tuned_wal_size_but_not_the_specs_own() {
        let mut spec = ClusterSpec { tuning: Some(pgstead_types::spec::Tuning::Ssd), ..ClusterSpec::named("app") };
        for (budget_mib, size) in [(64 << 10, "4096MB"), (4 << 10, "2048MB"), (256, "1024MB")] {
            assert_eq!(SlotWatch::of(Bytes(budget_mib << 20)).settings_of(&spec)[WAL_SIZE], size);
        }
        spec.settings.insert(WAL_SIZE.into(), "16GB".into());
        assert_eq!(SlotWatch::of(Bytes(256 << 20)).settings_of(&spec)[WAL_SIZE], "16GB");
    }

    #[test]
    fn a_restarted_daemon_keeps_the_measured_budget() {
        let dir = tempfile::tempdir().unwrap();
        let notes = || Notes::open(dir.path(), pgstead_types::MemberId::from_u128(7)).unwrap();
        assert_eq!(SlotWatch::found(&notes()).budget_applied, BUDGET_INITIAL);
        notes().change(|noted| noted.slot_share = Some(Bytes(24 << 30))).unwrap();
        assert_eq!(SlotWatch::found(&notes()).budget_applied, Bytes(24 << 30));
    }

    #[test]
    fn what_fills_the_volume_for_a_while_costs_no_slot() {
        let gib = |count: u64| Bytes(count << 30);
        let room = |free: u64| Space { free: gib(free), wal: Bytes(0) };
        let begin = Tick::from_millis(1);
        let mut watch = SlotWatch::of(gib(8));
        watch.note_free_space(room(40), begin);
        assert_eq!(watch.budget_measured, gib(8));
        watch.note_free_space(room(20), begin);
        watch.note_free_space(room(20), begin + LOWER_AFTER / 2);
        assert_eq!(watch.budget_measured, gib(8), "a sort");
        // Free space recovers briefly, which restarts the delay before the slots' WAL budget is lowered.
        watch.note_free_space(room(40), begin + LOWER_AFTER / 2);
        watch.note_free_space(room(20), begin + LOWER_AFTER);
        assert_eq!(watch.budget_measured, gib(8));
        watch.note_free_space(room(20), begin + LOWER_AFTER * 2);
        assert_eq!(watch.budget_measured, gib(4));
        // A nearly full volume lowers the slots' WAL budget without the usual delay, and more free space raises it at once.
        watch.note_free_space(Space { free: Bytes(FREE_SPACE_LOW.0 - 1), wal: Bytes(0) }, begin + LOWER_AFTER * 2);
        assert_eq!(watch.budget_measured, Bytes(512 << 20));
        watch.note_free_space(room(100), begin + LOWER_AFTER * 2);
        assert_eq!(watch.budget_measured, gib(24));
    }
}
