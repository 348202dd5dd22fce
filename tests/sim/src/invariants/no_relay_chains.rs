//! Invariant: a relay sends WAL only in the epoch in which it streams itself, and a cascaded standby is never a relay.
//! A primary has no WAL sender of an older epoch, so no standby follows a promotion without being told to.

use crate::machine::Mode;
use crate::world::World;

pub fn check(world: &World) -> Result<(), String> {
    for (n, machine) in world.machines.iter().enumerate() {
        let Some(run) = &machine.run else { continue };
        for sender in run.senders.values() {
            let (name, to) = (n + 1, sender.to + 1);
            match run.mode {
                Mode::Primary { .. } if run.serving.is_some_and(|epoch| sender.epoch < epoch) => {
                    return Err(format!(
                        "app-{name} leads in epoch {:?} and feeds app-{to} in {}",
                        run.serving, sender.epoch
                    ));
                }
                Mode::Standby if run.upstream.is_some_and(|upstream| upstream.relay.is_some()) => {
                    return Err(format!("app-{name} is fed by another standby and feeds app-{to}"));
                }
                // A relay must terminate its WAL senders before it answers a promise.
                Mode::Standby if machine.disk.notes.answer.is_some_and(|answer| answer.epoch > sender.epoch) => {
                    return Err(format!(
                        "app-{name} has answered a promise and feeds app-{to} in epoch {}",
                        sender.epoch
                    ));
                }
                _ => {}
            }
        }
    }
    let Some(cluster) = world.cluster() else { return Ok(()) };
    let chained = cluster.upstreams.values().find(|relay| cluster.upstreams.contains_key(relay));
    match chained {
        Some(relay) => Err(format!("{relay} is recorded to feed a standby and to be fed by one")),
        None => Ok(()),
    }
}
