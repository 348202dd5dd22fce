//! The client's calls about the sessions at the gateways.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::view::{ChangedView, GatewaySessionsView};

/// Which sessions to list.
#[derive(Clone, Copy, Debug)]
pub enum SessionsAsked<'a> {
    All,
    /// Only those that a switchover to this member would end.
    EndedBySwitchoverTo(&'a str),
    EndedByRestart,
}

impl Client {
    pub async fn sessions(&self, cluster: &str, asked: SessionsAsked<'_>) -> Result<GatewaySessionsView, ClientError> {
        let query = match asked {
            SessionsAsked::All => String::new(),
            SessionsAsked::EndedBySwitchoverTo(member) => format!("?ended_by_switchover_to={}", encode(member)),
            SessionsAsked::EndedByRestart => "?ended_by_restart=true".to_string(),
        };
        self.get(&format!("/v1/clusters/{}/sessions{query}", encode(cluster))).await
    }

    pub async fn end_session(&self, cluster: &str, session: &str) -> Result<ChangedView, ClientError> {
        self.drop(&format!("/v1/clusters/{}/sessions/{}", encode(cluster), encode(session))).await
    }
}
