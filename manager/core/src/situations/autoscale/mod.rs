//! Chooses the readers, CPU and memory of the clusters that have `[autoscale]`.
//!
//! `load` reads the reports, `demand` turns them into a wanted amount, `window` waits until that has lasted, and `watch` makes one
//! cluster's step of it. `room` then cuts the steps to fit. A new controller starts with empty windows, so it waits before any step.

mod demand;
mod load;
mod room;
mod volumes;
mod watch;
mod window;

use crate::observed::Observed;
use pgstead_types::autoscale::{Explanation, Posted, ScalingStep, Verdict};
use pgstead_types::record::notices::Notice;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, Tick, WallTime};
use room::Room;
use std::collections::BTreeMap;
use std::time::Duration;
use volumes::VolumeSizes;
use watch::Watch;

/// After a longer break between two rounds, the load in between is unknown.
const BREAK_MAX: Duration = Duration::from_secs(60);

/// The controller's memory for autoscaling.
#[derive(Default)]
pub struct Autoscaler {
    watches: BTreeMap<ClusterId, Watch>,
    /// The figures of users' programs, each with its arrival.
    posted: BTreeMap<ClusterId, (Posted, Tick)>,
    volumes: VolumeSizes,
    /// The controller's election, and the time of the round.
    last_round: Option<(Tick, Tick)>,
}

/// The result of one look at all autoscaled clusters.
#[derive(Debug, Default)]
pub struct ScalingRound {
    /// At most one step for each cluster, with the cluster's revision that it applies to. They are to be proposed in this order.
    pub steps: Vec<(ClusterId, u64, ScalingStep)>,
    pub findings: Vec<Finding>,
    pub notices: Vec<Notice>,
}

impl Autoscaler {
    /// Replaces the figures of a cluster's own program.
    pub fn post(&mut self, cluster: ClusterId, figures: Posted, now: Tick) {
        self.posted.insert(cluster, (figures, now));
    }

    /// The inputs and reasons of the last round, unless the cluster's `[autoscale]` has changed since.
    pub fn explain(&self, cluster: &ClusterRecord) -> Option<&Explanation> {
        self.watches.get(&cluster.id).filter(|watch| watch.is_for(cluster)).map(|watch| &watch.explanation)
    }

    pub fn decide(&mut self, record: &Record, observed: &Observed, now: Tick, wall: WallTime) -> ScalingRound {
        let last = self.last_round.replace((observed.elected, now));
        if last.is_some_and(|(elected, at)| elected != observed.elected || now.since(at) > BREAK_MAX) {
            self.watches.clear();
            self.volumes = VolumeSizes::default();
        }
        self.posted.retain(|_, (figures, at)| now.since(*at) < figures.valid_for);
        self.watches.retain(|id, watch| record.clusters.get(id).is_some_and(|cluster| watch.is_for(cluster)));

        let mut round = ScalingRound { notices: self.volumes.note(record, observed), ..ScalingRound::default() };
        let mut room = Room::new(record, observed, now);
        let mut clusters: Vec<_> = record.scaling_clusters().filter(|one| !one.spec.autoscale.is_off()).collect();
        // The first clusters take the room, so this order decides who grows when room is short.
        clusters.sort_by_cached_key(|cluster| room.dominant_share_ppm(cluster));
        for cluster in clusters {
            let aged =
                |(figures, at): &(Posted, Tick)| Posted { valid_for: figures.valid_for - now.since(*at), ..*figures };
            let load = load::observe(cluster, observed, self.posted.get(&cluster.id).map(aged), now, wall);
            let watch = self.watches.entry(cluster.id).or_insert_with(|| Watch::new(cluster));
            let step = watch.decide(cluster, load, &mut room, now, wall);
            round.steps.extend(step.map(|step| (cluster.id, cluster.revision, step)));
            round.findings.extend(findings(cluster, watch, now));
        }
        round
    }
}

fn findings(cluster: &ClusterRecord, watch: &Watch, now: Tick) -> impl Iterator<Item = Finding> {
    let reasons = |verdict: Verdict| {
        let affected = watch.explanation.resources.iter().filter(|one| one.verdict == verdict);
        let reasons: Vec<String> = affected.map(|one| format!("{}: {}", one.resource.key(), one.why)).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    };
    let no_room = reasons(Verdict::NoRoom).map(|why| {
        Finding::warning(FindingCode::AutoscaleNoRoom, format!("the cluster cannot grow with its load ({why})"))
    });
    let unmeasured = reasons(Verdict::Unmeasured).filter(|_| watch.is_long_unmeasured(now)).map(|why| {
        Finding::warning(
            FindingCode::AutoscaleUnmeasured,
            format!("the cluster keeps its size whatever its load ({why})"),
        )
    });
    no_room.into_iter().chain(unmeasured).map(|finding| finding.on_cluster(cluster.id))
}
