//! Asks a standby cluster's source whether it still takes writes.

use crate::admin_requests::handover::ask_source;
use crate::admin_requests::node_backend::NodeBackend;
use pgstead_core::SourceSeen;
use pgstead_replication::import::observe_hosts;
use pgstead_types::record::{ClusterRecord, Source};

impl NodeBackend {
    pub(crate) async fn observe_source(&self, cluster: &ClusterRecord) -> SourceSeen {
        match cluster.source() {
            Some(Source::Server(server)) if !server.is_pgstead => {
                SourceSeen::Hosts(observe_hosts(&server.address).await)
            }
            Some(Source::Repository(source)) => self.observe_repository(cluster, source).await,
            Some(Source::Server(server)) => match ask_source(&server.address).await {
                Ok(published) => pgstead_core::handover::judge_source(cluster, &published),
                Err(why) => SourceSeen::Unknown { why },
            },
            _ => SourceSeen::Unknown { why: "the source shows no seal".to_string() },
        }
    }
}
