//! The fields of an event for programs, as the API shows them.

use crate::schema::ToSchema;
use pgstead_types::access::changed_value::ChangedValue;
use pgstead_types::record::event_data::{EventData, NamedMember, Promised};
use pgstead_types::record::{EpochReason, EventRecord};
use pgstead_types::{BackupId, FindingCode, MemberId, NodeId, OperationId, Severity};
use serde::{Deserialize, Serialize};

/// An event has only the fields that its kind fills; docs/reference/events.md lists them. Later versions may add fields and values.
///
/// A change of leader has the events `epoch_began`, `leader_chosen`, `leader_promoted` and `leader_confirmed`, with the same `epoch`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventDataView {
    /// The member that the event is about. For `epoch_began` it is the leader that is replaced, and then the new leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub member: Option<MemberId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_name: Option<String>,
    /// The node that the event is about, or the member's node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub node: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    /// The cluster's epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The operation that began or ended with the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub operation: Option<OperationId>,
    /// The last confirmed leader before this change of leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub previous_leader: Option<MemberId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_leader_name: Option<String>,
    /// Why the epoch began, such as `node_lost`, `node_silent`, `postgres_ended`, `switchover`, `restart` or `forced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether the old leader was running, and could be stopped cleanly. It comes with `reason`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<bool>,
    /// When the controller got the last report from the node. Absent if this controller never got one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_report_at: Option<String>,
    /// When the replaced leader was last seen taking writes. If absent, the start of the outage is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_served_at: Option<String>,
    /// The earliest time at which the replaced leader is known to have taken no writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<String>,
    /// When its guard stopped Postgres because the lease had expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_expired_at: Option<String>,
    /// The members that had promised when the leader was chosen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub promises: Vec<PromiseView>,
    /// `requested`, `only_candidate`, `most_wal`, `equal_wal` or `others_passed_over`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_because: Option<String>,
    /// The end of the new leader's WAL when it was chosen, such as `16/B374D848`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lsn: Option<String>,
    /// The new leader's timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u32>,
    /// Whether the new leader may lack acknowledged commits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_have_lost: Option<bool>,
    /// The WAL that the new leader is known to lack. It may lack more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_bytes: Option<u64>,
    /// The finding's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub code: Option<FindingCode>,
    /// `warning` or `error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub severity: Option<Severity>,
    /// When the finding, or the node's absence, began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub backup: Option<BackupId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// `succeeded` or `failed`, for a backup, a restore drill or an operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// The Postgres role whose password was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Whether the role had no recorded password before, as when it is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_password: Option<bool>,
    /// The rights or quotas that the event grants or takes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangedValueView>,
    /// The name of the access token that the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The names of the tokens that a revocation has ended as descendants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub descendants: Vec<String>,
    /// The project whose tokens or quotas the event is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The action of an event of the audit, such as `drop database`. A refused request has its method and path here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The name or id of that action's object, or the object that was created again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// The id by which a repeated request follows that action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// That action's result, such as `requested`, `done` or `failed (invalid)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
}

/// One value before and after an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedValueView {
    /// Such as `scope`, `quotas.memory` or `roles.etl.member_of`.
    pub name: String,
    /// `null` if it was not set. A list is written in JSON.
    pub before: Option<String>,
    pub after: Option<String>,
}

/// A member's promise in an election, with the end of its WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PromiseView {
    #[schema(value_type = String, format = "uuid")]
    pub member: MemberId,
    pub member_name: String,
    pub timeline: u32,
    pub lsn: String,
    /// The WAL that it lacked, compared with the chosen leader. Absent if it had more, or was on another timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind_bytes: Option<u64>,
}

impl EventDataView {
    /// `None` if the event has no fields.
    pub(super) fn of(event: &EventRecord) -> Option<Self> {
        let data: EventData = event.data.as_deref()?.clone();
        let split = |member: Option<NamedMember>| member.map(|member| (member.id, member.name)).unzip();
        let (member, member_name) = split(data.member);
        let (previous_leader, previous_leader_name) = split(data.previous_leader);
        let chosen = data.position;
        let promise = |Promised { member, position }: Promised| PromiseView {
            member: member.id,
            member_name: member.name,
            timeline: position.timeline.0,
            lsn: position.lsn.to_string(),
            behind_bytes: chosen
                .filter(|chosen| chosen.timeline == position.timeline)
                .and_then(|chosen| chosen.lsn.0.checked_sub(position.lsn.0)),
        };
        let changed = |ChangedValue { name, before, after }| ChangedValueView { name, before, after };
        let (action, object, job, result) = match data.action {
            Some(action) => (Some(action.name), action.object, action.job, Some(action.result)),
            None => (None, data.object, None, None),
        };
        Some(Self {
            member,
            member_name,
            node: event.node,
            node_name: data.node_name,
            epoch: data.epoch.map(|epoch| epoch.0),
            operation: data.operation,
            previous_leader,
            previous_leader_name,
            reason: data.reason.and_then(reason_text),
            planned: data.reason.map(EpochReason::is_planned),
            last_report_at: data.last_report_at.map(|at| at.to_string()),
            last_served_at: data.outage.last_served_at.map(|at| at.to_string()),
            stopped_at: data.outage.stopped_at.map(|at| at.to_string()),
            lease_expired_at: data.outage.lease_expired_at.map(|at| at.to_string()),
            promises: data.promises.into_iter().map(promise).collect(),
            chosen_because: data.chosen_because.map(|because| because.as_str().to_string()),
            lsn: chosen.map(|position| position.lsn.to_string()),
            timeline: data.timeline.map(|timeline| timeline.0),
            may_have_lost: data.may_have_lost,
            lost_bytes: data.lost.map(|bytes| bytes.0),
            code: data.code,
            severity: data.severity,
            since: data.since.map(|at| at.to_string()),
            backup: data.backup,
            repository: data.repository,
            outcome: data.succeeded.map(|succeeded| if succeeded { "succeeded" } else { "failed" }.to_string()),
            took_ms: data.took_ms,
            role: data.role,
            first_password: data.first_password,
            changes: data.changes.into_iter().map(changed).collect(),
            token: data.token,
            descendants: data.descendants,
            project: data.project,
            action,
            object,
            job,
            result,
        })
    }
}

fn reason_text(reason: EpochReason) -> Option<String> {
    serde_json::to_value(reason).ok()?.as_str().map(String::from)
}
