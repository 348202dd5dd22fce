//! Replication slots as the API shows them: their owners, their retained WAL and its limit, and the standbys on which a logical slot would
//! survive a failover.

use super::World;
use super::world::member_name;
use crate::schema::ToSchema;
use pgstead_types::record::ClusterRecord;
use pgstead_types::slots::{SlotKind, SlotSeen, WalBudget};
use serde::{Deserialize, Serialize};

/// The leader's replication slots, as of a few seconds ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotsView {
    /// How much WAL a slot may retain; `null` means no limit. Slots that exceed it are invalidated, the furthest behind
    /// first.
    pub budget_bytes: Option<u64>,
    /// Whether the budget is derived from the space on the leader's volume.
    pub automatic: bool,
    /// How many slots there are.
    pub total: u32,
    /// At most 64 slots, starting with those that retain the most WAL.
    pub slots: Vec<SlotView>,
}

/// One replication slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotView {
    pub name: String,
    /// The member that uses the slot; `null` for slots that users created.
    pub member: Option<String>,
    /// `physical` or `logical`.
    #[schema(value_type = String, example = "logical")]
    pub kind: SlotKind,
    /// Logical slots only.
    pub database: Option<String>,
    /// The output plugin of a logical slot.
    pub plugin: Option<String>,
    /// Whether a client is streaming from the slot.
    pub active: bool,
    /// WAL retained for the slot; `null` if none.
    pub retained_bytes: Option<u64>,
    /// Age, in transactions, of the oldest transaction whose rows vacuum must keep for the slot; `null` if none.
    pub rows_age: Option<u32>,
    /// It can never be used again.
    pub lost: bool,
    /// Whether the slot is meant to survive failovers. Before Postgres 17 this applies to every logical slot if logical
    /// replication is enabled.
    pub failover: bool,
    /// Standbys that have a complete copy of the slot. The slot survives if one of them becomes the leader.
    pub ready_on: Vec<String>,
}

impl SlotsView {
    /// `None` while no leader is observed, or its slots were not looked at yet.
    pub(super) fn of(world: &World<'_>, cluster: &ClusterRecord) -> Option<Self> {
        world.leading(cluster)?;
        let seen = world.fresh(cluster.leadership.leader()?)?.report.slots.as_ref()?;
        Some(Self {
            budget_bytes: seen.budget.map(|budget| budget.0),
            automatic: cluster.spec.slot_wal_budget == WalBudget::Auto
                && cluster.spec.setting("max_slot_wal_keep_size").is_none(),
            total: seen.total,
            slots: seen.slots.iter().map(|slot| SlotView::new(world, cluster, slot)).collect(),
        })
    }
}

impl SlotView {
    fn new(world: &World<'_>, cluster: &ClusterRecord, slot: &SlotSeen) -> Self {
        let has_copy = |member: &pgstead_types::MemberId| {
            let seen = world.fresh(*member).filter(|seen| seen.report.as_standby().is_some());
            let mut copies = seen.and_then(|seen| seen.report.slots.as_ref()).into_iter().flat_map(|seen| &seen.slots);
            copies.any(|copy| copy.name == slot.name && copy.is_ready_copy())
        };
        let ready = cluster.members.keys().filter(|_| slot.failover).filter(|member| has_copy(member));
        let mut ready_on: Vec<String> = ready.map(|member| member_name(cluster, *member)).collect();
        ready_on.sort();
        Self {
            name: slot.name.clone(),
            member: slot.member_incarnation().map(|incarnation| member_name(cluster, incarnation.member)),
            kind: slot.kind,
            database: slot.database.clone(),
            plugin: slot.plugin.clone(),
            active: slot.active,
            retained_bytes: slot.retained.map(|kept| kept.0),
            rows_age: slot.rows_age,
            lost: slot.lost,
            failover: slot.failover,
            ready_on,
        }
    }
}
