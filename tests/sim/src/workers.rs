//! Runs in which every agent decides on an excerpt of the record, as a worker does. The excerpt comes late, skips revisions, and comes from
//! changing keepers, which may be cut off or behind. The same machines also run Raft, so every fault hits a keeper too.

use crate::invariants::worker_excerpt_is_true;
use crate::rng::Rng;
use crate::run::{RunResult, course, moving_course, play};
use crate::world::{Event, World, node_id};
use pgstead_types::record::Record;
use pgstead_types::record::excerpt::{Feed, Subscriber, Subscription, UnusableUpdate, Update};
use pgstead_types::spec::{ClusterSpec, Durability};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct Worker {
    /// It is on disk, so it survives every crash.
    pub excerpt: Arc<Record>,
    keeper: usize,
    stream: Option<Subscriber>,
    /// The feed of each keeper that this worker has asked.
    feeds: BTreeMap<usize, Feed>,
}

pub fn run_workers_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0xE8CE);
    let mut spec = ClusterSpec::named("app");
    if rng.chance(40) {
        spec.durability = Durability::Asynchronous;
    }
    let (members, moves) = (usize::from(spec.members), rng.chance(40));
    let mut world = World::of(seed, spec, if moves { 5 } else { members });
    for node in 0..world.machines.len() {
        world.workers.push(Worker::default());
        world.at(world.now, Event::Excerpt { node });
    }
    play(seed, members, world, if moves { moving_course } else { course })
}

impl Worker {
    fn next_update(&mut self, node: usize, record: &Arc<Record>, is_broadcast: bool) -> Option<Update> {
        let feed = self.feeds.entry(self.keeper).or_insert_with(|| Feed::new(record.clone()));
        if feed.record().revision > record.revision {
            // The keeper has restarted.
            (*feed, self.stream) = (Feed::new(record.clone()), None);
        }
        let is_touched = feed.advance(record).contains(&node_id(node));
        let mark = feed.mark(Default::default());
        let Some(stream) = &mut self.stream else {
            let asked = Subscription::after(&self.excerpt, None);
            let resumed = asked.held.as_ref().and_then(|_| feed.common_since(asked.revision));
            let (stream, own) = feed.subscribe(node_id(node), &asked);
            self.stream = Some(stream);
            return Some(Update { common: vec![resumed.unwrap_or_else(|| feed.whole_common())], own: Some(own), mark });
        };
        let own = if is_touched { feed.own_news(stream) } else { None };
        let common = Vec::from_iter(feed.pending().cloned());
        if is_broadcast {
            feed.note_broadcast();
        }
        (is_broadcast || own.is_some()).then_some(Update { common, own, mark })
    }
}

impl World {
    pub(crate) fn on_excerpt(&mut self, node: usize) {
        let pause = if self.later.chance(2) { self.later.ms(500, 3000) } else { self.later.ms(5, 150) };
        self.after(pause, Event::Excerpt { node });
        let keeper = self.workers[node].keeper;
        let runs = |n: usize| self.session(n).is_some() && !self.machines[n].frozen;
        let is_connected = runs(node) && runs(keeper) && self.reaches(keeper, node);
        if !is_connected || self.later.chance(5) {
            self.workers[node].keeper = self.later.below(self.machines.len() as u64) as usize;
            self.workers[node].stream = None;
            return;
        }
        let (record, is_broadcast) = (self.raft.record(keeper), self.later.chance(50));
        let worker = &mut self.workers[node];
        let Some(update) = worker.next_update(node, &record, is_broadcast) else { return };
        match worker.excerpt.updated(&update) {
            Ok(next) => {
                if let Err(broken) = worker_excerpt_is_true::check(node, &worker.excerpt, &next, &record) {
                    self.checks.break_rule(broken);
                }
                let steps = next.revision.saturating_sub(worker.excerpt.revision);
                worker.excerpt = Arc::new(next);
                if steps > 1 {
                    self.count("excerpts that skipped a revision");
                }
                if steps > 0 {
                    self.touch(node);
                }
            }
            Err(UnusableUpdate::Older { .. }) => {
                worker.stream = None;
                self.count("older excerpts refused");
            }
            Err(_) => {
                // A feed without a history sends the whole excerpt.
                worker.feeds.clear();
                worker.stream = None;
            }
        }
    }
}
