//! Typed ids. A UUID identifies an object permanently. Names and addresses can change, so they never serve as ids.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

/// The text could not be parsed as an id of the expected kind.
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a {kind} id; expected a UUID such as 0192f3a0-7c1e-7000-8000-000000000001")]
pub struct BadId {
    kind: &'static str,
    text: String,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Uuid);

        /// The order of the UUID's bytes. Decisions look up ids all the time, and comparing two numbers needs no call of `memcmp`.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                u128::from_be_bytes(*self.0.as_bytes()).cmp(&u128::from_be_bytes(*other.0.as_bytes()))
            }
        }
        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }
        impl $name {
            pub const fn from_uuid(uuid: Uuid) -> Self {
                Self(uuid)
            }
            /// Builds a fixed id for the simulation and tests, which must be reproducible.
            pub const fn from_u128(value: u128) -> Self {
                Self(Uuid::from_u128(value))
            }
            pub const fn as_uuid(&self) -> Uuid {
                self.0
            }
            /// 32 hexadecimal digits without hyphens, for names with a length limit.
            pub fn simple(&self) -> String {
                self.0.simple().to_string()
            }
            /// The last 8 hexadecimal digits, which are random in a v7 UUID. They serve for display and short paths, and may not be unique.
            pub fn short(&self) -> String {
                let text = self.simple();
                text[24..].to_string()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}:{}", $kind, self.0)
            }
        }
        impl FromStr for $name {
            type Err = BadId;
            fn from_str(text: &str) -> Result<Self, BadId> {
                Uuid::parse_str(text).map(Self).map_err(|_| BadId { kind: $kind, text: text.to_string() })
            }
        }
    };
}

id!(
    /// One installation: one Raft group, one CA.
    DeploymentId,
    "deployment"
);
id!(
    /// A host that runs the daemon. Raft uses the same id. A node that has lost its state joins again with a new id.
    NodeId,
    "node"
);
id!(
    /// One Postgres cluster: a leader and its standbys.
    ClusterId,
    "cluster"
);
id!(
    /// One Postgres instance of a cluster, on one node and one volume, through all its incarnations.
    MemberId,
    "member"
);
id!(
    /// The storage for one member's data. A volume never leaves its node.
    VolumeId,
    "volume"
);
id!(
    /// A read-only copy of a volume at one instant.
    SnapshotId,
    "snapshot"
);
id!(
    /// A long-running request that a client can wait for.
    OperationId,
    "operation"
);
id!(
    /// A recovery of the record after most Raft voters were lost. A deployment that was never recovered has no such id.
    RecoveryId,
    "recovery"
);
id!(
    /// A join token; the secret itself is never recorded, only its hash.
    TokenId,
    "token"
);
id!(
    /// A token for the admin API. The id stays the same when the token is rotated.
    AccessTokenId,
    "access token"
);
id!(
    /// A repository for backups and WAL. The id stays the same when its URL changes.
    RepositoryId,
    "repository"
);
id!(
    /// One base backup of a cluster.
    BackupId,
    "backup"
);
id!(
    /// A URL to which the controller sends events.
    WebhookId,
    "webhook"
);
id!(
    /// A link between two databases.
    LinkId,
    "link"
);

/// Builds a node id from a number, for test suites that number their nodes, as openraft's does.
impl From<u64> for NodeId {
    fn from(number: u64) -> Self {
        Self::from_u128(number.into())
    }
}

/// One copy of a member's data. A rewound or rebuilt member may lack WAL that it once acknowledged, so it gets the next number.
/// Sync sets, slots and `application_name` therefore name incarnations, never members.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Incarnation {
    pub member: MemberId,
    pub number: u32,
}

impl fmt::Display for Incarnation {
    /// Formats as `<member, 32 hex digits>_<number>`. That fits Postgres' 63 bytes for `application_name` and slot names, and uses only
    /// characters that slot names allow.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.member.simple(), self.number)
    }
}

impl FromStr for Incarnation {
    type Err = BadId;
    fn from_str(text: &str) -> Result<Self, BadId> {
        let bad = || BadId { kind: "incarnation", text: text.to_string() };
        let (member, number) = text.split_once('_').ok_or_else(bad)?;
        Ok(Self { member: member.parse()?, number: number.parse().map_err(|_| bad())? })
    }
}

impl Serialize for Incarnation {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for Incarnation {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incarnation_survives_its_text_form() {
        let one = Incarnation { member: MemberId::from_u128(7), number: 3 };
        assert_eq!(one.to_string().parse::<Incarnation>().unwrap(), one);
        assert!(one.to_string().len() < 64, "application_name is cut at 63 bytes");
    }

    #[test]
    fn ids_sort_like_their_texts() {
        let ids = [1, 255, 256, 1 << 64, 1 << 127, u128::MAX].map(ClusterId::from_u128);
        assert!(ids.is_sorted() && ids.map(|id| id.to_string()).is_sorted());
    }

    #[test]
    fn a_wrong_id_says_what_was_expected() {
        let error = "app".parse::<ClusterId>().unwrap_err().to_string();
        assert!(error.contains("cluster id") && error.contains("UUID"), "{error}");
    }
}
