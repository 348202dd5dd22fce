//! The second half of a member's loop: the checks and upkeep that the agent's decision does not read. Nothing here is `async`, so the loop
//! cannot wait for it. A turn only takes the results of finished runs, and starts the runs that are due.

use super::checks::{collations::CollationWatch, settings::SettingsWatch, stalled_replay::ReplayWatch};
use super::checks::{huge_pages::HugePageWatch, limits::LimitWatch};
use super::periodic::Turn;
use super::upkeep::own_archive::ArchiveWatch;
use super::upkeep::{followers::FollowerWatch, replication_slots::SlotWatch, roles_and_databases::ObjectsWatch};
use super::upkeep::{lost_counters::CounterWatch, warm_cache::CacheWatch};
use crate::member_state::durable_notes::Notes;
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_types::report::limits::LimitsSeen;
use pgstead_types::{Bytes, Finding, Step, objects::ObjectsSeen, settings::SettingsSeen, slots::SlotsSeen};

#[derive(Default)]
pub struct Background {
    pub slots: SlotWatch,
    pub archive: ArchiveWatch,
    objects: ObjectsWatch,
    followers: FollowerWatch,
    settings: SettingsWatch,
    collations: CollationWatch,
    replay: ReplayWatch,
    limits: LimitWatch,
    huge_pages: HugePageWatch,
    cache: CacheWatch,
    counters: CounterWatch,
}

type RunNow = fn(&mut Background, RunEnded);

/// The work that a test can order, by the name of its file.
const ORDERS: &[(&str, RunNow)] = &[
    ("ages", |all, ended| all.limits.read_ages_now(ended)),
    ("collations", |all, ended| all.collations.run_now(ended)),
    ("followers", |all, ended| all.followers.run_now(ended)),
    ("huge_pages", |all, ended| all.huge_pages.run_now(ended)),
    ("lost_counters", |all, ended| all.counters.run_now(ended)),
    ("own_archive", |all, ended| all.archive.run_now(ended)),
    ("replication_slots", |all, ended| all.slots.run_now(ended)),
    ("roles_and_databases", |all, ended| all.objects.run_now(ended)),
    ("settings", |all, ended| all.settings.run_now(ended)),
    ("warm_cache", |all, ended| all.cache.run_now(ended)),
];

pub fn upkeep_names() -> impl Iterator<Item = &'static str> {
    ORDERS.iter().map(|(name, _)| *name)
}

/// The latest results.
pub struct Found {
    pub slots: Option<SlotsSeen>,
    pub objects: Option<ObjectsSeen>,
    pub settings: Option<SettingsSeen>,
    pub limits: Option<Box<LimitsSeen>>,
    pub findings: Vec<Finding>,
    /// The standby has stopped replaying in a way that only a restart of Postgres repairs.
    pub needs_restart: bool,
}

impl Background {
    pub fn new(notes: &Notes) -> Self {
        Self { slots: SlotWatch::found(notes), ..Self::default() }
    }

    pub fn look(&mut self, turn: &Turn, notes: &mut Notes, free: Option<Bytes>) -> Found {
        let Turn { cluster, seen, .. } = *turn;
        for (name, ended) in turn.context.ordered_upkeep.iter().flat_map(|orders| orders.take(seen.member)) {
            if let Some((_, run_now)) = ORDERS.iter().find(|(known, _)| *known == name) {
                run_now(self, ended);
            }
        }
        let (slots, needs_restart) = (self.slots.look(turn, free, notes), self.replay.needs_restart(turn));
        self.collations.look(turn);
        self.cache.look(turn);
        self.counters.look(turn);
        let mut findings = self.followers.look(turn);
        findings.extend(self.replay.finding(turn));
        findings.extend(self.archive.look(turn));
        let limits = self.limits.look(turn);
        findings.extend(self.limits.findings().map(|finding| finding.on_cluster(cluster.id)));
        if let Some(member) = cluster.members.get(&seen.member) {
            let pages = self.huge_pages.look(turn, &member.name);
            let own =
                self.collations.finding(&member.name).into_iter().chain(self.slots.findings(cluster, &member.name));
            findings.extend(
                own.chain(pages).map(|own| own.on_cluster(cluster.id).on_member(member.id).on_node(member.node)),
            );
        }
        // A creation ends with the report of the spec's roles. The first round of slots makes pgstead's own, so it goes first.
        let objects =
            self.objects.look(&Turn { may_start: turn.may_start && !self.slots.is_in_first_round(), ..*turn });
        Found { slots, objects, limits, settings: self.settings.look(turn, notes), findings, needs_restart }
    }

    /// Cancels the upkeep of slots and roles, which the step may change too. Forgets the answers of a Postgres that has ended.
    pub fn before_step(&mut self, step: Step) {
        self.slots.cancel_round();
        if step == Step::StartStandby {
            self.settings.forget();
            self.cache.forget_cache();
        }
    }
}
