//! Records cascading replication: which standbys stream from a relay (another standby in their zone) instead of the leader.
//!
//! A relay itself streams from the leader, and so does every standby in a sync set. An order to cascade holds only while its epoch is
//! confirmed and no switchover or restart runs. Orders name incarnations, so a rebuilt member starts at the leader. Joining and leaving
//! members also stream from the leader, and are never relays.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{Incarnation, MemberId};
use crate::position::Epoch;
use crate::record::Refusal;
use crate::record::refusal::conflict;
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::member::Standing;
use crate::spec::Cascade;
use std::collections::{BTreeMap, BTreeSet};

impl ClusterRecord {
    /// The standby that `member` streams from instead of the leader; `None` for the leader itself, and while no leader is
    /// confirmed.
    pub fn relay_of(&self, member: MemberId) -> Option<MemberId> {
        let current = self.members.get(&member)?.current();
        self.upstreams.get(&current).filter(|_| self.is_confirmed()).map(|relay| relay.member)
    }

    /// The standbys that the record tells to stream from the standby `relay`. A head relays to all other members.
    pub fn relayed_by(&self, relay: MemberId) -> BTreeSet<Incarnation> {
        if self.leadership.head() == Some(relay) {
            let others = self.members.values().filter(|other| other.id != relay);
            return others.map(|other| other.current()).chain(self.guests.iter().copied()).collect();
        }
        let fed = |(member, by): (&Incarnation, &Incarnation)| {
            (by.member == relay && self.relay_of(member.member).is_some()).then_some(*member)
        };
        self.upstreams.iter().filter_map(fed).collect()
    }

    /// The reason why `member` cannot stream from the standby `relay`, if the other standbys cascade as `upstreams` says. `None` if it can.
    fn cascade_obstacle(
        &self,
        upstreams: &BTreeMap<Incarnation, Incarnation>,
        member: Incarnation,
        relay: Incarnation,
    ) -> Option<String> {
        let is_current = |incarnation: Incarnation| {
            self.members.get(&incarnation.member).is_some_and(|known| known.current() == incarnation)
        };
        if let Some(unknown) = [member, relay].into_iter().find(|incarnation| !is_current(*incarnation)) {
            return Some(format!("{unknown} is not a present incarnation of a member"));
        }
        let (name, from) = (self.member_name(member.member), self.member_name(relay.member));
        if member.member == relay.member {
            return Some(format!("{name} cannot stream from itself"));
        }
        if let Some(leader) = self.leadership.leader().filter(|leader| [member.member, relay.member].contains(leader)) {
            return Some(format!("{} leads: it neither streams nor relays", self.member_name(leader)));
        }
        let moves = |incarnation: Incarnation| {
            self.members.get(&incarnation.member).is_some_and(|member| member.standing != Standing::Settled)
        };
        if let Some(moving) = [member, relay].into_iter().find(|incarnation| moves(*incarnation)) {
            let name = self.member_name(moving.member);
            return Some(format!("{name} is joining or leaving: it streams from the leader and feeds nobody"));
        }
        // A standby that relays WAL must itself stream directly from the leader. This also rules out cycles of standbys.
        if upstreams.keys().any(|fed| fed.member == relay.member) {
            return Some(format!("{from} does not stream from the leader itself, so nobody streams from it"));
        }
        let counts = self
            .configs
            .iter()
            .any(|config| config.sync_set.members.contains(&member) || config.loaded().members.contains(&member));
        counts.then(|| format!("{name} counts in the sync set and streams from the leader"))
    }

    /// Whether the cluster's spec and state allow cascading replication now.
    pub fn may_cascade(&self) -> bool {
        self.spec.cascade != Cascade::None
            && self.lifecycle == Lifecycle::Active
            && self.is_confirmed()
            && self.switchover.is_none()
            && self.restart.is_none()
            && self.planned.by_hand.away.is_empty()
            && self.planned.by_hand.running.values().all(|task| task.stage == crate::record::MemberStage::Begun)
    }

    pub(crate) fn set_upstreams(
        &mut self,
        epoch: Epoch,
        upstreams: &BTreeMap<Incarnation, Incarnation>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.in_epoch(epoch)?;
        if *upstreams == self.upstreams {
            return Err(conflict("they already stream from that upstream"));
        }
        if !upstreams.is_empty() && !self.may_cascade() {
            return Err(conflict("every standby streams from the leader now"));
        }
        for (member, relay) in upstreams {
            if let Some(why) = self.cascade_obstacle(upstreams, *member, *relay) {
                return Err(conflict(why));
            }
        }
        for (member, relay) in upstreams.iter().filter(|(member, relay)| self.upstreams.get(member) != Some(relay)) {
            let text = format!("{} streams from {}", self.member_name(member.member), self.member_name(relay.member));
            outcome.event(EventKind::Cascaded, text);
        }
        for member in self.upstreams.keys().filter(|member| !upstreams.contains_key(member)) {
            let text = format!("{} streams from the leader again", self.member_name(member.member));
            outcome.event(EventKind::CascadeEnded, text);
        }
        self.upstreams.clone_from(upstreams);
        Ok(())
    }

    /// Records which cascaded standbys a change has sent back to the leader. `before` is the cluster's record before the change.
    /// Call this after the change has raised the cluster's revision.
    pub(crate) fn note_returned(&mut self, before: &ClusterRecord) {
        if self.epoch != before.epoch {
            self.returned.clear();
        } else {
            let gone = before.upstreams.keys().filter(|incarnation| !self.upstreams.contains_key(incarnation));
            self.returned.extend(gone.map(|incarnation| (*incarnation, self.revision)));
        }
        let (upstreams, members) = (&self.upstreams, &self.members);
        let is_current = |incarnation: &Incarnation| {
            members.get(&incarnation.member).is_some_and(|member| member.current() == *incarnation)
        };
        self.returned.retain(|incarnation, _| !upstreams.contains_key(incarnation) && is_current(incarnation));
    }

    /// Drops the orders to cascade that are no longer valid. It runs after every change of the cluster.
    pub(crate) fn drop_invalid_upstreams(&mut self) {
        if self.upstreams.is_empty() {
            return;
        }
        let mut kept = if self.may_cascade() { self.upstreams.clone() } else { BTreeMap::new() };
        let all = kept.clone();
        kept.retain(|member, relay| self.cascade_obstacle(&all, *member, *relay).is_none());
        self.upstreams = kept;
    }
}
