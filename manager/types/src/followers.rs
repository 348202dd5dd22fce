//! Followers: servers outside this deployment that stream a cluster's WAL through its gateways.

use crate::ids::{ClusterId, OperationId};
use crate::position::Lsn;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Members admit this role only from a gateway, and only for physical replication.
pub const FOLLOWER_ROLE: &str = "pgstead_follower";
pub const FOLLOWER_SLOT_PREFIX: &str = "pgstead_follower_";
/// Each follower takes one of the 64 slots of every member.
pub const FOLLOWERS_MAX: usize = 8;

/// A cluster's followers in the record.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Followers {
    pub all: BTreeMap<String, Follower>,
    /// The standby cluster for which the last seal was made. A follower's name is not enough, because clusters can share credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<ClusterId>,
    /// The operation that takes a demotion back, until an epoch is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taking_back: Option<OperationId>,
}

impl Followers {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Follower {
    /// It is self-signed, and gateways accept exactly this certificate. The deployment does not keep its key.
    pub certificate_pem: String,
    /// The cluster's CAs that the follower was given.
    #[serde(default)]
    pub ca_pem: String,
    pub added_at: WallTime,
}

impl Follower {
    pub fn trusts(&self, ca_pem: &str) -> bool {
        self.ca_pem.contains(ca_pem.trim())
    }
}

/// A follower's name has no underscore, so two followers never share a slot.
pub fn slot_of(follower: &str) -> String {
    format!("{FOLLOWER_SLOT_PREFIX}{}", follower.replace('-', "_"))
}

/// The standby cluster that an `application_name` names. Plain Postgres names none.
pub fn cluster_in(application_name: &str) -> Option<ClusterId> {
    application_name.strip_prefix("pgstead_")?.parse().ok()
}

/// The `application_name` that a gateway gives to a follower that asked for `asked`. It is never a member's name, so the follower never
/// acknowledges a commit.
pub fn calc_sender_name(asked: &str) -> String {
    cluster_in(asked).map_or_else(|| FOLLOWER_ROLE.to_string(), |cluster| format!("pgstead_{}", cluster.simple()))
}

/// The followers' slots on one member, as read for this request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FollowersSeen {
    pub has_role: bool,
    /// The member's flush position, or its replay position on a standby.
    pub wal_end: Lsn,
    pub slots: Vec<FollowerSlot>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FollowerSlot {
    pub name: String,
    pub restart_lsn: Option<Lsn>,
    /// The `application_name` of the WAL sender that uses the slot.
    pub sender: Option<String>,
    pub flushed: Option<Lsn>,
    /// `pg_basebackup` and `pg_receivewal` report none.
    pub replayed: Option<Lsn>,
}

/// The follower's slots that are in use. There are several if servers share its credentials.
pub fn streams_of<'a>(follower: &str, members: impl IntoIterator<Item = &'a FollowersSeen>) -> Vec<&'a FollowerSlot> {
    let name = slot_of(follower);
    members.into_iter().flat_map(|seen| &seen.slots).filter(|slot| slot.name == name && slot.sender.is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Incarnation, MemberId};

    #[test]
    fn a_follower_keeps_only_the_name_of_a_standby_cluster() {
        let member = Incarnation { member: MemberId::from_u128(1), number: 1 };
        for asked in [&member.to_string(), "pgstead_none", "walreceiver", ""] {
            assert_eq!(calc_sender_name(asked), FOLLOWER_ROLE);
        }
        let cluster = ClusterId::from_u128(7);
        assert_eq!(cluster_in(&calc_sender_name(&format!("pgstead_{}", cluster.simple()))), Some(cluster));
    }
}
