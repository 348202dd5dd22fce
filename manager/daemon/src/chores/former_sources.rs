//! Looks after a server that an import no longer follows: drops the import's slot there, and reports if the server takes writes
//! beside the promoted cluster.

use super::runner::{Chore, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::imports::ImportService;
use pgstead_replication::import::{drop_roles, drop_slot};
use pgstead_replication::remote::{Remote, RemoteError};
use pgstead_types::record::{Import, Lifecycle, Record, SourceChange};
use pgstead_types::server_address::HostPort;
use pgstead_types::{ClusterId, Finding, FindingCode};
use std::time::Duration;
use uuid::Uuid;

/// Each round is one login to each host.
const VISIT_EVERY: Duration = Duration::from_secs(5);

/// The outcome on one host.
struct Visit {
    primary: Option<HostPort>,
    failure: Option<RemoteError>,
}

#[derive(Default)]
pub struct FormerSource;

#[async_trait]
impl Chore for FormerSource {
    async fn step(&mut self, node: &NodeBackend, id: Uuid) -> Option<Next> {
        let (record, id) = (node.consensus.record(), ClusterId::from_uuid(id));
        let import = record.imports.get(&id).filter(|import| !record.is_importing(import))?;
        let visits = import.address.hosts.iter().map(|host| visit(&record, import, host));
        let visits = futures::future::join_all(visits).await;
        let finding = judge(&node.consensus.record(), import, &visits);
        if finding.is_none()
            && !record.clusters.contains_key(&import.cluster)
            && let Err(why) = node.change_source(id, SourceChange::ForgetImport).await
        {
            tracing::info!(cluster = %import.name, %why, "the end of the import was not recorded");
        }
        Some(Next::after(VISIT_EVERY).with(Vec::from_iter(finding)))
    }
}

async fn visit(record: &Record, import: &Import, host: &HostPort) -> Visit {
    let of_server = record.imports.values().filter(|other| other.system_identifier == import.system_identifier);
    let needs_roles = import.promoted || record.clusters.contains_key(&import.cluster) || of_server.count() > 1;
    let mut primary = None;
    let work = async {
        let server = Remote::connect(&import.address, host).await?;
        let identifier = server.value("identify it", "SELECT system_identifier FROM pg_control_system()").await?;
        // After an adoption, the old address leads to the cluster itself. A member's `cluster_name` is its incarnation.
        let name = server.value("identify it", "SHOW cluster_name").await?;
        let mut members = record.clusters.get(&import.cluster).into_iter().flat_map(|held| held.members.values());
        if identifier.as_ref() != Some(&import.system_identifier)
            || members.any(|it| Some(it.current().to_string()) == name)
        {
            return Ok(());
        }
        primary = (!server.is_in_recovery().await?).then(|| host.clone());
        drop_slot(&server, &import.slot).await?;
        if needs_roles { Ok(()) } else { drop_roles(&server).await }
    };
    let failure = work.await.err();
    Visit { primary, failure }
}

fn judge(record: &Record, import: &Import, visits: &[Visit]) -> Option<Finding> {
    let Import { name, slot, .. } = import;
    let finish = format!("`pgstead cluster import {name} --finish`");
    if !import.promoted {
        let why = visits.iter().find_map(|visit| visit.failure.as_ref())?;
        let message = format!(
            "the slot {slot} of the deleted import {name} may still keep WAL on its source: {why}. pgstead keeps trying until {finish}"
        );
        return Some(Finding::warning(FindingCode::SourceSlotLeft, message));
    }
    // After a demotion, the former source may rightly take the writes again.
    record.clusters.get(&import.cluster).filter(|held| held.lifecycle == Lifecycle::Active && held.head().is_none())?;
    let host = visits.iter().find_map(|visit| visit.primary.as_ref())?;
    let message = format!(
        "the former source {host} runs as a primary, and its commits never reach {name}. Stop it. If it is meant to run, {finish} ends this watch"
    );
    Some(Finding::error(FindingCode::SourceWritable, message).on_cluster(import.cluster))
}
