//! Records that a member ran with settings from outside the spec, such as those of `ALTER SYSTEM`.
//!
//! A leader that ran without its sync set may be the only member with some acknowledged commits. The recorded set then
//! drops to zero acknowledgements, so an election needs that leader's own promise. Postgres keeps the real set as the
//! target, and the usual settling restores it once the standbys have caught up (decision 0068).

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::MemberId;
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{Leadership, SetChange};
use crate::settings::OverridesSeen;

impl ClusterRecord {
    /// True while the last confirmed leader may be the only member with some acknowledged commits, because it ran with settings from
    /// outside the spec.
    pub fn has_commits_at_risk(&self) -> bool {
        let confirmed = self.configs.first().filter(|config| Some(config.epoch) == self.overrides.at_risk_in);
        confirmed.is_some_and(|config| config.target.is_some())
    }

    pub(crate) fn note_overrides(
        &mut self,
        member: MemberId,
        seen: &OverridesSeen,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if !self.members.contains_key(&member) {
            return Err(not_found("member", member));
        }
        if seen.number <= self.overrides.number_of(member) {
            return Err(conflict("these overrides are recorded already"));
        }
        self.overrides.numbers.retain(|known, _| self.members.contains_key(known));
        self.overrides.numbers.insert(member, seen.number);
        let (name, cluster) = (self.member_name(member), &self.spec.name);
        let text = format!(
            "ALTER SYSTEM or an edited file changed {} on {name}, and pgstead has undone it; use `pgstead cluster update \
             {cluster} --set NAME=VALUE`",
            seen.found.listed()
        );
        outcome.event(EventKind::SettingsOverridden, text);
        if !seen.found.commits_at_risk {
            return Ok(());
        }
        if self.require_promise_of(member) {
            let text = format!(
                "{name} may have acknowledged commits that no standby has; no failover happens without {name} until the \
                 standbys have caught up"
            );
            outcome.event(EventKind::DurabilityDegraded, text);
        } else if self.leadership.leader() != Some(member) && !self.spec.is_asynchronous() {
            let text = format!(
                "if {name} led while {} was changed, it may have acknowledged commits that the next leader lacks",
                seen.found.listed()
            );
            outcome.event(EventKind::MayHaveLost, text);
        }
        Ok(())
    }

    /// Makes the next election wait for the promise of `leader`. Returns false if that member is not the last confirmed leader, if a
    /// successor has been chosen, or if its commits wait for no standby anyway.
    fn require_promise_of(&mut self, leader: MemberId) -> bool {
        let may_change = matches!(
            self.leadership,
            Leadership::Confirmed { .. } | Leadership::Electing { .. } | Leadership::Asleep { .. }
        );
        let [config] = self.configs.as_mut_slice() else { return false };
        if !may_change || config.leader.member != leader || config.loaded().needed == 0 {
            return false;
        }
        config.target = Some(SetChange { set: config.loaded().clone(), revision: self.revision + 1 });
        config.sync_set.needed = 0;
        // The recorded sync set now needs no acknowledgement (`k` = 0), so mark the epoch as degraded. Otherwise the next leader of a
        // cluster with `strict` durability would inherit `k` = 0, and commit without a standby.
        config.degraded = true;
        self.overrides.at_risk_in = Some(config.epoch);
        true
    }
}

impl Record {
    pub(crate) fn has_overrides(&self) -> bool {
        self.clusters.values().any(|cluster| !cluster.overrides.is_empty())
    }
}
