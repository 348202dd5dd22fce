//! Simulates what members do only between regions: they copy from a nearer standby, and fetch the start of a new timeline as files.

use crate::daemon::Part;
use crate::machine::{Mode, Work};
use crate::world::{CLUSTER, World, member_id, node_id};
use pgstead_agent::copy_source::{Distance, may_serve, rank_sources};
use pgstead_types::report::Upstream;
use pgstead_types::{Epoch, Incarnation, MemberId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a standby waits for its leader's promotion before it simply streams.
const PROMOTION_WAIT: Duration = Duration::from_secs(2);

impl World {
    fn distance(&self, from: usize, to: usize) -> Option<Distance> {
        let round_trip = self.far_ms.get(&(from, to)).map(|ms| Duration::from_millis(2 * ms));
        Some(Distance { member: member_id(to), place: self.record.nodes.get(&node_id(to))?.place(), round_trip })
    }

    /// Whether the daemon of `n` gets an answer from the daemon of `other`.
    fn daemon_answers(&self, n: usize, other: usize) -> bool {
        let machine = &self.machines[other];
        self.reaches(n, other) && self.reaches(other, n) && machine.daemon.is_some() && !machine.frozen
    }

    pub(crate) fn copiers(&self, n: usize, epoch: Epoch) -> BTreeSet<Incarnation> {
        let served = self.machines[n].daemon.iter().flat_map(|daemon| &daemon.served_copies);
        served.filter(|(of, _)| *of == epoch).map(|(_, copier)| *copier).collect()
    }

    /// The machine of the nearest standby that agrees to serve a copy. Its agreement holds for the whole epoch.
    pub(crate) fn ask_near_source(
        &mut self,
        n: usize,
        copier: Incarnation,
        leader: MemberId,
        epoch: Epoch,
    ) -> Option<usize> {
        let machine_of = |member| (0..self.members).find(|m| member_id(*m) == member);
        let (leader, tried) = (machine_of(leader)?, &self.machines[n].daemon.as_ref()?.tried_sources);
        let others = (0..self.members).filter(|m| ![n, leader].contains(m) && !tried.contains(m));
        let standbys: Vec<Distance> = others.filter_map(|m| self.distance(n, m)).collect();
        let ranked = rank_sources(&self.distance(n, n)?.place, &self.distance(n, leader)?, &standbys);
        let agrees = |m: &usize| {
            let record = self.record_of(*m);
            let cluster = record.clusters.get(&CLUSTER).filter(|cluster| cluster.epoch == epoch);
            self.daemon_answers(n, *m)
                && cluster.is_some_and(|cluster| may_serve(cluster, &self.member_report(*m, cluster), copier).is_ok())
        };
        let source = ranked.into_iter().filter_map(machine_of).find(agrees)?;
        self.machines[n].daemon.as_mut()?.tried_sources.insert(source);
        self.machines[source].daemon.as_mut()?.served_copies.insert((epoch, copier));
        self.touch(source);
        Some(source)
    }

    /// Whether a standby admits the copier, and has not restarted during the copy.
    pub(crate) fn serves_copy(
        &self,
        n: usize,
        source: usize,
        work: &mut Work,
        copier: Incarnation,
        epoch: Epoch,
    ) -> bool {
        let machine = &self.machines[source];
        let (Some(run), Some(data)) = (&machine.run, machine.data()) else { return false };
        let is_same_run = *work.source.get_or_insert(run.id) == run.id;
        let is_reachable = self.reaches(n, source) && self.reaches(source, n) && !machine.frozen;
        let admits = run.relaying == Some(epoch) && run.admitted.contains(&copier);
        is_same_run && is_reachable && admits && run.postmaster && !run.stopping && !data.corrupted
    }

    /// Gives a far standby the leader's flushed WAL before it streams. Returns `Some` while the standby waits for the promotion.
    pub(crate) fn fetch_timeline_start(&mut self, n: usize, work: &Work, of: Upstream) -> Option<Part> {
        let leader = self.member_at(of).filter(|leader| of.relay.is_none() && self.daemon_answers(n, *leader))?;
        let is_far = self.distance(n, n)?.place.region != self.distance(n, leader)?.place.region;
        let (run, own) = (self.machines[n].run.as_ref()?, self.machines[n].data()?);
        let is_idle = run.recovered && run.receiver.is_none() && run.wanted.upstream.is_none();
        let is_current = self.record_of(n).clusters.get(&CLUSTER)?.epoch == of.epoch;
        let reaches_postgres = !self.cut_postgres.contains(&(n, leader)) && !self.cut_postgres.contains(&(leader, n));
        if !is_far || !is_idle || !is_current || !reaches_postgres {
            return None;
        }
        let (theirs, source) = (self.machines[leader].run.as_ref()?, self.machines[leader].data()?);
        let (Mode::Primary { timeline, fork, .. }, true) = (theirs.mode, theirs.serving == Some(of.epoch)) else {
            return (self.now.since(work.began) < PROMOTION_WAIT).then_some(Part::Again(Duration::from_millis(10)));
        };
        let (from, parent) = (own.wal.position(own.flushed), source.wal.timelines().into_iter().rev().nth(1)?);
        if !theirs.admitted.contains(&own.incarnation)
            || from.timeline.0 != parent
            || from.lsn > fork
            || own.flushed < source.removed
        {
            return None;
        }
        if !source.wal.begins_with(&own.wal, own.flushed) {
            self.checks.break_rule(format!("app-{} fetches WAL that does not continue its own", n + 1));
            return None;
        }
        let wal = source.wal.first(source.flushed);
        let has_room = !self.machines[n].full;
        let (run, data) = self.machines[n].live().filter(|_| has_room)?;
        (run.recovery_target, run.flushing) = (timeline, None);
        (data.flushed, data.newest_history) = (wal.len(), timeline);
        data.history_files.insert(timeline);
        data.wal = wal;
        run.replayed = data.wal.replays(run.replayed, data.flushed, run.max_connections);
        self.count("starts of timelines fetched");
        None
    }
}
