//! Runs a logical import's real transitions and decisions against two modelled databases. Three controllers work at once, each from a
//! late record, and any statement or proposal can be delayed or lost.

use crate::link_jobs::{Catalog, Claim, Statement, Worker};
use pgstead_sim::rng::Rng;
use pgstead_types::links::{Link, LinkChange, LinkEnd, LinkState, Purpose, Side};
use pgstead_types::record::{Command, MOVING, Record};
use pgstead_types::{ClusterId, LinkId, Lsn, WallTime};
use serde_json::{from_value, json};
use std::collections::BTreeSet;
use std::task::Poll;

const ID: LinkId = LinkId::from_u128(1);
const SEEDS: u64 = 200;

/// A safeguard that is left out, to show that the invariants need it.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Without {
    Nothing,
    Claims,
    Marker,
    Fence,
}

#[derive(Default)]
struct Database {
    /// It has the first so many acknowledged rows.
    rows: u64,
    catalog: Catalog,
}

struct World {
    rng: Rng,
    without: Without,
    record: Record,
    databases: [Database; 2],
    controllers: [Worker; 3],
    proposed: Vec<LinkChange>,
    acknowledged: u64,
    /// The number of rows before the last marker.
    marker: u64,
}

impl World {
    fn new(seed: u64, without: Without) -> Self {
        let (id, mut record) = (ClusterId::from_u128(1), Record { form: MOVING, ..Record::default() });
        let cluster = json!({ "id": id, "spec": { "name": "app" }, "revision": 1, "created_at": 0, "lifecycle": { "state": "active" },
            "ports": { "postgres": 1, "read_write": 2, "read_only": 3 }, "postgres_major": 17, "members": {}, "epoch": 1,
            "secrets": { "ca_cert_pem": "", "ca_key_pem": "", "server_cert_pem": "", "server_key_pem": "", "server_hosts": [], "owner_password": "" },
            "leadership": pgstead_types::record::Leadership::Confirmed { leader: Default::default() },
            "configs": [], "history": [], "last_timeline": 1 });
        record.clusters.insert(id, from_value(cluster).expect("a cluster"));
        let link = Link::new(
            ID,
            "app".into(),
            Purpose::Import,
            LinkEnd::Server(Default::default()),
            id,
            Default::default(),
            WallTime(0),
        );
        record.apply(&Command::Link { at: WallTime(0), change: LinkChange::Create(link) }).expect("the first link");
        let databases =
            [false, true].map(|is_fenced| Database { rows: 0, catalog: Catalog { is_fenced, ..Catalog::default() } });
        Self {
            rng: Rng::new(seed),
            without,
            record,
            databases,
            controllers: Default::default(),
            proposed: Vec::new(),
            acknowledged: 0,
            marker: 0,
        }
    }

    fn execute(&mut self, by: Claim, side: Side, statement: Statement) -> Option<Catalog> {
        let Database { rows, catalog } = &mut self.databases[side as usize];
        match (statement, self.without) {
            (Statement::Fence, Without::Fence) | (Statement::AwaitMarker, Without::Marker) => return Some(*catalog),
            (Statement::AwaitMarker, _) if !catalog.subscribes || *rows < self.marker => return None,
            (_, Without::Claims) => catalog.claim = by,
            _ => {}
        }
        *catalog = catalog.after(statement, by, Lsn(*rows))?;
        if statement == Statement::SendMarker {
            self.marker = *rows;
        }
        Some(*catalog)
    }

    fn step_controller(&mut self, number: usize, fails: bool) {
        let mut worker = std::mem::take(&mut self.controllers[number]);
        let change = match worker.works_on() {
            None => worker.decide(&self.record, &self.record.links[&ID]),
            // A statement can take effect although its answer is lost.
            Some(_) => worker.step(|link, side, statement| {
                Poll::Ready(self.execute((link.revision, number), side, statement).filter(|_| !fails))
            }),
        };
        self.proposed.extend(change);
        self.controllers[number] = worker;
    }

    fn tick(&mut self, now: u64, has_faults: bool) -> Result<(), String> {
        for number in 0..self.controllers.len() {
            let controller = &mut self.controllers[number];
            if has_faults && self.rng.chance(5) {
                controller.frozen_until = controller.frozen_until.max(now + self.rng.below(40));
            }
            if has_faults && self.rng.chance(1) {
                *controller = Worker::default();
            }
            // A deposed controller still finishes its job.
            let leads = if has_faults { now / 37 % 3 } else { 0 } == number as u64;
            if controller.frozen_until <= now && (leads || controller.works_on().is_some()) {
                let fails = has_faults && self.rng.chance(3);
                self.step_controller(number, fails);
            }
        }
        if has_faults && self.rng.chance(20) {
            let way_back = self.rng.chance(97);
            self.proposed.extend([LinkChange::Promote { id: ID, way_back }, LinkChange::HandBack { id: ID }]);
        }
        for change in std::mem::take(&mut self.proposed) {
            match if has_faults { self.rng.below(12) } else { 2 } {
                0 => {}
                1 => self.proposed.push(change),
                _ => drop(self.record.apply(&Command::Link { at: WallTime(0), change })),
            }
        }
        self.write_and_check()
    }

    fn write_and_check(&mut self) -> Result<(), String> {
        if self.databases.iter().all(|database| !database.catalog.is_fenced) {
            return Err("both sides take writes".into());
        }
        for side in 0..2 {
            if self.databases[side].catalog.subscribes && self.rng.chance(70) {
                self.databases[side].rows = self.databases[side].rows.max(self.databases[1 - side].rows);
            }
            if !self.databases[side].catalog.is_fenced {
                self.databases[side].rows += 1;
                self.acknowledged += 1;
            }
        }
        match self.databases[self.record.links[&ID].writer as usize].rows == self.acknowledged {
            true => Ok(()),
            false => Err("the writer lacks an acknowledged row".into()),
        }
    }
}

/// Returns each state that the link had, with whether the cluster was the writer.
fn run(seed: u64, without: Without) -> Result<BTreeSet<(&'static str, bool)>, String> {
    let (mut world, mut states) = (World::new(seed, without), BTreeSet::new());
    for now in 0..1600 {
        world.tick(now, now < 1500).map_err(|why| format!("seed {seed}, tick {now}: {why}"))?;
        let link = &world.record.links[&ID];
        states.insert((link.state.as_str(), link.writer == Side::To));
    }
    let link = &world.record.links[&ID];
    let [writer, reader] = [link.writer, link.writer.other()].map(|side| world.databases[side as usize].catalog);
    let is_healed = LinkState::is_steady(link.state) && !writer.is_fenced && reader.subscribes == link.streams;
    if is_healed { Ok(states) } else { Err(format!("seed {seed} does not heal: {link:?}")) }
}

#[test]
fn one_side_takes_writes_and_has_every_row_and_opens_after_the_faults() {
    let states: BTreeSet<_> = (0..SEEDS).flat_map(|seed| run(seed, Without::Nothing).unwrap()).collect();
    assert_eq!(states.len(), 11, "every state of both directions occurs: {states:?}");
}

#[test]
fn each_safeguard_is_needed() {
    for without in [Without::Claims, Without::Marker, Without::Fence] {
        assert!((0..SEEDS).any(|seed| run(seed, without).is_err()), "{without:?}");
    }
}
