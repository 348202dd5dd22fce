//! The standbys that do not count in a leader's sync set, because they would be lost together with it, are extra standbys, or never
//! acknowledge.

use super::cluster::ClusterRecord;
use super::member::MemberRecord;
use crate::ids::{MemberId, NodeId};
use crate::survival::Place;
use std::collections::BTreeSet;

impl ClusterRecord {
    /// The standbys that stay outside the sync set of `leader` by design: those near it, the readers and warm standbys, and those that
    /// never acknowledge.
    pub fn neighbours(&self, leader: MemberId, place: impl Fn(NodeId) -> Option<Place>) -> BTreeSet<MemberId> {
        let mut outside = self.lost_with(leader, place);
        outside.extend(self.extras.duties.keys().filter(|extra| **extra != leader));
        outside.extend(self.differing.members.keys().filter(|id| **id != leader && self.never_acknowledges(**id)));
        outside
    }

    /// The standbys in the zone or region of `leader`, whichever the spec is to survive.
    ///
    /// The result is empty if the remaining members are too few for any commit. That happens only when a host's zone is changed.
    /// Unreachable members still count as members, so commits wait for them.
    fn lost_with(&self, leader: MemberId, place: impl Fn(NodeId) -> Option<Place>) -> BTreeSet<MemberId> {
        let survive = self.spec.survive;
        let home = self.members.get(&leader).filter(|_| !survive.is_host()).and_then(|leader| place(leader.node));
        let Some(home) = home else { return BTreeSet::new() };
        let is_near = |member: &&MemberRecord| place(member.node).is_some_and(|place| survive.joins(&place, &home));
        let counted = self.full_members().filter(|one| one.id != leader && !self.never_acknowledges(one.id));
        let (near, far): (Vec<_>, Vec<_>) = counted.partition(is_near);
        let is_possible = far.len() >= usize::from(self.spec.needed());
        near.into_iter().filter(|_| is_possible).map(|member| member.id).collect()
    }

    /// The extra standbys that count towards [`Self::extras_wanted`]. Of the two in a move, the old one counts until it is leaving.
    pub fn counted_extras(&self) -> impl Iterator<Item = &MemberRecord> {
        let stays = move |id| self.is_extra(id) && !self.is_leaving(id);
        let is_second = move |id| self.moves().any(|moving| moving.to == id && stays(moving.member));
        let counts = move |id| stays(id) && !is_second(id) && !self.extras.early_copies.contains_key(&id);
        self.members.values().filter(move |member| counts(member.id))
    }

    pub fn lacks_extras(&self) -> bool {
        self.counted_extras().count() < self.extras_wanted()
    }

    /// The full members that are neither leaving nor being replaced.
    pub fn lasting_members(&self) -> impl Iterator<Item = &MemberRecord> {
        let is_replaced = |id| self.moves().any(|moving| moving.member == id && !self.is_leaving(moving.to));
        self.full_members().filter(move |member| !self.is_leaving(member.id) && !is_replaced(member.id))
    }
}
