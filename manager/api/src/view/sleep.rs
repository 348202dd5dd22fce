//! Whether a cluster sleeps, and why it stays awake.

use super::member::MemberView;
use super::world::World;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Lifecycle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The sleep of a cluster that has `sleep_after`, or was put to sleep on request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SleepView {
    pub state: SleepState,
    /// When the cluster last fell asleep or woke.
    pub since: Option<String>,
    /// The present reasons for which the cluster does not fall asleep.
    pub stays_awake_because: Vec<String>,
    /// The minute in which a member of the awake cluster last had a session, if that is known.
    #[serde(default)]
    pub last_session: Option<String>,
    /// Why the last sleep, or the last attempt at it, ended.
    pub ended_because: Option<String>,
    pub wakes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SleepState {
    Awake,
    FallingAsleep,
    Asleep,
}

impl SleepView {
    pub(super) fn of(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> Option<Self> {
        let state = match () {
            () if cluster.is_asleep() => SleepState::Asleep,
            () if cluster.sleeps() => SleepState::FallingAsleep,
            () if cluster.spec.sleep_after.is_off() || cluster.lifecycle != Lifecycle::Active => return None,
            () => SleepState::Awake,
        };
        let mut reasons: BTreeSet<String> = cluster.obstacle_to_sleep().map(String::from).into_iter().collect();
        for member in members.iter().filter(|_| state == SleepState::Awake && world.observed.is_some()) {
            let report = world.seen(member.id).map(|seen| &*seen.report);
            match report.filter(|report| member.is_well() && report.troubles.is_empty()) {
                Some(report) => reasons.extend(
                    report.rest.iter().flat_map(|rest| &rest.reasons).map(|reason| reason.in_words(&member.name)),
                ),
                None => reasons.extend([format!("{} is not healthy", member.name)]),
            }
        }
        let sessions = members.iter().filter_map(|member| world.seen(member.id)?.report.rest.as_ref()?.last_session);
        Some(Self {
            last_session: sessions.max().map(|at| at.to_string()),
            state,
            since: cluster.sleep.since.map(|at| at.to_string()),
            stays_awake_because: reasons.into_iter().collect(),
            ended_because: cluster.sleep.ended_because.clone(),
            wakes: cluster.sleep.wakes,
        })
    }

    /// `after` is the spec's `sleep_after`.
    pub fn in_words(&self, after: pgstead_types::sleep::SleepAfter) -> String {
        match self.state {
            SleepState::Asleep => format!(
                "asleep since {}; a wake needs a majority of the voters",
                self.since.as_deref().unwrap_or_default()
            ),
            SleepState::FallingAsleep => "falling asleep".to_string(),
            SleepState::Awake if self.stays_awake_because.is_empty() => {
                let last = self.last_session.as_ref().map(|at| format!("; it last had one in the minute from {at}"));
                format!("sleeps after {after} without a session{}", last.unwrap_or_default())
            }
            SleepState::Awake => format!("stays awake, because {}", self.stays_awake_because.join("; ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_could_sleep_names_its_last_session() {
        let view = SleepView {
            state: SleepState::Awake,
            since: None,
            stays_awake_because: Vec::new(),
            last_session: Some("14:03".into()),
            ended_because: None,
            wakes: 0,
        };
        assert!(view.in_words("30m".parse().unwrap()).ends_with("it last had one in the minute from 14:03"));
    }
}
