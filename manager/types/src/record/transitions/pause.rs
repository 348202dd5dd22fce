//! Begins and ends pauses. Each raises the revision of its clusters, so nothing that was decided before a pause is recorded during it.

use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::{ClusterRecord, Pause, PauseChange, Record};
use crate::time::WallTime;
use std::time::Duration;

impl ClusterRecord {
    /// Whether pgstead may begin work on this cluster that no operator has asked for.
    pub fn may_act_unasked(&self) -> bool {
        self.obstacle_to(Request::Unasked).is_none()
    }

    /// How long a member's host may be lost before pgstead replaces the member. `None` if it replaces none now.
    pub fn replace_after(&self) -> Option<Duration> {
        self.spec.replace_after.0.filter(|_| self.may_act_unasked())
    }
}

impl Record {
    /// The cluster's own pause or the deployment's, whichever ends later.
    pub fn pause_of<'a>(&'a self, cluster: &'a ClusterRecord) -> Option<&'a Pause> {
        let shared = self.pause.as_ref().filter(|_| cluster.planned.paused_with_deployment);
        shared.into_iter().chain(&cluster.planned.pause).max_by_key(|pause| (pause.until.is_none(), pause.until))
    }

    pub(super) fn change_pause(
        &mut self,
        at: WallTime,
        cluster: Option<ClusterId>,
        change: &PauseChange,
    ) -> Result<(), Refusal> {
        let held = cluster.map(|id| self.clusters.get(&id).ok_or_else(|| not_found("cluster", id))).transpose()?;
        let subject = held.map_or_else(|| "the deployment".to_string(), |held| format!("cluster {}", held.spec.name));
        let before = held.map_or(self.pause.as_ref(), |held| held.planned.pause.as_ref());
        let (after, event) = match change {
            PauseChange::Begin { until, reason } => {
                held.map_or(Ok(()), ClusterRecord::check_active)?;
                let pause = Pause::begun(before, at, *until, reason.clone());
                let message = format!("{subject} is paused {}", pause.in_words());
                (Some(pause), Some((EventKind::Paused, message)))
            }
            PauseChange::Resume => {
                let was_paused = before.is_some() || held.is_some_and(|held| held.planned.paused_with_deployment);
                (None, was_paused.then(|| (EventKind::Resumed, format!("{subject} is resumed"))))
            }
            PauseChange::Expire if before.and_then(|pause| pause.until).is_some_and(|until| until <= at) => {
                (None, Some((EventKind::PauseExpired, format!("the pause of {subject} has expired"))))
            }
            PauseChange::Expire => return Err(conflict(format!("{subject} has no pause that has expired"))),
        };
        // A repeated resume changes nothing.
        let Some((kind, message)) = event else { return Ok(()) };
        if let Some(held) = cluster.and_then(|id| self.clusters.get_mut(&id)) {
            held.planned.pause = after;
            held.planned.paused_with_deployment &= *change != PauseChange::Resume;
            held.revision += 1;
        } else {
            let is_paused = after.is_some();
            self.pause = after;
            let others = self.clusters.values().filter(|held| held.planned.paused_with_deployment != is_paused);
            for id in Vec::from_iter(others.map(|held| held.id)) {
                if let Some(held) = self.clusters.get_mut(&id) {
                    held.planned.paused_with_deployment = is_paused;
                    held.revision += 1;
                }
            }
        }
        self.note(at, kind, message, cluster, None);
        Ok(())
    }
}
