//! Collects the sessions of clients from all members of a cluster.

use super::node_backend::NodeBackend;
use super::objects::OBJECTS;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::spec::clients::{ClusterSessions, SessionSeen};
use std::time::Duration;

/// How long a member gets to list its sessions. One silent host must not hide the sessions of the others.
const LISTING_TIME_MAX: Duration = Duration::from_secs(5);

impl NodeBackend {
    pub(crate) async fn client_sessions(&self, cluster: &ClusterRecord) -> ClusterSessions {
        let asked = cluster.members.values().map(|member| self.sessions_of(member));
        let mut all = ClusterSessions::default();
        for (member, answer) in cluster.members.values().zip(futures::future::join_all(asked).await) {
            match answer {
                Ok(sessions) => all.listed.extend([(member.name.clone(), sessions)]),
                Err(why) => all.unknown.extend([(member.name.clone(), why)]),
            }
        }
        all
    }

    async fn sessions_of(&self, member: &MemberRecord) -> Result<Vec<SessionSeen>, String> {
        match tokio::time::timeout(LISTING_TIME_MAX, self.ask_for_sessions(member)).await {
            Ok(Ok(ObjectsAnswer::Sessions(sessions))) => Ok(sessions),
            Ok(Ok(_)) => Err("its node sent an unexpected answer".to_string()),
            Ok(Err(why)) => Err(why),
            Err(_) => Err(format!("it did not answer within {} s", LISTING_TIME_MAX.as_secs())),
        }
    }

    async fn ask_for_sessions(&self, member: &MemberRecord) -> Result<ObjectsAnswer, String> {
        if member.node == self.consensus.node() {
            return self.instances.objects(member.id, &ObjectsAsked::ListSessions).await;
        }
        let answer = self.ask_node(member.node, OBJECTS.of(member.id), &ObjectsAsked::ListSessions).await;
        answer.map_err(|why| why.to_string())?.ok_or_else(|| "its host runs an earlier version of pgstead".to_string())
    }
}
