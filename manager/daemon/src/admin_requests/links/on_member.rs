//! The work for a link that needs a member's own host: its Unix socket, its files or its programs.

use crate::admin_requests::node_backend::NodeBackend;
use crate::member_state::instances::Instances;
use crate::network::calls::{Call, CallError, FOR_OPERATOR};
use crate::network::peers::PeerAddress;
use pgstead_replication::link::{self, DumpRequest, Table};
use pgstead_types::links::Link;
use pgstead_types::record::Leadership;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{ClusterId, MemberId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// Each request brings its own time limit.
pub const ASK: Call<Asked, Value> = Call::new("/internal/members/{member}/link", FOR_OPERATOR);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Asked {
    Admit(Link),
    Dismiss(Link),
    Dump(DumpRequest),
    Compare {
        source: ServerAddress,
        table: Table,
    },
    /// The login roles of a standby cluster whose passwords are stored as MD5.
    Md5Roles,
}

impl Asked {
    fn time_max(&self) -> Duration {
        match self {
            Self::Admit(_) | Self::Dismiss(_) => Duration::from_secs(60),
            Self::Md5Roles => Duration::from_secs(5),
            Self::Dump(_) => DumpRequest::TIME_MAX,
            Self::Compare { .. } => Duration::from_secs(24 * 3600),
        }
    }
}

pub async fn answer(instances: &Instances, member: MemberId, asked: Asked) -> Result<Value, String> {
    let config = instances.get(member)?.config();
    let done = match asked {
        Asked::Admit(link) => link::admit(&config, &link).await.map(Value::from),
        Asked::Dismiss(link) => link::dismiss(&config, &link).await.map(Value::from),
        Asked::Dump(asked) => link::dump_schema(&config, &asked).await.map(Value::from),
        Asked::Md5Roles => link::md5_roles(&config).await.map(Value::from),
        Asked::Compare { source, table } => {
            link::compare_with_standby(&config, &source, &table).await.map(|compared| json!(compared))
        }
    };
    done.map_err(|error| crate::error_chain::chain(&error))
}

impl NodeBackend {
    /// Asks the node of a cluster's leader, or of its head.
    pub(in crate::admin_requests) async fn ask_for_link<T: DeserializeOwned>(
        &self,
        cluster: ClusterId,
        asked: Asked,
    ) -> Result<T, String> {
        let record = self.consensus.record();
        let cluster = record.clusters.get(&cluster).ok_or("the cluster is deleted")?;
        let member = match (&cluster.leadership, &asked) {
            (Leadership::Following { head, .. }, Asked::Compare { .. } | Asked::Md5Roles) => cluster.members.get(head),
            _ => cluster.leader(),
        };
        let member = member.ok_or_else(|| format!("cluster {} has no leader", cluster.spec.name))?;
        let value = if member.node == self.consensus.node() {
            answer(&self.instances, member.id, asked).await?
        } else {
            let node = record.nodes.get(&member.node).ok_or("the member's node is removed")?;
            let call = ASK.of(member.id).within(asked.time_max());
            self.peers.ask(&PeerAddress::from(node), call, &asked).await.map_err(|error| match error {
                CallError::Line(why) => format!("node {} does not answer: {why}", node.name),
                other => other.to_string(),
            })?
        };
        pgstead_types::json::from_value(&value).map_err(|error| error.to_string())
    }
}
