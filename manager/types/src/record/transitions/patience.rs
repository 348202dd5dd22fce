//! Changes the patience, remembers the pauses of hosts and the lost leaders, and finds the false alarms among those.

use crate::codes::EventKind;
use crate::ids::{ClusterId, MemberId};
use crate::patience::{HostPause, HostPauses, PatienceChange, WAIT_DEFAULT, Wait};
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::event_data::{EventData, NamedMember};
use crate::record::state::losses::LOSSES_KEPT;
use crate::record::{ClusterRecord, EpochReason, LeaderLoss, Leadership, Record};
use crate::time::WallTime;
use std::time::Duration;

/// A failover may be decided just after its host's first report has left.
const DECIDED_WITHIN: Duration = Duration::from_secs(1);

impl HostPause {
    fn explains(&self, loss: &LeaderLoss, member: MemberId) -> bool {
        let end = self.began_at.plus(Duration::from_millis(self.length_ms) + DECIDED_WITHIN);
        let is_for_silence = matches!(loss.reason, EpochReason::NodeSilent | EpochReason::NodeLost);
        is_for_silence && loss.member == member && !loss.was_alive && (self.began_at..=end).contains(&loss.at)
    }
}

impl ClusterRecord {
    pub(super) fn note_loss(&mut self, at: WallTime, before: &Self, signal: Option<u8>) {
        if let (Leadership::Electing { reason, .. }, Some(member)) = (&self.leadership, before.leadership.leader())
            && LeaderLoss::is_for(*reason)
        {
            self.losses.push(LeaderLoss { at, member, reason: *reason, signal, was_alive: false });
            self.losses.drain(..self.losses.len().saturating_sub(LOSSES_KEPT));
        }
    }
}

impl Record {
    /// The leaders that were replaced during the pause, and are not yet known to have been alive.
    pub fn false_alarms_of(&self, pause: &HostPause) -> Vec<(ClusterId, MemberId)> {
        let on_host = self.clusters_on(pause.node);
        let replaced = on_host.filter(|(held, member)| held.losses.iter().any(|loss| pause.explains(loss, member.id)));
        replaced.map(|(cluster, member)| (cluster.id, member.id)).collect()
    }

    pub(super) fn change_patience(&mut self, at: WallTime, change: &PatienceChange) -> Result<(), Refusal> {
        let patience = &mut self.patience;
        match change {
            PatienceChange::Choose { choice } if patience.chosen == Some(*choice) => {}
            PatienceChange::Choose { choice } => {
                patience.earlier = patience.longest_wait().filter(|longest| *longest > choice.wait);
                (patience.chosen, patience.serial) = (Some(*choice), patience.serial + 1);
                let fixed = if choice.fixed { ", and pauses do not lengthen it" } else { "" };
                self.note(
                    at,
                    EventKind::PatienceChanged,
                    format!("the patience is {}{fixed}", choice.wait),
                    None,
                    None,
                );
            }
            PatienceChange::EndEarlierLeases { serial } if *serial == patience.serial => patience.earlier = None,
            PatienceChange::EndEarlierLeases { .. } => return Err(conflict("the patience has changed again")),
            PatienceChange::NotePauses { pauses } => {
                let known = patience.clone();
                patience.hosts.retain(|node, _| self.nodes.contains_key(node) && known.pauses_of(*node, at).is_some());
                pauses.iter().for_each(|pause| self.note_pause(at, pause));
            }
        }
        Ok(())
    }

    fn note_pause(&mut self, at: WallTime, pause: &HostPause) {
        let Some(host) = self.nodes.get(&pause.node).map(|node| node.name.clone()) else { return };
        let first = HostPauses { longest_ms: 0, longest_at: pause.began_at, false_alarms: 0 };
        let mut held = self.patience.hosts.get(&pause.node).copied().unwrap_or(first);
        if self.patience.is_news(pause) {
            (held.longest_ms, held.longest_at) = (held.longest_ms.max(pause.length_ms), pause.began_at);
        }
        let alarms = self.false_alarms_of(pause);
        held.false_alarms = held.false_alarms.saturating_add(u32::try_from(alarms.len()).unwrap_or(u32::MAX));
        self.patience.hosts.insert(pause.node, held);
        let wait = self.patience.wait_for(pause.node, Some(WAIT_DEFAULT), self.base_lease(), at).unwrap_or_default();
        let advice = match Wait::of(wait).0 > pause.length_ms {
            true => "pgstead remembers the pause".to_string(),
            false => {
                let enough_s = (pause.length_ms.div_ceil(1000) + 1).min(crate::patience::WAIT_MAX.as_secs());
                format!("`pgstead patience {enough_s}s` would wait out such a pause")
            }
        };
        for (id, member) in alarms {
            let Some(cluster) = self.clusters.get_mut(&id) else { continue };
            cluster.losses.iter_mut().for_each(|loss| loss.was_alive |= pause.explains(loss, member));
            let name = cluster.member_name(member);
            let length = Wait(pause.length_ms.div_ceil(100) * 100);
            let message =
                format!("{name} was alive when it was replaced: node {host} was silent for {length}; {advice}");
            let data = EventData {
                member: Some(NamedMember { id: member, name: name.to_string() }),
                since: Some(pause.began_at),
                took_ms: Some(pause.length_ms),
                ..EventData::default()
            };
            self.note_with(at, EventKind::FalseAlarm, message, Some(id), Some(pause.node), data);
        }
    }
}
