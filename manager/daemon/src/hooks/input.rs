//! What a hook is told: JSON on its standard input, and the main fields in its environment. It holds no secret.

use pgstead_types::hooks::{PRE_STOP_TIME_MAX, StopCause};
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{ClusterId, Epoch, MemberId};
use serde::Serialize;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Hook {
    RoleChange,
    PreStop,
}

impl Hook {
    pub(super) const ALL: [Self; 2] = [Self::RoleChange, Self::PreStop];

    pub(super) const fn file_name(self) -> &'static str {
        match self {
            Self::RoleChange => "role-change",
            Self::PreStop => "pre-stop",
        }
    }

    pub(super) const fn time_max(self) -> Duration {
        match self {
            Self::RoleChange => Duration::from_secs(60),
            Self::PreStop => PRE_STOP_TIME_MAX,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    Leader,
    Standby,
    /// The cluster serves no clients: it was deleted and can be undeleted, or a rollback has replaced it.
    Stopped,
    Removed,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Input {
    pub(super) hook: Hook,
    pub(super) cluster: String,
    pub(super) cluster_id: ClusterId,
    pub(super) member: String,
    pub(super) member_id: MemberId,
    pub(super) node: String,
    pub(super) role: Role,
    /// The role of the previous `role-change` for this member since the daemon started.
    pub(super) previous_role: Option<Role>,
    pub(super) epoch: Epoch,
    pub(super) leader: Option<Leader>,
    /// The members' port, on which this member's Postgres listens.
    pub(super) port: u16,
    /// For `pre-stop`: `switchover`, `restart` or `removal`.
    pub(super) reason: Option<&'static str>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Leader {
    member: String,
    node: String,
    host: String,
}

impl Input {
    /// The input of `role-change` for a member of a confirmed cluster.
    pub(super) fn of(record: &Record, cluster: &ClusterRecord, member: &MemberRecord) -> Self {
        let leader = cluster.leadership.leader().and_then(|id| cluster.members.get(&id));
        let described = leader.and_then(|leader| {
            let node = record.nodes.get(&leader.node)?;
            Some(Leader { member: leader.name.clone(), node: node.name.clone(), host: node.host.clone() })
        });
        Self {
            hook: Hook::RoleChange,
            cluster: cluster.spec.name.clone(),
            cluster_id: cluster.id,
            member: member.name.clone(),
            member_id: member.id,
            node: record.nodes.get(&member.node).map_or_else(|| member.node.to_string(), |node| node.name.clone()),
            role: if leader.is_some_and(|leader| leader.id == member.id) { Role::Leader } else { Role::Standby },
            previous_role: None,
            epoch: cluster.epoch,
            leader: described,
            port: cluster.ports.postgres,
            reason: None,
        }
    }

    pub(super) fn before_stop(self, cluster: &ClusterRecord, cause: StopCause) -> Self {
        let reason = match cause {
            StopCause::Switchover { .. } if cluster.restart.is_none() => "switchover",
            StopCause::Switchover { .. } | StopCause::Restart { .. } => "restart",
            StopCause::Removal => "removal",
            StopCause::ByHand { operation } => {
                let task = cluster.planned.by_hand.running.values().find(|task| task.operation == operation);
                task.map_or("restart", |task| task.action.as_str())
            }
        };
        Self { hook: Hook::PreStop, reason: Some(reason), ..self }
    }

    /// The same member after its cluster has stopped serving it.
    pub(super) fn ended_as(self, role: Role) -> Self {
        Self { role, leader: None, ..self }
    }

    /// The fields that a shell script needs most, so that it needs no JSON parser.
    pub(super) fn environment(&self) -> Vec<(String, String)> {
        let fields = serde_json::json!(self);
        let variable = |name: &str| {
            let value = &fields[name];
            let text = value.as_str().map(str::to_string).or_else(|| value.as_u64().map(|number| number.to_string()));
            (format!("PGSTEAD_HOOK_{}", name.to_ascii_uppercase()), text.unwrap_or_default())
        };
        ["cluster", "member", "role", "epoch", "reason"].map(variable).into()
    }
}
