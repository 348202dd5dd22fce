//! Runs the links of upgrades on the modelled members. A statement is a WAL record, so a failover can lose it until a standby has it.

use super::member::{Entry, Member};
use super::world::World;
use crate::link_jobs::{Answer, Catalog, Statement, Worker};
use pgstead_types::links::{Link, Side};
use pgstead_types::record::{Command, Record};
use pgstead_types::{Epoch, LinkId, Lsn, MemberId, Timeline};
use std::task::Poll;

/// A login or a statement fails after 20 s.
const WAIT_TICKS_MAX: u64 = 400;

/// The epoch of each side, and whether it is confirmed.
type Route = [Option<(Epoch, bool)>; 2];

fn route(record: &Record, link: &Link) -> Route {
    Side::BOTH.map(|side| {
        let cluster = record.clusters.get(&link.cluster_on(side)?).filter(|it| it.check_active().is_ok())?;
        Some((cluster.epoch, cluster.is_confirmed()))
    })
}

pub struct Task {
    link: LinkId,
    route: Route,
    worker: Worker,
    sessions: Sessions,
    /// It still finishes its job, as a controller with an old record does.
    is_deposed: bool,
}

impl Task {
    pub fn depose(&mut self, frozen_until: u64) {
        (self.is_deposed, self.worker.frozen_until) = (true, frozen_until);
    }

    fn is_outdated(&self, record: &Record) -> bool {
        record.links.get(&self.link).is_none_or(|link| {
            route(record, link) != self.route || self.worker.works_on().is_some_and(|it| it.revision != link.revision)
        })
    }
}

#[derive(Default)]
struct Sessions {
    number: usize,
    /// A session ends with its primary.
    primaries: [Option<(MemberId, Timeline)>; 2],
    /// The end of the commit that waits for a standby.
    commit: Option<Lsn>,
    marker: Lsn,
    waited_ticks: u64,
}

impl Sessions {
    fn execute(&mut self, world: &mut World, link: &Link, side: Side, statement: Statement) -> Answer {
        let answer = self.poll(world, link, side, statement);
        self.waited_ticks += 1;
        if answer == Some(Poll::Pending) && self.waited_ticks < WAIT_TICKS_MAX {
            return Poll::Pending;
        }
        (self.commit, self.waited_ticks) = (None, 0);
        Poll::Ready(if let Some(Poll::Ready(catalog)) = answer { Some(catalog) } else { None })
    }

    /// `None` is an error.
    fn poll(&mut self, world: &mut World, link: &Link, side: Side, statement: Statement) -> Option<Poll<Catalog>> {
        if statement == Statement::Claim && self.commit.is_none() {
            let Some(primary) = world.primary_on(link, side) else { return Some(Poll::Pending) };
            self.primaries[side as usize] = Some((primary.seen.member, primary.seen.as_primary()?.timeline));
        }
        let (id, timeline) = self.primaries[side as usize]?;
        let member = world.members.get_mut(&id)?;
        member.seen.as_primary().filter(|primary| primary.timeline == timeline)?;
        let (acknowledged, data) = (member.acknowledged(), member.data.as_mut()?);
        if self.commit.is_some() {
            return Some(if acknowledged >= self.commit { Poll::Ready(data.catalog()) } else { Poll::Pending });
        }
        let catalog = data.catalog().after(statement, (link.revision, self.number), data.end().lsn)?;
        match statement {
            Statement::AwaitMarker if catalog.origin <= self.marker => return Some(Poll::Pending),
            Statement::SendMarker => self.marker = data.end().lsn,
            // A job first reads the catalog, and commits nothing if it has nothing to change.
            _ if catalog == data.catalog() && statement != Statement::Claim => return Some(Poll::Ready(catalog)),
            _ => {}
        }
        data.append(Entry::Catalog(catalog));
        self.commit = Some(data.end().lsn);
        Some(Poll::Pending)
    }
}

impl World {
    pub fn run_links(&mut self) {
        let (record, mut tasks) = (self.record(), std::mem::take(&mut self.tasks));
        for task in tasks.iter_mut().filter(|task| !task.is_deposed && task.is_outdated(&record)) {
            task.depose(self.tick + self.rng.below(40));
        }
        tasks.retain(|task| !task.is_deposed || task.worker.works_on().is_some());
        for link in record.links.values() {
            if tasks.iter().all(|task| task.is_deposed || task.link != link.id) {
                let sessions = Sessions { number: self.tick as usize, ..Sessions::default() };
                let (route, worker) = (route(&record, link), Worker::default());
                tasks.push(Task { link: link.id, route, worker, sessions, is_deposed: false });
            }
            if self.rng.chance(20) {
                self.replicate(link);
            }
        }
        for Task { link, worker, sessions, .. } in &mut tasks {
            let change = match worker.works_on() {
                _ if worker.frozen_until > self.tick => None,
                Some(_) => worker.step(|link, side, statement| sessions.execute(self, link, side, statement)),
                None => worker.decide(&record, &record.links[link]),
            };
            self.proposed.extend(change.map(|change| Command::Link { at: self.observed.wall, change }));
        }
        self.tasks = tasks;
    }

    /// The first primary among the cluster's hosts, as libpq finds it. It may have been replaced.
    fn primary_on(&self, link: &Link, side: Side) -> Option<&Member> {
        let cluster = link.cluster_on(side)?;
        self.members.values().find(|member| member.seen.cluster == cluster && member.seen.as_primary().is_some())
    }

    /// Applies the commits that a standby of the publisher has.
    fn replicate(&mut self, link: &Link) -> Option<()> {
        let (publisher, subscriber) = (self.primary_on(link, Side::From)?, self.primary_on(link, Side::To)?);
        let catalog = Some(subscriber.data.as_ref()?.catalog()).filter(|catalog| catalog.subscribes)?;
        let (sent, end, subscriber) = (publisher.data.as_ref()?, publisher.acknowledged()?, subscriber.seen.member);
        let start = sent.catalog().slot?.max(catalog.origin);
        let rows = Vec::from_iter(sent.wal.get(start.0 as usize..end.0 as usize)?.iter().filter_map(|it| it.1.row()));
        let data = self.members.get_mut(&subscriber)?.data.as_mut()?;
        rows.into_iter().for_each(|row| data.append(Entry::Row(row)));
        data.append(Entry::Catalog(Catalog { origin: end, ..catalog }));
        Some(())
    }
}
