//! The record of one link, and the changes that move it from state to state.

use crate::ids::{ClusterId, LinkId};
use crate::position::Lsn;
use crate::secret::Secret;
use crate::server_address::ServerAddress;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The controller keeps two sessions open for each database of each link.
pub const LINKS_MAX: usize = 200;
/// Each database takes a slot, a WAL sender and an apply worker.
pub const DATABASES_MAX: usize = 32;
/// The most tables that a link can name. A link of a whole database names none.
pub const TABLES_MAX: usize = 500;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Link {
    pub id: LinkId,
    pub name: String,
    pub purpose: Purpose,
    pub from: LinkEnd,
    pub to: ClusterId,
    /// Empty until an upgrade's link has published: it takes all databases.
    pub databases: Vec<LinkedDatabase>,
    /// Names as in SQL. Empty means all tables.
    pub tables: BTreeSet<String>,
    /// The roles that stay superusers in an import.
    pub superusers: BTreeSet<String>,
    /// The passwords of the link's roles are derived from it.
    pub secret: Secret,
    pub created_at: WallTime,
    pub state: LinkState,
    /// Grows with each change of state. Both databases refuse work for an older revision.
    pub revision: u64,
    /// The side that has every acknowledged commit. Only this side is ever opened to clients.
    pub writer: Side,
    /// False after a promotion without a way back. The other side then falls behind for good.
    pub streams: bool,
    /// True after [`LinkChange::ForcePromote`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_forced: bool,
    /// Why the setup does not advance, or why the last promotion was abandoned.
    pub failure: Option<String>,
    /// Every slot on `from` holds the changes after this position.
    pub slot_position: Option<Lsn>,
    pub verified: Option<Verified>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Both clusters take clients, and rows go one way.
    Plain,
    TwoWay,
    Import,
    /// `to` is an upgraded copy of `from`, and catches up.
    Upgrade,
    /// `to` is the cluster that `from` has replaced in an upgrade.
    WayBack,
}

impl Purpose {
    /// Whether the link moves whole databases, so that only one side takes clients.
    pub fn moves(self) -> bool {
        !matches!(self, Self::Plain | Self::TwoWay)
    }

    /// Whether `to` begins without the rows.
    pub fn copies(self) -> bool {
        !matches!(self, Self::Upgrade | Self::WayBack)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "one_way",
            Self::TwoWay => "two_way",
            Self::Import => "import",
            Self::Upgrade => "upgrade",
            Self::WayBack => "way_back",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkEnd {
    Cluster(ClusterId),
    Server(ServerAddress),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    From,
    To,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::From, Self::To];

    pub fn other(self) -> Self {
        if self == Self::From { Self::To } else { Self::From }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LinkedDatabase {
    pub from: String,
    pub to: String,
    /// The database's own `CONNECTION LIMIT`, which replaces the fence when a side opens.
    pub connection_limit: i32,
}

impl LinkedDatabase {
    pub fn name_on(&self, side: Side) -> &str {
        if side == Side::From { &self.from } else { &self.to }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// `from` gets its publications and slots.
    Publishing,
    /// A link without a copy waits for [`LinkChange::Subscribe`].
    Published,
    /// `to` gets the roles, the schema and its subscriptions. It already has the commits before `after`.
    Subscribing {
        after: Option<Lsn>,
    },
    Copying,
    /// `from` takes the writes.
    Following,
    /// A promotion does its checks and its slow work. The writer still takes clients.
    Preparing {
        way_back: bool,
    },
    /// The writer may be fenced, and the other side is still closed.
    Fenced {
        way_back: bool,
    },
    /// The promotion has succeeded or was abandoned, and the writer's fence is being lifted.
    Opening,
    /// `to` takes the writes, and `from` is fenced.
    Promoted,
    /// With `forced`, the link leaves the record even if a side cannot be cleaned up.
    Removing {
        forced: bool,
    },
}

impl LinkState {
    pub fn is_setup(self) -> bool {
        matches!(self, Self::Publishing | Self::Subscribing { .. })
    }

    pub fn is_steady(self) -> bool {
        matches!(self, Self::Following | Self::Promoted)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Publishing => "publishing",
            Self::Published => "published",
            Self::Subscribing { .. } => "subscribing",
            Self::Copying => "copying",
            Self::Following => "following",
            Self::Preparing { .. } => "preparing",
            Self::Fenced { .. } => "fenced",
            Self::Opening => "opening",
            Self::Promoted => "promoted",
            Self::Removing { .. } => "removing",
        }
    }
}

/// The result of the last comparison of both sides.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Verified {
    pub at: WallTime,
    /// The first few tables that differ.
    pub differing: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Publication {
    pub databases: Vec<LinkedDatabase>,
    pub slot_position: Lsn,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkChange {
    Create(Link),
    /// Replaces the hosts, the password or the certificates of a server.
    ChangeSource {
        id: LinkId,
        address: ServerAddress,
    },
    Subscribe {
        id: LinkId,
        after: Option<Lsn>,
    },
    /// Moves the writes to `to`. With `way_back`, `from` then subscribes to `to`.
    Promote {
        id: LinkId,
        way_back: bool,
    },
    /// Opens `to` without a fence on `from`. It loses the commits that have not arrived.
    ForcePromote {
        id: LinkId,
    },
    /// Moves the writes back to `from`.
    HandBack {
        id: LinkId,
    },
    /// The work of the state at `revision` is done.
    Advance {
        id: LinkId,
        revision: u64,
        published: Option<Publication>,
    },
    /// The work of the state at `revision` has failed. That abandons a promotion; other work is repeated.
    Fail {
        id: LinkId,
        revision: u64,
        why: String,
    },
    NoteVerified {
        id: LinkId,
        differing: Vec<String>,
    },
    Remove {
        id: LinkId,
    },
    ForceRemove {
        id: LinkId,
    },
}

impl LinkChange {
    pub fn link(&self) -> LinkId {
        match self {
            Self::Create(Link { id, .. })
            | Self::Subscribe { id, .. }
            | Self::ChangeSource { id, .. }
            | Self::Promote { id, .. }
            | Self::ForcePromote { id }
            | Self::HandBack { id }
            | Self::Advance { id, .. }
            | Self::Fail { id, .. }
            | Self::NoteVerified { id, .. }
            | Self::Remove { id }
            | Self::ForceRemove { id } => *id,
        }
    }
}

impl Link {
    /// A link of all databases and all tables, in its first state.
    pub fn new(
        id: LinkId,
        name: String,
        purpose: Purpose,
        from: LinkEnd,
        to: ClusterId,
        secret: Secret,
        at: WallTime,
    ) -> Self {
        Self {
            id,
            name,
            purpose,
            from,
            to,
            secret,
            databases: Vec::new(),
            tables: BTreeSet::new(),
            superusers: BTreeSet::new(),
            created_at: at,
            state: LinkState::Publishing,
            revision: 1,
            writer: Side::From,
            streams: true,
            was_forced: false,
            failure: None,
            slot_position: None,
            verified: None,
        }
    }

    pub fn for_upgrade(id: LinkId, name: String, from: ClusterId, to: ClusterId, secret: Secret, at: WallTime) -> Self {
        Self::new(id, name, Purpose::Upgrade, LinkEnd::Cluster(from), to, secret, at)
    }

    /// `None` for a server outside the deployment.
    pub fn cluster_on(&self, side: Side) -> Option<ClusterId> {
        match (side, &self.from) {
            (Side::To, _) => Some(self.to),
            (Side::From, LinkEnd::Cluster(id)) => Some(*id),
            (Side::From, LinkEnd::Server(_)) => None,
        }
    }

    pub fn clusters(&self) -> impl Iterator<Item = ClusterId> {
        Side::BOTH.into_iter().filter_map(|side| self.cluster_on(side))
    }

    /// The cluster whose clients must wait: it is being fenced, or has just lost the writes.
    pub fn cluster_in_cutover(&self) -> Option<ClusterId> {
        match (self.state, &self.failure) {
            (LinkState::Fenced { .. }, _) => self.cluster_on(self.writer),
            (LinkState::Opening, None) => self.cluster_on(self.writer.other()),
            _ => None,
        }
    }

    pub fn server(&self) -> Option<&ServerAddress> {
        if let LinkEnd::Server(address) = &self.from { Some(address) } else { None }
    }

    /// The name of the link's schema and publication, and the prefix of its slots, subscriptions and roles.
    pub fn sql_name(&self) -> String {
        format!("pgstead_link_{}", self.id.short())
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Secret> {
        let of_server =
            self.server().into_iter().flat_map(|server| server.password.iter().chain(&server.client_key_pem));
        of_server.chain([&self.secret])
    }
}
