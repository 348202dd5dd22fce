//! The minor version of Postgres that a cluster runs, and its last change.

use crate::ids::{ClusterId, OperationId};
use serde::{Deserialize, Serialize};

/// Versions are full numbers, such as `17.2`. All fields need the format version [`crate::record::MOVING`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MinorVersion {
    /// Members start from their host's copy of this version, instead of the installed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<String>,
    /// The versions before and after the last upgrade that succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgraded: Option<(String, String)>,
    /// The running upgrade, or else the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<MinorUpgrade>>,
    /// This cluster is the fork of that operation's rehearsal, and is deleted after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearses: Option<OperationId>,
}

impl MinorVersion {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn running(&self) -> Option<&MinorUpgrade> {
        self.upgrade.as_deref().filter(|upgrade| upgrade.phase != MinorPhase::Ended)
    }

    /// The versions whose copies the hosts must keep for this cluster.
    pub fn needed(&self) -> impl Iterator<Item = &String> {
        let running = self.running().filter(|upgrade| upgrade.image.is_none());
        let running = running.into_iter().flat_map(|upgrade| [&upgrade.from, &upgrade.to]);
        self.pinned.iter().chain(self.upgraded.iter().map(|(from, _)| from)).chain(running)
    }
}

/// A minor upgrade or its undo: a rehearsal on a fork, then a rolling restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MinorUpgrade {
    pub operation: OperationId,
    pub from: String,
    pub to: String,
    /// The image that has `to`, for a cluster that runs from an image. No copies are kept or pinned then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// `to` is a kept copy, not the installed version.
    pub undo: bool,
    pub fork: ClusterId,
    pub fork_name: String,
    /// The operation of the rolling restart. `None` if only a rehearsal was requested.
    pub restart: Option<OperationId>,
    /// The pinned version during the rehearsal, and after a failure.
    pub fallback: Option<String>,
    pub phase: MinorPhase,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl MinorUpgrade {
    /// The pinned version with which members run `to`.
    pub fn pin(&self) -> Option<String> {
        self.undo.then(|| self.to.clone())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MinorPhase {
    Forking,
    Rehearsing,
    Rehearsed,
    Restarting,
    Ended,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MinorChange {
    Begin(Box<MinorUpgrade>),
    Rehearsed {
        operation: OperationId,
        warnings: Vec<String>,
    },
    /// On the fork of a rehearsal: it stays for the user's own tests.
    KeepFork,
    Restart {
        operation: OperationId,
    },
    End {
        operation: OperationId,
        failure: Option<String>,
    },
    /// Sets the version of later starts, and restarts no member.
    Pin {
        operation: OperationId,
        version: Option<String>,
    },
}

/// The numbers of a version such as `17.2`, which sort as the versions do. `None` for a beta.
pub fn version_numbers(version: &str) -> Option<(u16, u16)> {
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
