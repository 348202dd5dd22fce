//! Asks a member's node for its running queries or top statements, or to cancel a query.

use super::node_backend::NodeBackend;
use crate::member_state::instances::Instances;
use crate::network::calls::{Call, FOR_OPERATOR};
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::queries::QueryService;
use pgstead_types::MemberId;
use pgstead_types::queries::{CancelAsked, CancelObstacle, CancelOutcome, QueriesSeen, StatementsSeen};
use pgstead_types::record::MemberRecord;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// Longer than the three calls of 2 s that the first reading of the statements may take.
const NODE_TIME_MAX: Duration = Duration::from_secs(7);

pub const ASK: Call<Asked, Value> = Call::new("/internal/members/{member}/queries", FOR_OPERATOR);

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Asked {
    Queries,
    Statements,
    Cancel(CancelAsked),
}

/// Answers for a member on this node.
pub async fn answer(instances: &Instances, member: MemberId, asked: Asked) -> Result<Value, String> {
    match asked {
        Asked::Queries => Ok(json!(instances.queries(member).await?)),
        Asked::Statements => Ok(json!(instances.top_statements(member).await?)),
        Asked::Cancel(asked) => {
            let outcome = instances.get(member)?.cancel_query(asked).await;
            instances.forget_queries(member);
            Ok(json!(outcome.map_err(|error| crate::error_chain::chain(&error))?))
        }
    }
}

impl NodeBackend {
    async fn ask_member<T: DeserializeOwned>(&self, member: &MemberRecord, asked: Asked) -> Result<T, Rejected> {
        let name = &member.name;
        let not_asked = |why: &str| Rejected::Conflict { why: format!("{name} cannot be asked: {why}") };
        // A cancel that has reached the node may take effect although its answer is lost.
        let failed = |why: String| match asked {
            Asked::Cancel(_) => Rejected::Unknown { why: format!("{name} did not confirm the cancel: {why}") },
            Asked::Queries | Asked::Statements => not_asked(&why),
        };
        let call = async {
            if member.node == self.consensus.node() {
                return answer(&self.instances, member.id, asked).await.map_err(failed);
            }
            match self.ask_node(member.node, ASK.of(member.id), &asked).await {
                Ok(Some(value)) => Ok(value),
                Ok(None) => Err(not_asked("its host runs an earlier version of pgstead; upgrade it first")),
                Err(Rejected::Unreachable { .. }) => Err(not_asked("its node is unreachable; name another member")),
                Err(Rejected::Unknown { why } | Rejected::Conflict { why } | Rejected::Internal { why }) => {
                    Err(failed(why))
                }
                Err(other) => Err(other),
            }
        };
        let late = |_| failed(format!("its node did not answer within {} s", NODE_TIME_MAX.as_secs()));
        let value = tokio::time::timeout(NODE_TIME_MAX, call).await.map_err(late)??;
        pgstead_types::json::from_value(&value).map_err(|error| Rejected::Internal { why: error.to_string() })
    }
}

#[async_trait]
impl QueryService for NodeBackend {
    async fn list_queries(&self, member: &MemberRecord) -> Result<QueriesSeen, Rejected> {
        self.ask_member(member, Asked::Queries).await
    }

    async fn top_statements(&self, member: &MemberRecord) -> Result<StatementsSeen, Rejected> {
        self.ask_member(member, Asked::Statements).await
    }

    async fn cancel_query(&self, member: &MemberRecord, asked: CancelAsked) -> Result<CancelOutcome, Rejected> {
        let outcome: CancelOutcome = self.ask_member(member, Asked::Cancel(asked)).await?;
        if outcome != CancelOutcome::Refused(CancelObstacle::Direct) {
            return Ok(outcome);
        }
        // The member's node must not signal this backend. A gateway that sends the cancel itself withholds a false success.
        let seen = self.list_queries(member).await?;
        let judged = seen.backends.iter().find(|backend| backend.pid == asked.pid).map(|backend| asked.judge(backend));
        match judged.unwrap_or(CancelOutcome::Gone) {
            CancelOutcome::Signalled => {}
            other => return Ok(other),
        }
        let (pid, instead) = (asked.pid, "If the query still runs, end its backend (--end)");
        match self.cancel_at_gateway(member.id, pid).await {
            Ok(true) => Ok(CancelOutcome::Signalled),
            Ok(false) => {
                Err(Rejected::Conflict { why: format!("no gateway has a client for backend {pid}. {instead}") })
            }
            Err(why) => Err(Rejected::Unknown { why: format!("no gateway confirmed the cancel: {why}. {instead}") }),
        }
    }
}
