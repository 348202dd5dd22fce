//! Begins the format versions of the record, and refuses an entry whose version has not begun.

use crate::access::sso::{SITES_OPTIONS, SsoChange};
use crate::access::tokens::AccessChange;
use crate::network::settings::NetworkChange;
use crate::projects::ProjectChange;
use crate::record::command::Command;
use crate::record::refusal::{Refusal, conflict};
use crate::record::{CONSOLE, FLEET, MOVING, OPERATOR, REGIONS, RIGHTS, RUNTIMES, Record, SESSIONS, SITES};
use crate::time::WallTime;

impl Command {
    /// The entry that begins a format version, and all earlier ones. Versions before [`SESSIONS`] begin with their first use.
    /// Each has a kind of its own, because an older voter must stop at it.
    pub fn begin_format(form: u32, at: WallTime) -> Option<Self> {
        Some(match form {
            SESSIONS => Self::KeepSessions { at },
            REGIONS => Self::Network { at, change: NetworkChange::Begin },
            CONSOLE => Self::BeginConsole { at },
            MOVING => Self::BeginMoving { at },
            FLEET => Self::BeginFleet { at },
            RUNTIMES => Self::BeginRuntimes { at },
            RIGHTS => Self::BeginRights { at },
            OPERATOR => Self::BeginOperator { at },
            SITES => Self::BeginSites { at },
            _ => return None,
        })
    }

    /// The format version that this entry needs, and the subject of its refusal. The daemon does not propose the entry before that
    /// version has begun, and the record refuses it. The keys of a spec have their versions in `spec/keys.rs`.
    pub fn format_needed(&self) -> Option<(u32, &'static str)> {
        Some(match self {
            Self::Image { .. } => (RUNTIMES, "an image"),
            Self::UpdateNode { node, .. } | Self::AdmitNode { node, .. } | Self::AdmitNodeWithKey { node, .. }
                if node.client_address.is_some() || !node.processor.is_default() =>
            {
                (SITES, "a node with an address for clients, or with another processor than x86_64")
            }
            Self::UpdateNode { node, .. } if !node.labels.is_empty() => (OPERATOR, "a node with labels"),
            Self::Network { change: NetworkChange::SetBalancer { balancer: Some(balancer) }, .. }
                if balancer.host_port.is_some() =>
            {
                (SITES, "a host port")
            }
            Self::Network { change: NetworkChange::SetBalancer { .. }, .. } => (OPERATOR, "support for balancers"),
            Self::Project {
                change: ProjectChange::Create { quotas, .. } | ProjectChange::SetQuotas { quotas, .. },
                ..
            } if quotas.isolated => (OPERATOR, "a project that allows only isolated clusters"),
            Self::AddRepository { repository, .. } if repository.location.is_azure_or_google() => {
                (OPERATOR, "a repository on Azure or Google Cloud Storage")
            }
            Self::Network {
                change: NetworkChange::AddWitnessToken { .. } | NetworkChange::AdmitWitness { .. },
                ..
            } => (OPERATOR, "a witness"),
            Self::Access { change: AccessChange::Sso { sso: SsoChange::Enable { provider }, .. }, .. }
                if provider.needs_sites_format() =>
            {
                (SITES, SITES_OPTIONS)
            }
            Self::Access { change: AccessChange::Sso { .. } | AccessChange::LogIn { .. }, .. } => {
                (OPERATOR, "single sign-on")
            }
            Self::RestoreCluster { restored, .. } if restored.accident().is_some() => {
                (SITES, "the undo of an accident")
            }
            Self::RestoreCluster { restored, .. } if restored.recovers.is_some() => (OPERATOR, "a table recovery"),
            Self::TableRecovery { .. } => (OPERATOR, "a table recovery"),
            Self::Patience { .. } => (SITES, "the patience"),
            Self::Pause { .. } => (OPERATOR, "a pause"),
            Self::Maintenance { .. } => (OPERATOR, "the maintenance of a host"),
            Self::ChangeCluster {
                change: crate::record::ClusterChange::ByHand { step: crate::record::ByHandStep::Request { .. }, .. },
                ..
            } => (OPERATOR, "an operation on one member"),
            _ => return None,
        })
    }
}

impl Record {
    /// Whether the record has applied an entry of this format version, or of a later one. A node of an older build cannot follow it any
    /// more. The record does not note the versions before [`crate::record::ACCESS`].
    pub fn has_format(&self, form: u32) -> bool {
        self.form >= form
    }

    pub fn check_format(&self, form: u32) -> Result<(), Refusal> {
        match self.has_format(form) {
            true => Ok(()),
            false => Err(conflict("this needs the current version of pgstead on every host; upgrade the hosts first")),
        }
    }

    /// For [`REGIONS`] and later versions. Each includes the earlier ones.
    pub(super) fn begin_format(&mut self, form: u32) {
        self.keep_sessions();
        self.form = self.form.max(form);
    }
}
