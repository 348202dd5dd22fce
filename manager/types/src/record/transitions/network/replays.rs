//! Adds and removes the ports for the replay of HTTP requests.

use crate::codes::EventKind;
use crate::network::replays::Replay;
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::time::WallTime;

/// Each one costs every gateway a listening socket.
const REPLAYS_MAX: usize = 64;

impl Record {
    pub(super) fn put_replay(&mut self, at: WallTime, name: &str, replay: &Replay) -> Result<(), Refusal> {
        self.cluster_named(&replay.cluster).ok_or_else(|| not_found("cluster", &replay.cluster))?;
        let before = self.network.replays.get(name);
        if before.is_none() && self.network.replays.len() >= REPLAYS_MAX {
            return Err(conflict(format!("a deployment has at most {REPLAYS_MAX} replays; remove one first")));
        }
        if before.is_none_or(|before| before.port != replay.port) {
            self.check_port_is_free(replay.port)?;
        }
        self.network.replays.insert(name.to_string(), replay.clone());
        // Gateways repeat the serial once they have tried the port.
        self.trust.serial += 1;
        let message = format!("the replay {name} serves port {} for cluster {}", replay.port, replay.cluster);
        self.note(at, EventKind::ReplayAdded, message, None, None);
        Ok(())
    }

    pub(super) fn remove_replay(&mut self, at: WallTime, name: &str) -> Result<(), Refusal> {
        self.network.replays.remove(name).ok_or_else(|| not_found("replay", name))?;
        self.note(at, EventKind::ReplayRemoved, format!("the replay {name} is removed"), None, None);
        Ok(())
    }
}
