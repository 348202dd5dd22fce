//! The messages with which hosts measure their lines. Hosts of different builds exchange them, so they only ever gain fields.

use crate::network::calls::{Call, Raw};
use crate::network::peers::Lane;
use pgstead_types::NodeId;
use pgstead_types::network::directory::DirectoryVersion;
use pgstead_types::network::edges::EdgeStatus;
use pgstead_types::network::lines::LineSeen;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// The time limit of a ping, plus four round trips for a new connection. After it, a new connection is quicker than TCP's next try.
pub const PING: Call<Ping, Ping> =
    Call::new("/internal/ping", Duration::from_millis(1500)).on(Lane::Ping).plus_round_trips(4);
/// The request is the version that the caller holds. Hosts of earlier builds send none.
pub const DIRECTORY: Call<Option<DirectoryVersion>, Raw> = Call::new("/internal/directory", Duration::from_secs(5));

/// Enough for a note about a thousand hosts.
pub const PING_BYTES_MAX: usize = 256 << 10;

/// A ping, and also its answer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ping {
    /// The version of the directory that the sender can supply.
    pub directory: DirectoryVersion,
    /// Asks the receiver to measure its own lines for the next seconds, even in a deployment that otherwise sends no pings.
    pub wants_lines: bool,
    /// The stamp of the receiver's note that the sender holds.
    pub holds: u64,
    /// The sender's note with its stamp, unless the receiver holds it already.
    pub note: Option<(u64, Note)>,
}

/// What a host tells its peers about itself. It changes rarely, so most pings leave it out.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// Whether the host's gateway serves. `None` just after the daemon's start.
    pub serves: Option<bool>,
    /// The controller, if this node hears it and the controller has a quorum.
    pub controller: Option<NodeId>,
    pub lines: BTreeMap<NodeId, LineSeen>,
    /// Whether the gateways of other hosts serve, as far as this node has heard from those hosts themselves.
    pub gateways: BTreeMap<NodeId, bool>,
    /// Only from an edge, which sends no report to the controller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge: Option<EdgeStatus>,
}

impl Note {
    /// Identifies the note's content. Only the host that has made a stamp compares it.
    pub fn stamp(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        serde_json::to_vec(self).expect("a note is plain data").hash(&mut hasher);
        hasher.finish()
    }
}
