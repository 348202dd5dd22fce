//! Calculates the amount of each resource that a cluster's load asks for at one moment.

use super::load::reader_lead;
use pgstead_types::autoscale::{Autoscale, Gauge, Load, MemberLoad, MemoryLoad, Resource, Role, Size, Target, Trend};
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Bytes, Tick, WallTime};
use std::time::Duration;

/// A load may be this far above its target before the cluster grows. Without it, a load at the target would flap.
const TOLERANCE_PERCENT: u64 = 10;
/// CPU is chosen in steps of a tenth of a core.
const CPU_STEP: u64 = 100;
const MEMORY_STEP: u64 = 64 << 20;
/// A member is short of memory from this pressure on, if it also reads evicted pages again. A single scan evicts, but does not refault.
const PRESSURE_PERMILLE: u64 = 20;
/// About 1 MB per second.
const REFAULTS_PER_SECOND: u64 = 256;
/// From this pressure on, a member is short of memory even without refaults: its backends have left no page cache to evict.
const STALL_PERMILLE: u64 = 100;
/// No figure tells how much page cache a member could spare, so each shrink is a trial. A failed one is not repeated within a daily cycle.
const MEMORY_KEPT: Duration = Duration::from_secs(25 * 3600);

pub(super) struct Demand {
    /// The wanted amount, before the bounds apply.
    pub amount: u64,
    pub figures: String,
    pub is_short_of_memory: bool,
}

/// The longer view of one load. It follows the cluster's total, which stays the same when readers come and go.
#[derive(Default)]
pub(super) struct Forecast {
    trend: Trend,
    /// An exponential average in thousandths of the load's unit, and its time. It begins at 0, so a spike at the start weighs little.
    average: Option<(u64, Tick)>,
}

impl Forecast {
    /// Returns the greatest of the present load, its average, its trend and its earlier peaks. So a forecast only adds.
    fn note(
        &mut self,
        load: Gauge,
        table: &Autoscale,
        ahead: Duration,
        now: Tick,
        show: impl Fn(u64) -> String,
    ) -> (u64, String) {
        let (memory, trend_window) = (5 * table.grow_after(), 10 * table.grow_after());
        let (before, at) = self.average.unwrap_or((0, now));
        let (old, new) = (memory.as_millis(), now.since(at).as_millis());
        let average = (u128::from(before) * old + u128::from(load.now) * 1000 * new) / (old + new).max(1);
        let average = u64::try_from(average).unwrap_or(u64::MAX);
        self.average = Some((average, now));
        self.trend.note(now, load.now, trend_window);
        // A trend says little about a time that is further ahead than the trend is long.
        let ahead = ahead.min(trend_window);
        let (average, expected) = (average / 1000, load.now.saturating_add(self.trend.rise_in(ahead)));
        let figures = format!(
            "{} now, {} on average, {} in {} s by the trend, {} a day or a week ago",
            show(load.now),
            show(average),
            show(expected),
            ahead.as_secs(),
            load.earlier.map_or_else(|| "unknown".to_string(), &show)
        );
        (expected.max(average).max(load.earlier.unwrap_or(0)), figures)
    }
}

/// One cluster at one moment. Each method fails with the measurement that is missing.
pub(super) struct Moment<'a> {
    pub cluster: &'a ClusterRecord,
    pub load: &'a Load,
    /// The size to compare with: the advised one in the mode `advise`.
    pub size: Size,
    pub now: Tick,
    pub wall: WallTime,
}

fn cores(thousandths: u64) -> String {
    Resource::Cpu.show(thousandths)
}

fn is_tolerated(load: u64, capacity: u64) -> bool {
    load.saturating_mul(100) <= capacity.saturating_mul(100 + TOLERANCE_PERCENT)
}

fn measured<T>(member: &MemberLoad, figure: Option<T>, what: &str) -> Result<T, String> {
    figure.ok_or_else(|| format!("there is no measurement of the {what} of {}", member.name))
}

impl Moment<'_> {
    pub fn calc_demand(&self, resource: Resource, forecast: &mut Forecast) -> Result<Demand, String> {
        // A posted figure does not make up for a member that is down.
        self.load.members.iter().try_for_each(|member| measured(member, member.cpu, "CPU").map(drop))?;
        match resource {
            Resource::Cpu => self.cpu(forecast),
            Resource::Memory => self.memory(),
            Resource::Readers => self.readers(forecast),
        }
    }

    fn full_standbys(&self) -> u64 {
        self.load.members.iter().filter(|member| member.role == Role::Standby).count() as u64
    }

    /// The sum over the standbys. The leader's earlier peaks count too: they are from its time as a standby.
    fn reads(&self, what: &str, figure: fn(&MemberLoad) -> Option<Gauge>) -> Result<Gauge, String> {
        let standbys = self.load.members.iter().filter(|member| member.role != Role::Leader);
        let now =
            standbys.map(|member| Ok(measured(member, figure(member), what)?.now)).sum::<Result<u64, String>>()?;
        Ok(Gauge { now, earlier: self.load.members.iter().filter_map(|member| figure(member)?.earlier).max() })
    }

    fn readers(&self, forecast: &mut Forecast) -> Result<Demand, String> {
        let (table, ahead) = (&self.cluster.spec.autoscale, reader_lead(self.cluster));
        let (total, each, figures) = match table.target() {
            Target::CpuPercent(percent) => {
                let reads = self.reads("clients' CPU", |member| member.client_cpu)?;
                let (total, figures) = forecast.note(reads, table, ahead, self.now, cores);
                let each = self.size.of(Resource::Cpu) * u64::from(percent) / 100;
                (total, each, format!("CPU of reads: {figures}; target {} for each standby", cores(each)))
            }
            Target::Sessions(each) => {
                let sessions = self.reads("sessions", |member| member.sessions)?;
                let (total, figures) = forecast.note(sessions, table, ahead, self.now, |count| count.to_string());
                (total, each.into(), format!("sessions on standbys: {figures}; target {each} for each standby"))
            }
            Target::Posted(each) => {
                let total = self.load.posted.and_then(|posted| posted.load);
                let total = total.ok_or("no load was posted to this controller, or it has expired")?;
                (total.into(), each.into(), format!("posted load: {total}; target {each} for each standby"))
            }
        };
        let (full, readers) = (self.full_standbys(), self.size.of(Resource::Readers));
        let needed = total.div_ceil(each.max(1)).saturating_sub(full);
        let amount = if is_tolerated(total, each * (full + readers)) { needed.min(readers) } else { needed };
        let figures = format!("{figures}; standbys among the members: {full}");
        Ok(Demand { amount, figures, is_short_of_memory: false })
    }

    /// The CPU of the busiest member. If readers follow CPU too, reads count as if all readers served already. So readers take the reads
    /// first, and the two never answer the same load or each other.
    fn busiest(&self) -> Result<Gauge, String> {
        let table = &self.cluster.spec.autoscale;
        let spreads = table.readers.is_some() && matches!(table.target(), Target::CpuPercent(_));
        let reads = spreads.then(|| self.reads("clients' CPU", |member| member.client_cpu)).transpose()?;
        let standbys = (self.full_standbys() + u64::from(table.readers_max())).max(1);
        let mut busiest = Gauge::default();
        for member in &self.load.members {
            let mut cpu = measured(member, member.cpu, "CPU")?;
            if let Some((reads, own)) = reads.zip(member.client_cpu).filter(|_| member.role != Role::Leader) {
                let replay = cpu.now.saturating_sub(own.now);
                cpu = Gauge { now: replay + reads.now / standbys, earlier: reads.earlier.map(|all| all / standbys) };
            }
            busiest = Gauge { now: busiest.now.max(cpu.now), earlier: busiest.earlier.max(cpu.earlier) };
        }
        Ok(busiest)
    }

    fn cpu(&self, forecast: &mut Forecast) -> Result<Demand, String> {
        let (table, held) = (&self.cluster.spec.autoscale, self.size.of(Resource::Cpu));
        let (used, figures) = forecast.note(self.busiest()?, table, table.grow_after(), self.now, cores);
        let needed = (used * 100).div_ceil(table.cpu_percent().max(1).into());
        let rounded = needed.next_multiple_of(CPU_STEP);
        let amount = if is_tolerated(needed, held) { rounded.min(held) } else { rounded };
        let figures = format!("CPU of the busiest member: {figures}; target {}%", table.cpu_percent());
        let posted = self.load.posted.and_then(|posted| posted.cpu).map(|cpu| u64::from(cpu.0));
        Ok(Demand { amount, figures, is_short_of_memory: false }.at_least(Resource::Cpu, posted))
    }

    /// The page cache fills any limit, so use is no sign of need. The step starts from the real size, at which the figures were measured.
    fn memory(&self) -> Result<Demand, String> {
        let posted = self.load.posted.and_then(|posted| posted.memory).map(|memory| memory.0.0);
        let all = self.load.members.iter().map(|member| measured(member, member.memory, "memory pressure"));
        let all = match all.collect::<Result<Vec<MemoryLoad>, String>>() {
            Ok(all) => all,
            // Hosts without the memory controller enforce no limit, so the posted size alone can do no harm there.
            Err(figures) if posted.is_some() && self.load.members.iter().all(|member| member.memory.is_none()) => {
                return Ok(Demand { amount: 0, figures, is_short_of_memory: false }.at_least(Resource::Memory, posted));
            }
            Err(missing) => return Err(missing),
        };
        let highest = |figure: fn(&MemoryLoad) -> u64| all.iter().map(figure).max().unwrap_or(0);
        let (pressure, refaults) = (highest(|one| one.pressure_permille), highest(|one| one.refaults_per_second));
        let (pinned, held) = (highest(|one| one.pinned.0), self.cluster.size().of(Resource::Memory));
        let thrashes = |one: &MemoryLoad| {
            one.pressure_permille >= PRESSURE_PERMILLE && one.refaults_per_second >= REFAULTS_PER_SECOND
        };
        let is_short_of_memory = pressure >= STALL_PERMILLE || all.iter().any(thrashes);
        let is_calm = pressure < PRESSURE_PERMILLE / 4 && refaults < REFAULTS_PER_SECOND / 4;
        let kept_until =
            self.cluster.scaled.memory_short_at.map(|at| at.plus(MEMORY_KEPT)).filter(|end| self.wall < *end);
        let amount = if is_short_of_memory {
            (held + held / 4).next_multiple_of(MEMORY_STEP)
        } else if is_calm && kept_until.is_none() {
            // A limit near the pinned memory would stall the backends.
            let least = pinned.min(held).saturating_mul(3) / 2;
            (held / 5 * 4 / MEMORY_STEP * MEMORY_STEP).max(least.next_multiple_of(MEMORY_STEP)).min(held)
        } else {
            self.size.of(Resource::Memory)
        };
        let figures = format!(
            "highest memory pressure {}.{}%, {refaults} refaults per second, {} pinned{}",
            pressure / 10,
            pressure % 10,
            Bytes(pinned),
            kept_until.map_or_else(String::new, |end| format!("; no shrinking before {end}"))
        );
        Ok(Demand { amount, figures, is_short_of_memory }.at_least(Resource::Memory, posted))
    }
}

impl Demand {
    fn at_least(self, resource: Resource, posted: Option<u64>) -> Self {
        let Some(posted) = posted else { return self };
        let figures = format!("{}; posted: at least {}", self.figures, resource.show(posted));
        Self { amount: self.amount.max(posted), figures, ..self }
    }
}
