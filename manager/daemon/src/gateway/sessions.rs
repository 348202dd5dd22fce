//! Asks all gateway processes of this node for their sessions and counters.

use super::health::GatewayHealth;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use pgstead_gateway::processes::{self, SessionPage, Slot};
use pgstead_types::routes::session_list::SessionCounters;
use pgstead_types::{Bytes, ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most sessions in one node's list. It is the default of `connections_max`, and makes less than 1 MiB of JSON.
const SESSIONS_MAX: usize = 2000;
/// Longer than a gateway takes to probe the sessions for a list.
const ANSWER_TIME: Duration = Duration::from_secs(4);
/// A stopped gateway must not make the scrape of all other metrics fail.
const COUNTERS_TIME: Duration = Duration::from_secs(1);

/// The sessions of one cluster at one node's gateway.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSessions {
    pub page: SessionPage,
    /// Why the list may lack sessions.
    pub incomplete: Option<String>,
}

async fn within<T>(limit: Duration, asking: impl Future<Output = std::io::Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(limit, asking).await {
        Ok(answer) => answer.map_err(|error| format!("a gateway process did not answer: {error}")),
        Err(_) => Err(format!("a gateway process did not answer within {} s", limit.as_secs())),
    }
}

/// Returns true as soon as one answer is true, so a silent gateway delays no other. Returns false only if every answer is false.
pub async fn any_found<F: Future<Output = Result<bool, String>>>(asking: Vec<F>) -> Result<bool, String> {
    let (mut answers, mut found) = (FuturesUnordered::from_iter(asking), Ok(false));
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(why) => found = Err(why),
        }
    }
    found
}

impl GatewayHealth {
    pub async fn list_sessions(&self, cluster: ClusterId) -> NodeSessions {
        let mut all = NodeSessions::default();
        if self.table.borrow().serving().is_some_and(|(_, known)| known.hello.slot.is_none()) {
            all.incomplete =
                Some("its gateway runs an earlier version of pgstead, which ends all sessions at a switchover".into());
        }
        let ask = |slot| within(ANSWER_TIME, processes::list_sessions(&self.state_dir, slot, cluster, SESSIONS_MAX));
        for answer in join_all(Slot::all().map(ask)).await {
            match answer {
                Ok(None) => {}
                Ok(Some(page)) => {
                    all.page.sessions.extend(page.sessions);
                    all.page.left_out += page.left_out;
                }
                Err(why) => all.incomplete = Some(why),
            }
        }
        all.page.shorten(SESSIONS_MAX);
        all
    }

    /// Returns whether the session existed.
    pub async fn end_session(&self, cluster: ClusterId, id: u32) -> Result<bool, String> {
        within(ANSWER_TIME, processes::end_session(&self.state_dir, cluster, id)).await
    }

    /// Returns whether a session had this backend.
    pub async fn cancel_backend(&self, cluster: ClusterId, member: MemberId, pid: u32) -> Result<bool, String> {
        let ask = |slot| within(ANSWER_TIME, processes::cancel_backend(&self.state_dir, slot, cluster, member, pid));
        let asking = Vec::from_iter(Slot::all().map(ask));
        any_found(asking).await
    }

    /// Sets the clusters' byte rates, and returns the bytes that each process has relayed. A process that does not answer is left out.
    pub async fn limit_bytes(
        &self,
        per_second: &BTreeMap<ClusterId, Bytes>,
    ) -> BTreeMap<Slot, BTreeMap<ClusterId, Bytes>> {
        let ask = |slot| async move {
            Some((
                slot,
                within(COUNTERS_TIME, processes::limit_bytes(&self.state_dir, slot, per_second.clone()))
                    .await
                    .ok()??,
            ))
        };
        join_all(Slot::all().map(ask)).await.into_iter().flatten().collect()
    }

    /// The counters of each process that answers.
    pub async fn count_sessions(&self) -> Vec<(Slot, BTreeMap<ClusterId, SessionCounters>)> {
        let ask = |slot| async move {
            Some((slot, within(COUNTERS_TIME, processes::count_sessions(&self.state_dir, slot)).await.ok()??))
        };
        join_all(Slot::all().map(ask)).await.into_iter().flatten().collect()
    }
}
