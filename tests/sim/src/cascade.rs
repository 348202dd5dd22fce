//! Simulates cascading replication, and computes independently of the controller which standbys should be cascaded in the end.

use crate::machine::{Mode, StandbyConfig};
use crate::rng::Rng;
use crate::world::{World, member_id};
use pgstead_types::spec::Cascade;
use pgstead_types::{Epoch, Incarnation};
use std::collections::BTreeSet;

/// The zone of node `n`. Nodes alternate between two zones.
pub fn zone(n: usize) -> String {
    format!("z{}", n % 2 + 1)
}

/// Half of the seeds use `cascade: zone`. It takes effect only if a zone has two standbys and the sync set can spare one.
pub fn of_seed(seed: u64) -> Cascade {
    if Rng::new(seed ^ 0xCA5C).chance(50) { Cascade::Zone } else { Cascade::None }
}

impl World {
    /// Makes a simulated relay admit exactly the `admitted` standbys in its epoch. The action has two parts: the call with `step` 0 writes
    /// the Postgres configuration, and the next call loads it.
    pub fn relay(
        &mut self,
        n: usize,
        step: usize,
        epoch: Epoch,
        admitted: &BTreeSet<Incarnation>,
    ) -> Result<(), String> {
        let Some(run) = self.machines[n].run.as_mut().filter(|run| run.mode == Mode::Standby) else {
            return Err("it is no standby".into());
        };
        let streams = run.wanted.upstream.is_some_and(|upstream| upstream.epoch == epoch && upstream.relay.is_none());
        if !streams && !admitted.is_empty() {
            return Err("it does not stream from the leader of that epoch".into());
        }
        if step == 0 {
            run.slots.extend(admitted);
            let relays = (!admitted.is_empty()).then(|| (epoch, admitted.clone()));
            run.write_config(StandbyConfig { relays, ..run.wanted.clone() });
            return Ok(());
        }
        run.upstream = run.wanted.upstream;
        run.note_config_loaded();
        run.relaying = (!admitted.is_empty()).then_some(epoch);
        run.admitted.clone_from(admitted);
        run.slots.clone_from(admitted);
        self.end_senders(n, |sender| admitted.contains(&sender.incarnation) && sender.epoch == epoch);
        Ok(())
    }

    /// Terminates the WAL senders of machine `n` for which `stays` is false.
    pub fn end_senders(&mut self, n: usize, stays: impl Fn(&crate::machine::Sender) -> bool) {
        let Some(run) = self.machines[n].run.as_mut() else { return };
        let ended: Vec<(u64, usize)> =
            run.senders.iter().filter(|(_, sender)| !stays(sender)).map(|(id, sender)| (*id, sender.to)).collect();
        run.senders.retain(|_, sender| stays(sender));
        for (connection, to) in ended {
            let message = crate::postgres::Message::Closed;
            let event = crate::world::Event::Wire { from: n, to, connection, message };
            self.after(std::time::Duration::from_millis(1), event);
        }
    }
}

/// Describes how the cascaded standbys differ from the expected ones. `None` if they match.
pub fn unsettled(world: &World, leader: usize) -> Option<String> {
    let cluster = world.cluster()?;
    let members = world.member_machines();
    let asynchronous = cluster.config().is_some_and(|config| config.asynchronous);
    let zone_of_leader = zone(leader);
    let is_full = |n: &&usize| !cluster.is_extra(member_id(**n)) && !cluster.never_acknowledges(member_id(**n));
    let others = || members.iter().filter(|n| zone(**n) != zone_of_leader);
    let full_others = others().filter(is_full).count();
    // The sync set keeps `k + 1` standbys, and a relay is one of them. Extra standbys are never in it, nor those that never acknowledge.
    let spare = members.iter().filter(is_full).count().checked_sub(usize::from(cluster.spec.needed()) + 2);
    let wanted = match (cluster.spec.cascade, spare) {
        (Cascade::None, _) => 0,
        (Cascade::Zone, _) if asynchronous => others().count().saturating_sub(1),
        (Cascade::Zone, Some(spare)) if full_others > 0 => {
            (full_others - 1).min(spare) + others().count() - full_others
        }
        (Cascade::Zone, _) => 0,
    };
    let fed: Vec<usize> = members.iter().copied().filter(|n| cluster.relay_of(member_id(*n)).is_some()).collect();
    if fed.len() != wanted {
        return Some(format!("{} members are fed by others instead of {wanted}", fed.len()));
    }
    for n in fed {
        let relay =
            cluster.relay_of(member_id(n)).and_then(|relay| members.iter().copied().find(|m| member_id(*m) == relay));
        if relay.is_none_or(|relay| zone(relay) != zone(n) || zone(n) == zone_of_leader) {
            return Some(format!("app-{} is fed from another zone, or in the leader's", n + 1));
        }
    }
    // The leader must keep no slot for a cascaded standby.
    let run = world.machines[leader].run.as_ref()?;
    let kept = run.slots.iter().find(|incarnation| cluster.relay_of(incarnation.member).is_some());
    kept.map(|incarnation| format!("the leader keeps a slot for {incarnation}, which another standby feeds"))
}
