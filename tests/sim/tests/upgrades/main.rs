//! Simulates major upgrades and their undo, with faults in every stage. Exactly one side ever takes writes, and it has every acknowledged
//! commit. `UPGRADE_SEEDS` sets the number of seeds.

mod member;
mod world;

use pgstead_types::record::Command;
use pgstead_types::report::ClientAccess;
use pgstead_types::upgrades::{Upgrade, UpgradeAsked, UpgradeChange, UpgradeKind, UpgradeStage};
use pgstead_types::{NodeId, OperationId};
use std::collections::{BTreeMap, BTreeSet};
use world::World;

/// Ten simulated minutes outlast every timeout of the controller.
const TICKS_MAX: u64 = 12_000;

struct Run {
    seed: u64,
    world: World,
    /// The acknowledged rows, with the major version that acknowledged each first.
    acknowledged: BTreeMap<u32, u16>,
    next_row: u32,
    may_lose_new_rows: bool,
    /// The stages in which a fault happened.
    struck: BTreeSet<UpgradeStage>,
}

impl Run {
    /// Lets a client write to every primary that admits it, and checks the invariants.
    fn write(&mut self) {
        let (record, seed) = (self.world.record(), self.seed);
        let mut sides = BTreeSet::new();
        for member in self.world.members.values_mut() {
            let (Some(primary), Some(data)) = (member.seen.as_primary(), &mut member.data) else { continue };
            let cluster = &record.clusters[&member.seen.cluster];
            if cluster.conversion.as_ref().is_some_and(|conversion| conversion.is_rehearsal) {
                continue;
            }
            let is_abandonable = cluster.takes_place.is_some() || cluster.lifecycle.is_deleting();
            assert!(!is_abandonable, "seed {seed}: a copy was promoted before it took the old cluster's place");
            let Some(set) = primary.sync_set.as_ref().filter(|_| primary.access == ClientAccess::Open) else {
                continue;
            };
            let counted =
                primary.senders.iter().filter(|it| it.incarnation.is_some_and(|of| set.members.contains(&of)));
            // One standby acknowledges a commit.
            let Some(flushed) = counted.filter_map(|sender| sender.flushed).max() else { continue };
            sides.insert(cluster.id);
            let (rows, major) = (data.rows(), data.identity.postgres_major);
            for (row, by) in &self.acknowledged {
                let is_given_up = self.may_lose_new_rows && *by > major;
                assert!(is_given_up || rows.contains(row), "seed {seed}: Postgres {major} serves without row {row}");
            }
            for row in data.wal.iter().take(flushed.0 as usize).filter_map(|(_, row)| *row) {
                self.acknowledged.entry(row).or_insert(major);
            }
            if self.world.rng.chance(30) {
                self.next_row += 1;
                data.wal.push((primary.timeline, Some(self.next_row)));
            }
        }
        assert!(sides.len() <= 1, "seed {seed}: both clusters take writes");
    }

    fn strike(&mut self, upgrade: &Upgrade) {
        let world = &mut self.world;
        let (node, kind) = (NodeId::from_u128(world.rng.below(3).into()), world.rng.below(6));
        let host = world.hosts.get_mut(&node).expect("a host");
        let here = world.members.values_mut().filter(|member| member.node == node);
        match kind {
            // The host or its daemon dies, and returns with an older record.
            0..=2 => {
                here.filter(|_| kind < 2).for_each(member::Member::crash);
                world.observed.closed(node, host.session, world.observed.now);
                host.away_until = world.tick + world.rng.below(200);
                (host.session, host.applied) =
                    (host.session + 1, host.applied.saturating_sub(world.rng.below(5) as usize));
            }
            3 => host.away_until = world.tick + world.rng.below(300),
            4 => world.replace_controller(),
            _ => {
                let change = UpgradeChange::Abandon { why: "it was cancelled".to_string(), obstacles: Vec::new() };
                let cancelled =
                    world.apply(&Command::Upgrade { at: world.observed.wall, operation: upgrade.operation, change });
                assert_eq!(cancelled.is_ok(), upgrade.can_be_abandoned(), "seed {}: {cancelled:?}", self.seed);
            }
        }
        self.struck.extend((!upgrade.is_rehearsing()).then_some(upgrade.stage));
    }

    fn until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..TICKS_MAX {
            self.world.advance();
            self.write();
            if is_done(self) {
                return;
            }
        }
        let record = self.world.record();
        let events = Vec::from_iter(record.events.iter().map(|event| &event.message));
        let members = Vec::from_iter(self.world.members.values().map(|member| format!("{:?}", member.seen)));
        panic!("seed {}: {what} never happened\n{events:#?}\n{members:#?}\n{:?}", self.seed, record.upgrades);
    }

    /// Waits until `app` acknowledges new rows on `major`, with both standbys in its sync set.
    fn heals(&mut self, major: u16) {
        let last_row = self.next_row;
        self.until("healing", |run| {
            let record = run.world.record();
            let app = record.cluster_named("app").expect("one cluster has the name");
            let is_whole = app.creating.is_none() && app.config().is_some_and(|it| it.sync_set.members.len() == 2);
            let writes = run.acknowledged.last_key_value().is_some_and(|(row, by)| *row > last_row && *by == major);
            is_whole && writes && app.postgres_major == major
        });
    }

    /// Returns whether the request succeeded.
    fn request(&mut self, kind: UpgradeKind, from_major: u16, to_major: u16) -> bool {
        let of = self.world.record().cluster_named("app").expect("one cluster has the name").id;
        let operation = OperationId::from_u128(u128::from(self.world.tick) << 32);
        let max_pause_ms = 2000 + self.world.rng.below(8000);
        let asked = UpgradeAsked {
            kind,
            to_major,
            max_pause_ms,
            in_window: false,
            reindex: false,
            online: false,
            way_back: false,
        };
        let (at, change) = (self.world.observed.wall, UpgradeChange::Request { of, asked });
        self.world.apply(&Command::Upgrade { at, operation, change }).expect("a healthy cluster accepts it");
        let mut faults = self.world.rng.below(4);
        self.until("the end of the upgrade", |run| {
            let upgrade = run.world.record().upgrades[&operation].clone();
            if let Some(paused_at) =
                upgrade.paused_at.filter(|_| upgrade.can_be_abandoned() && !upgrade.is_rehearsing())
            {
                let pause_ms = pgstead_types::upgrades::calc_elapsed_ms(paused_at, run.world.observed.wall);
                assert!(pause_ms <= max_pause_ms + 200, "seed {}: the pause has outlasted its limit", run.seed);
            }
            let percent = if upgrade.is_rehearsing() || upgrade.stage < UpgradeStage::Sealing { 1 } else { 6 };
            if faults > 0 && upgrade.is_running() && run.world.rng.chance(percent) {
                faults -= 1;
                run.strike(&upgrade);
            }
            !upgrade.is_running()
        });
        let has_succeeded = self.world.record().upgrades[&operation].failure.is_none();
        self.heals(if has_succeeded { to_major } else { from_major });
        has_succeeded
    }
}

#[test]
fn exactly_one_side_serves_and_has_every_acknowledged_commit() {
    let seeds = std::env::var("UPGRADE_SEEDS").map_or(200, |seeds| seeds.parse().expect("a number of seeds"));
    let (mut outcomes, mut struck) = (BTreeMap::new(), BTreeSet::new());
    for seed in 0..seeds {
        let world = World::new(seed);
        let mut run = Run { seed, world, acknowledged: BTreeMap::new(), next_row: 0, may_lose_new_rows: false, struck };
        run.heals(15);
        let is_upgraded = run.request(UpgradeKind::Upgrade, 15, 17);
        run.may_lose_new_rows = true;
        let is_undone = is_upgraded && run.request(UpgradeKind::Undo, 17, 15);
        *outcomes.entry((is_upgraded, is_undone)).or_insert(0) += 1;
        struck = run.struck;
    }
    println!("(upgraded, undone): {outcomes:?}");
    assert_eq!(outcomes.len(), 3, "upgrades and undos must both succeed and be abandoned");
    use UpgradeStage::*;
    assert!(
        struck.is_superset(&[Following, Preparing, Sealing, Sealed, Converted, Stopping, Opening, Analyzing].into()),
        "{struck:?}"
    );
}
