//! Simulates major upgrades and their undo, with faults in every stage. Exactly one side ever takes writes, and it has every acknowledged
//! commit. `UPGRADE_SEEDS` sets the number of seeds.

mod logical;
mod member;
mod world;

use member::Entry;
use pgstead_types::links::{LinkChange, LinkState};
use pgstead_types::record::Command;
use pgstead_types::report::ClientAccess;
use pgstead_types::upgrades::{Upgrade, UpgradeAsked, UpgradeChange, UpgradeKind, UpgradeStage};
use pgstead_types::{NodeId, OperationId};
use std::collections::{BTreeMap, BTreeSet};
use world::World;

/// Five simulated minutes outlast all faults of a request, and the timeouts that follow them.
const TICKS_MAX: u64 = 6000;

#[derive(Clone, Copy, PartialEq)]
enum Method {
    Plain,
    Online,
    WayBack,
}

/// The stage of an upgrade or undo, and the state of its link. The state is empty without a link.
type Phase = (UpgradeStage, &'static str);

struct Run {
    seed: u64,
    world: World,
    /// The acknowledged rows, with the major version that acknowledged each first.
    acknowledged: BTreeMap<u32, u16>,
    next_row: u32,
    may_lose_new_rows: bool,
    /// The phases in which a fault happened, since the last request.
    struck: BTreeSet<Phase>,
}

impl Run {
    /// Lets a client write to every primary that admits it, and checks the invariants.
    fn write(&mut self) {
        let (record, seed) = (self.world.record(), self.seed);
        let mut sides = BTreeSet::new();
        for member in self.world.members.values_mut() {
            let flushed = member.acknowledged();
            let (Some(primary), Some(data)) = (member.seen.as_primary(), &mut member.data) else { continue };
            let cluster = &record.clusters[&member.seen.cluster];
            // Gateways route none of the application's clients to these copies.
            if cluster.awaits_cutover() || cluster.conversion.as_ref().is_some_and(|conversion| conversion.is_rehearsal)
            {
                continue;
            }
            let is_abandonable = cluster.takes_place.is_some() || cluster.lifecycle.is_deleting();
            assert!(!is_abandonable, "seed {seed}: a copy was promoted before it took the old cluster's place");
            let admits = primary.access == ClientAccess::Open && !data.catalog().is_fenced;
            let Some(flushed) = flushed.filter(|_| admits) else { continue };
            sides.insert(cluster.id);
            let (rows, major) = (data.rows(), data.identity.postgres_major);
            assert!(rows.is_sorted_by(|a, b| a < b), "seed {seed}: Postgres {major} has a row twice, or out of order");
            for (row, by) in &self.acknowledged {
                let is_given_up = self.may_lose_new_rows && *by > major;
                assert!(
                    is_given_up || rows.binary_search(row).is_ok(),
                    "seed {seed}: Postgres {major} serves without row {row}"
                );
            }
            for row in data.wal.iter().take(flushed.0 as usize).filter_map(|(_, entry)| entry.row()) {
                self.acknowledged.entry(row).or_insert(major);
            }
            if self.world.rng.chance(30) {
                self.next_row += 1;
                data.append(Entry::Row(self.next_row));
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
        panic!(
            "seed {}: {what} never happened\n{events:#?}\n{members:#?}\n{:?}\n{:?}",
            self.seed, record.upgrades, record.links
        );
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
    fn request(&mut self, kind: UpgradeKind, method: Method, from_major: u16, to_major: u16) -> bool {
        let of = self.world.record().cluster_named("app").expect("one cluster has the name").id;
        let operation = OperationId::from_u128(u128::from(self.world.tick) << 32);
        let max_pause_ms = 2000 + self.world.rng.below(8000);
        let asked = UpgradeAsked {
            kind,
            to_major,
            max_pause_ms,
            in_window: false,
            reindex: false,
            online: method == Method::Online,
            way_back: method == Method::WayBack,
        };
        let (at, change) = (self.world.observed.wall, UpgradeChange::Request { of, asked, image: None });
        self.world.apply(&Command::Upgrade { at, operation, change }).expect("a healthy cluster accepts it");
        // The faults begin in a drawn phase, so that short and late phases get their share.
        let calm_phases = self.world.rng.below(match (kind, method) {
            (UpgradeKind::Undo, Method::Plain) => 2,
            (UpgradeKind::Undo, _) => 5,
            (_, Method::Plain) => 9,
            (_, Method::WayBack) => 13,
            (_, Method::Online) => 19,
        });
        let (mut faults, mut phases) = (self.world.rng.below(5), BTreeSet::new());
        self.until("the end of the upgrade", |run| {
            let record = run.world.record();
            let upgrade = &record.upgrades[&operation];
            if let Some(paused_at) =
                upgrade.paused_at.filter(|_| upgrade.can_be_abandoned() && !upgrade.is_rehearsing())
            {
                let pause_ms = pgstead_types::upgrades::calc_elapsed_ms(paused_at, run.world.observed.wall);
                assert!(pause_ms <= max_pause_ms + 200, "seed {}: the pause has outlasted its limit", run.seed);
            }
            let link = record.links.values().next_back();
            let phase = (!upgrade.is_rehearsing()).then(|| (upgrade.stage, link.map_or("", |it| it.state.as_str())));
            let percent = if phases.insert(phase) && phase.is_some() { 50 } else { 5 };
            if faults > 0 && phases.len() as u64 > calm_phases && run.world.rng.chance(percent) {
                faults -= 1;
                run.strike(upgrade);
                run.struck.extend(phase);
            }
            !upgrade.is_running() && link.is_none_or(|link| link.state == LinkState::Following && !asked.online)
        });
        let has_succeeded = self.world.record().upgrades[&operation].failure.is_none();
        self.heals(if has_succeeded { to_major } else { from_major });
        has_succeeded
    }

    /// Removes the way back, as an operator does.
    fn remove_way_back(&mut self) {
        let record = self.world.record();
        let Some(link) = record.cluster_named("app").and_then(|app| record.way_back_of(app.id)) else { return };
        record.check_link_is_unused(link).expect("no undo runs");
        let (at, change) = (self.world.observed.wall, LinkChange::Remove { id: link.id });
        self.world.apply(&Command::Link { at, change }).expect("an unused link can be removed");
    }

    /// Waits until only `app` runs, and no link or job is left. The kept cluster must be clean too, because an undo can start it.
    fn settles(&mut self, major: u16) {
        self.until("the end of the links and of the other clusters", |run| {
            let record = run.world.record();
            let active = record.clusters.values().filter(|cluster| cluster.check_active().is_ok());
            record.links.is_empty() && run.world.tasks.is_empty() && active.count() == 1
        });
        self.heals(major);
        for cluster in self.world.record().clusters.values().filter(|cluster| !cluster.lifecycle.is_deleting()) {
            let data = cluster.members.keys().filter_map(|member| self.world.members[member].data.as_ref());
            let left = data.max_by_key(|data| data.end()).expect("a member has data").catalog();
            let is_clean = !left.is_fenced && !left.subscribes && left.slot.is_none();
            assert!(is_clean, "seed {}: {} is left with {left:?}", self.seed, cluster.spec.name);
        }
    }
}

/// Runs an upgrade and its undo for each seed. Faults must happen in all of the given phases.
fn simulate(method: Method, seeds: u64, of_upgrade: &[Phase], of_undo: &[Phase]) {
    let seeds = std::env::var("UPGRADE_SEEDS").map_or(seeds, |seeds| seeds.parse().expect("a number of seeds"));
    let (mut outcomes, mut missed) = (BTreeMap::new(), [of_upgrade.to_vec(), of_undo.to_vec()]);
    for seed in 0..seeds {
        let (world, struck) = (World::new(seed), BTreeSet::new());
        let mut run = Run { seed, world, acknowledged: BTreeMap::new(), next_row: 0, may_lose_new_rows: false, struck };
        run.heals(15);
        let is_upgraded = run.request(UpgradeKind::Upgrade, method, 15, 17);
        missed[0].retain(|phase| !run.struck.contains(phase));
        run.struck.clear();
        // A fault can cost an upgrade its way back. Only an undo without one may hide rows.
        run.may_lose_new_rows = run.world.record().links.is_empty();
        let back = if run.may_lose_new_rows { Method::Plain } else { Method::WayBack };
        let is_undone = is_upgraded && run.request(UpgradeKind::Undo, back, 17, 15);
        missed[1].retain(|phase| !run.struck.contains(phase));
        if is_upgraded && !is_undone {
            run.remove_way_back();
        }
        run.settles(if is_upgraded && !is_undone { 17 } else { 15 });
        *outcomes.entry((is_upgraded, back == Method::WayBack, is_undone)).or_insert(0) += 1;
    }
    println!("(upgraded, with a way back, undone): {outcomes:?}");
    let by_link = method == Method::WayBack;
    for outcome in [(false, false, false), (true, by_link, false), (true, by_link, true)] {
        assert!(outcomes.contains_key(&outcome), "upgrades and undos must both succeed and be abandoned");
    }
    assert!(missed.iter().all(Vec::is_empty), "no fault happened in {missed:?}");
}

#[test]
fn exactly_one_side_serves_and_has_every_acknowledged_commit() {
    use UpgradeStage::*;
    let of_upgrade = [Following, Preparing, Sealing, Sealed, Converted, Opening, Analyzing].map(|stage| (stage, ""));
    simulate(Method::Plain, 200, &of_upgrade, &[(Stopping, ""), (Opening, "")]);
}

#[test]
fn an_online_upgrade_loses_no_commit_and_leaves_no_fence() {
    use UpgradeStage::*;
    let of_upgrade = [
        (Sealing, "publishing"),
        (Sealing, "published"),
        (Sealed, "published"),
        (Converted, "published"),
        (CatchingUp, "published"),
        (CatchingUp, "subscribing"),
        (CatchingUp, "copying"),
        (CatchingUp, "following"),
        (CuttingOver, "preparing"),
        (CuttingOver, "fenced"),
        (CuttingOver, "opening"),
        (Opening, "promoted"),
        (Analyzing, "promoted"),
        (Analyzing, "removing"),
        (Ended, "removing"),
    ];
    simulate(Method::Online, 100, &of_upgrade, &[(Stopping, ""), (Opening, "")]);
}

#[test]
fn an_undo_by_the_way_back_loses_no_commit_and_leaves_no_fence() {
    use UpgradeStage::*;
    let of_upgrade = [
        (Opening, "publishing"),
        (Opening, "subscribing"),
        (Ended, "subscribing"),
        (Ended, "copying"),
        (Ended, "following"),
    ];
    let of_undo = [
        (Stopping, "preparing"),
        (Stopping, "fenced"),
        (Stopping, "opening"),
        (Opening, "promoted"),
        (Ended, "opening"),
        (Ended, "removing"),
    ];
    simulate(Method::WayBack, 100, &of_upgrade, &of_undo);
}
