//! A cluster with a head instead of a leader, as the API shows it: its source or successor, and its lag.

use super::world::{cluster_named, member_ref};
use super::{MemberRef, World};
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Source, Successor};
use pgstead_types::report::following::FollowingSeen;
use pgstead_types::{Lsn, OperationId};
use serde::{Deserialize, Serialize};

/// The state of a standby cluster, or of a cluster that has stopped writing for a successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyView {
    /// The member that relays WAL to the others.
    pub head: MemberRef,
    /// The origin of the WAL, in words. `null` for a sealed cluster.
    pub source: Option<String>,
    /// The cluster or follower that may write after a sealed cluster.
    pub successor: Option<String>,
    /// The source's WAL that the head has not replayed. `null` while the source's position is unknown.
    pub lag_bytes: Option<u64>,
    /// Why the head gets no WAL.
    pub problem: Option<String>,
    /// A promotion that waits for the source to stop.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub promotion: Option<OperationId>,
}

/// The foreign server that a cluster was imported from. pgstead watches it until the import is finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportedView {
    /// Its hosts and ports, separated by commas.
    pub hosts: String,
    pub sslmode: String,
    pub ca_pem: Option<String>,
}

impl ImportedView {
    pub(super) fn of(world: &World<'_>, cluster: &ClusterRecord) -> Option<Self> {
        let address = &world.record.import_of(cluster.id)?.1.address;
        let (sslmode, ca_pem) = (address.sslmode.as_str().to_string(), address.root_cert_pem.clone());
        Some(Self { hosts: address.to_string(), sslmode, ca_pem })
    }
}

impl StandbyView {
    pub(super) fn of(world: &World<'_>, cluster: &ClusterRecord) -> Option<Self> {
        let head = cluster.head()?;
        let named = |id| format!("cluster {}", cluster_named(world.record, id).name);
        let seen = head_seen(world, cluster);
        let replayed = world.fresh(head.id).and_then(|seen| seen.report.as_standby()).map(|standby| standby.replayed);
        let source_end = seen.filter(|seen| seen.problem.is_none()).and_then(|seen| seen.source_end);
        Some(Self {
            head: member_ref(head),
            source: cluster.source().map(|source| match source {
                Source::Cluster(id) => named(*id),
                Source::Server(server) => server.address.to_string(),
                Source::Repository(from) if from.delay_ms > 0 => {
                    let delay = jiff::SignedDuration::from_millis(i64::try_from(from.delay_ms).unwrap_or(i64::MAX));
                    format!("{} in repository {}, delayed by {delay:#}", from.name, from.repository)
                }
                Source::Repository(from) => format!("{} in repository {}", from.name, from.repository),
            }),
            successor: cluster.seal.as_ref().map(|seal| match &seal.successor {
                Successor::Cluster(id) => named(*id),
                Successor::Follower(name) => format!("follower {name}"),
            }),
            lag_bytes: source_end.zip(replayed).map(|(end, replayed)| end.bytes_since(replayed).0),
            problem: seen.and_then(|seen| seen.problem.as_ref()).map(ToString::to_string),
            promotion: world.record.promotions.get(&cluster.id).map(|promotion| promotion.operation),
        })
    }

    /// The cluster's purpose, as the start of a sentence about its health.
    pub(super) fn in_words(&self) -> String {
        match (&self.source, &self.successor) {
            (Some(source), _) => format!("a standby cluster of {source}"),
            (None, successor) => {
                format!("it has stopped writing for {}", successor.as_deref().unwrap_or("a successor"))
            }
        }
    }
}

fn head_seen<'a>(world: &World<'a>, cluster: &ClusterRecord) -> Option<&'a FollowingSeen> {
    world.fresh(cluster.leadership.head()?)?.report.following.as_ref()
}

/// The end of the head's WAL, from which the members' lag is measured.
pub(super) fn head_end(world: &World<'_>, cluster: &ClusterRecord) -> Option<Lsn> {
    head_seen(world, cluster).map(|seen| seen.wal.end.lsn)
}

/// Whether the head gets all WAL that it should, although it has no WAL receiver.
pub(super) fn needs_no_stream(world: &World<'_>, cluster: &ClusterRecord) -> bool {
    matches!(cluster.source(), None | Some(Source::Repository(_)))
        && head_seen(world, cluster).is_some_and(|seen| seen.problem.is_none())
}
