//! Records the size that the controller chooses for a cluster. The spec keeps only the bounds, so applying a spec again undoes nothing.

use super::outcome::Outcome;
use crate::autoscale::{Mode, Resource, Scaled, ScalingStep, Size};
use crate::codes::EventKind;
use crate::ids::MemberId;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::spec::ClusterSpec;
use crate::spec_values::cpus::Cpus;
use crate::spec_values::memory::MemorySize;

impl ClusterRecord {
    /// The size that the cluster reserves: the chosen one, or else that of the spec.
    pub fn size(&self) -> Size {
        let (cpu, memory) = (self.scaled.cpu.or(self.spec.cpu), self.scaled.memory.or(self.spec.memory));
        Size { readers: self.extras.readers, cpu, memory }
    }

    fn size_of(&self, member: MemberId) -> Size {
        self.scaled.leader_waits_at.filter(|_| self.leadership.leader() == Some(member)).unwrap_or(self.size())
    }

    /// The reserved CPU for a member's cgroup.
    pub fn cpu_of(&self, member: MemberId) -> Option<Cpus> {
        self.size_of(member).cpu
    }

    /// The memory limit for a member's cgroup.
    pub fn memory_limit_of(&self, member: MemberId) -> Option<MemorySize> {
        if let Some((asked, former)) = self.own_memory(member) {
            return asked.zip(former).map(|(asked, former)| asked.max(former));
        }
        self.memory_limit().zip(self.size_of(member).memory).map(|(of_spec, chosen)| of_spec.max(chosen))
    }

    pub(crate) fn take_scaling_step(&mut self, step: &ScalingStep, outcome: &mut Outcome) -> Result<(), Refusal> {
        match step {
            ScalingStep::Resize { resource, to, figures, memory_short_at } => {
                self.resize(*resource, *to, figures, outcome)?;
                self.scaled.memory_short_at = memory_short_at.or(self.scaled.memory_short_at);
            }
            ScalingStep::GrowLeader => {
                self.scaled.leader_waits_at.take().ok_or_else(|| conflict("the leader has the chosen size already"))?;
            }
            ScalingStep::NoteReadersBuilt { took_s } => self.scaled.reader_build_s = Some(*took_s),
        }
        Ok(())
    }

    fn resize(&mut self, resource: Resource, to: u64, figures: &str, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_free(Request::Resize)?;
        let (before, key) = (self.scaled.advised.unwrap_or(self.size()), resource.key());
        let (from, after) = (before.of(resource), before.with(resource, to));
        // A cluster below its lower bound may grow as far as its hosts have room.
        let bounds = self.spec.autoscale.bounds_of(resource);
        if to == from || bounds.is_none_or(|bounds| to > bounds.max || to < bounds.min.min(from)) {
            return Err(conflict(format!("{key} = {} is no change within the bounds", resource.show(to))));
        }
        let change = format!("{key} {} -> {}: {figures}", resource.show(from), resource.show(to));
        if self.spec.autoscale.mode() == Mode::Advise {
            self.scaled.advised = Some(after);
            outcome.event(EventKind::AutoscaleAdvised, format!("would change {change}"));
            return Ok(());
        }
        if self.scaled.leader_waits_at.is_some() {
            return Err(conflict("the leader has not grown to the last chosen size yet"));
        }
        match resource {
            Resource::Cpu => self.scaled.cpu = after.cpu,
            Resource::Memory => self.scaled.memory = after.memory,
            Resource::Readers => self.extras.readers = after.readers,
        }
        if resource != Resource::Readers && to > from && self.members.len() > 1 {
            self.scaled.leader_waits_at = Some(before);
        }
        outcome.event(EventKind::Autoscaled, change);
        Ok(())
    }

    /// Keeps the chosen size valid after any change of the cluster. A raised lower bound is left to the controller, which checks the room.
    pub(crate) fn fit_size_to_spec(&mut self, before: &ClusterSpec) {
        if !self.is_confirmed() {
            // The next leader has grown as a standby, and must not shrink again.
            self.scaled.leader_waits_at = None;
        }
        let (spec, table) = (&self.spec, self.spec.autoscale);
        if (before.autoscale, before.cpu, before.memory) == (table, spec.cpu, spec.memory) {
            return;
        }
        self.extras.readers = self.extras.readers.min(table.readers_max());
        // An operator who changes `cpu` expects the cluster to get that amount.
        let cpu = self.scaled.cpu.filter(|_| before.cpu == spec.cpu);
        self.scaled = Scaled {
            cpu: cpu.zip(table.cpu).map(|(chosen, bounds)| chosen.min(bounds.max)),
            memory: self.scaled.memory.zip(table.memory).map(|(chosen, bounds)| bounds.clamp(chosen)),
            leader_waits_at: None,
            advised: None,
            memory_short_at: table.memory.and(self.scaled.memory_short_at),
            reader_build_s: table.readers.and(self.scaled.reader_build_s),
        };
    }
}
