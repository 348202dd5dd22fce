//! Follows one cluster's load, and decides on its next change of size.

use super::demand::{Forecast, Moment};
use super::room::Room;
use super::window::{Lasting, Window};
use pgstead_types::autoscale::{Autoscale, Bounds, Explanation, Load, Mode, Reasoning, Resource, ScalingStep, Verdict};
use pgstead_types::record::{ClusterRecord, Duty};
use pgstead_types::{Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// Measurements are missing for a shorter time after every start of a member or a controller.
const UNMEASURED_PATIENCE: Duration = Duration::from_secs(300);

pub(super) struct Watch {
    table: Autoscale,
    histories: BTreeMap<Resource, (Forecast, Window)>,
    /// The wanted and the serving readers, and since when both have been as they are.
    readers: Option<((u8, usize), Tick)>,
    /// When this controller saw the wanted readers rise, until they all serve.
    building_since: Option<Tick>,
    unmeasured_since: Option<Tick>,
    pub explanation: Explanation,
}

/// The reason why a resource keeps its amount.
type Hold = (Verdict, String);

impl Watch {
    pub fn new(cluster: &ClusterRecord) -> Self {
        Self {
            table: cluster.spec.autoscale,
            histories: BTreeMap::new(),
            readers: None,
            building_since: None,
            unmeasured_since: None,
            explanation: Explanation::default(),
        }
    }

    pub fn is_for(&self, cluster: &ClusterRecord) -> bool {
        self.table == cluster.spec.autoscale
    }

    pub fn is_long_unmeasured(&self, now: Tick) -> bool {
        self.unmeasured_since.is_some_and(|since| now.since(since) >= UNMEASURED_PATIENCE)
    }

    pub fn decide(
        &mut self,
        cluster: &ClusterRecord,
        load: Load,
        room: &mut Room<'_>,
        now: Tick,
        wall: WallTime,
    ) -> Option<ScalingStep> {
        let moment = Moment { cluster, load: &load, size: cluster.scaled.advised.unwrap_or(cluster.size()), now, wall };
        let leader_is_due = cluster.scaled.leader_waits_at.is_some() && load.standbys_are_current;
        let mut step = self.follow_readers(cluster, now).or(leader_is_due.then_some(ScalingStep::GrowLeader));
        let mut resources = Vec::new();
        for resource in Resource::ALL {
            let Some(bounds) = self.table.bounds_of(resource) else { continue };
            let mut reasoning = Reasoning {
                resource,
                wanted: None,
                figures: String::new(),
                verdict: Verdict::Steady,
                why: String::new(),
            };
            let is_busy = step.is_some() || cluster.scaled.leader_waits_at.is_some();
            let chosen = self.choose(&moment, bounds, &mut reasoning).and_then(|(to, memory_short_at)| match is_busy {
                true => Err((Verdict::Waiting, "another change of size comes first".to_string())),
                false => Ok((fit(&moment, resource, to, room)?, memory_short_at)),
            });
            (reasoning.verdict, reasoning.why) = match chosen {
                Ok((to, memory_short_at)) => {
                    step =
                        Some(ScalingStep::Resize { resource, to, figures: reasoning.figures.clone(), memory_short_at });
                    let verdict = if to > moment.size.of(resource) { Verdict::Grow } else { Verdict::Shrink };
                    (verdict, format!("the next amount is {}", resource.show(to)))
                }
                Err(hold) => hold,
            };
            resources.push(reasoning);
        }
        let is_unmeasured = resources.iter().any(|one| one.verdict == Verdict::Unmeasured);
        self.unmeasured_since = is_unmeasured.then(|| self.unmeasured_since.unwrap_or(now));
        self.explanation = Explanation { load, resources, dominant_share_ppm: room.dominant_share_ppm(cluster) };
        step
    }

    /// Notes the changes of the readers. Returns the step that records how long new ones took.
    fn follow_readers(&mut self, cluster: &ClusterRecord, now: Tick) -> Option<ScalingStep> {
        let (wanted, serving) = (cluster.extras.readers, cluster.members_with(Duty::Reader).count());
        let before = self.readers.map(|(counts, _)| counts);
        if before != Some((wanted, serving)) {
            self.readers = Some(((wanted, serving), now));
        }
        if let Some((earlier, _)) = before.filter(|(earlier, _)| *earlier != wanted) {
            self.building_since = (wanted > earlier).then_some(now);
        }
        let began = self.building_since.take_if(|_| serving >= usize::from(wanted))?;
        Some(ScalingStep::NoteReadersBuilt { took_s: now.since(began).as_secs().try_into().unwrap_or(u32::MAX) })
    }

    /// Returns the resource's next amount, and the time if a shortage of memory is the cause.
    fn choose(
        &mut self,
        moment: &Moment<'_>,
        bounds: Bounds<u64>,
        reasoning: &mut Reasoning,
    ) -> Result<(u64, Option<WallTime>), Hold> {
        let (resource, held) = (reasoning.resource, moment.size.of(reasoning.resource));
        // Each early return drops the history, so no time without measurements ever counts as a time of low load.
        let (mut forecast, mut window) = self.histories.remove(&resource).unwrap_or_default();
        if let Some(activity) = moment.cluster.obstacle_to(pgstead_types::record::Request::Resize) {
            return Err((Verdict::Paused, activity.in_words().to_string()));
        }
        if held < bounds.min {
            reasoning.wanted = Some(bounds.min);
            reasoning.figures = format!("the lower bound is {}", resource.show(bounds.min));
            return Ok((bounds.min, None));
        }
        let demand = moment.calc_demand(resource, &mut forecast).map_err(|missing| (Verdict::Unmeasured, missing))?;
        let wanted = bounds.clamp(demand.amount);
        let Lasting { at_least, at_most } = window.note(wanted, moment.now, &self.table);
        self.histories.insert(resource, (forecast, window));
        (reasoning.wanted, reasoning.figures) = (Some(wanted), demand.figures);

        if let Some(more) = at_least.filter(|least| *least > held) {
            return Ok((more, demand.is_short_of_memory.then_some(moment.wall)));
        }
        if let Some(less) = at_most.filter(|most| *most < held) {
            return Ok((self.shrink(moment, resource, less, bounds)?, None));
        }
        let waiting = |what: &str, time: Duration| {
            (Verdict::Waiting, format!("the load must ask for {what} for {} s without a break", time.as_secs()))
        };
        Err(match wanted.cmp(&held) {
            std::cmp::Ordering::Greater => waiting("more", self.table.grow_after()),
            std::cmp::Ordering::Less => waiting("less", self.table.shrink_after()),
            std::cmp::Ordering::Equal if demand.amount > bounds.max => (
                Verdict::Steady,
                format!("the load asks for {}, which is above the bounds", resource.show(demand.amount)),
            ),
            std::cmp::Ordering::Equal => (Verdict::Steady, format!("{} fits the load", resource.show(held))),
        })
    }

    fn shrink(&self, moment: &Moment<'_>, resource: Resource, less: u64, bounds: Bounds<u64>) -> Result<u64, Hold> {
        let held = moment.size.of(resource);
        match resource {
            // A falling load would otherwise write an entry for every tenth of a core.
            Resource::Cpu if less > bounds.min && less * 4 > held * 3 => {
                Err((Verdict::Steady, "CPU shrinks only by a quarter or more".to_string()))
            }
            Resource::Cpu | Resource::Memory => Ok(less),
            Resource::Readers => {
                // The remaining standbys must first show how they carry the sessions of the last reader that left.
                let has_settled = self.readers.is_some_and(|((wanted, serving), since)| {
                    serving <= usize::from(wanted) && moment.now.since(since) >= self.table.grow_after()
                });
                if has_settled {
                    Ok(held - 1)
                } else {
                    Err((Verdict::Waiting, "readers leave one at a time".to_string()))
                }
            }
        }
    }
}

/// Cuts growth to the room that is left. Advice reserves nothing, so it tells the whole need.
fn fit(moment: &Moment<'_>, resource: Resource, to: u64, room: &mut Room<'_>) -> Result<u64, Hold> {
    let held = moment.size.of(resource);
    if to < held || moment.cluster.spec.autoscale.mode() == Mode::Advise {
        return Ok(to);
    }
    room.try_take(moment.cluster, resource, to - held).map(|more| held + more).map_err(|why| (Verdict::NoRoom, why))
}
