//! The forecast of a lock-out, and the work that is left after one.

use super::NodeRef;
use crate::schema::ToSchema;
use pgstead_types::WallTime;
use pgstead_types::record::{Exposed, Record};
use serde::{Deserialize, Serialize};

/// The consequences that the lock-out of a node would have now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LockOutCheckView {
    pub node: NodeRef,
    /// `null` for a node that was removed before.
    pub host: Option<String>,
    /// The node is locked out already, so the request would change nothing.
    pub locked_out: bool,
    /// The reasons to refuse the lock-out. Empty if it is allowed.
    pub refused: Vec<String>,
    /// The clusters that have a member on the node. Those that would stop come first.
    pub clusters: Vec<OutlookView>,
    /// The addresses that members, gateways and the API would refuse.
    pub denied: Vec<String>,
    pub warnings: Vec<String>,
}

/// The effect of a lock-out on one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutlookView {
    pub cluster: String,
    /// The cluster would take no writes until an operator acts.
    pub stops: bool,
    pub message: String,
}

/// The lock-outs, and everything that is still to be changed after them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposureView {
    /// The oldest comes first.
    pub lock_outs: Vec<LockOutView>,
    /// The most urgent comes first.
    pub entries: Vec<ExposedView>,
    /// The addresses that members, gateways and the API refuse. The entry `address:ADDRESS` lifts a denial.
    pub denied: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LockOutView {
    pub node: NodeRef,
    /// `null` for a node that was removed before.
    pub host: Option<String>,
    pub at: String,
}

/// A secret that is still to be changed, or other work after a lock-out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposedView {
    /// The kind and a name, such as `password:app/reporter`.
    pub id: String,
    /// `raft`, `unheard`, `sso`, `token`, `join_token`, `joins`, `connection_strings`, `ca`, `password`, `sql_passwords`, `source_login`, `ldap_passwords`,
    /// `follower`, `witness_key`, `tls_key`, `webhook`, `webhook_url`, `s3_key`, `host_s3_key` or `repository_key`. Kinds may be added.
    pub kind: String,
    pub cluster: Option<String>,
    /// The role, for a password.
    pub role: Option<String>,
    pub what: String,
    /// The next step, with its command.
    pub remedy: String,
    /// pgstead cannot see this change, so the entry stays until an operator closes it.
    pub needs_confirmation: bool,
}

impl ExposureView {
    pub fn new(record: &Record, now: WallTime) -> Self {
        let entry = |exposed: Exposed| ExposedView {
            id: exposed.id(),
            kind: exposed.kind.as_str().to_string(),
            cluster: exposed.cluster.and_then(|id| record.clusters.get(&id)).map(|held| held.spec.name.clone()),
            needs_confirmation: exposed.follow_up.is_some(),
            role: exposed.role,
            what: exposed.what,
            remedy: exposed.remedy,
        };
        let lock_outs = record.trust.lock_outs.all.iter().map(|lock_out| LockOutView {
            node: NodeRef { id: lock_out.node, name: lock_out.name.clone() },
            host: lock_out.host.clone(),
            at: lock_out.at.to_string(),
        });
        Self {
            lock_outs: lock_outs.collect(),
            entries: record.exposed(now).into_iter().map(entry).collect(),
            denied: record.trust.lock_outs.denied_addresses().iter().map(ToString::to_string).collect(),
        }
    }
}
