//! Clusters that begin with the data of others: what is to be forked is found or taken first, and recorded with the fork.

mod seeds;

use super::context::{NODES_AGAIN, NodeBackend, internal, node_of};
use super::memory::forks::{Begun, FORK_TIME_MAX};
use crate::storage::SnapshotRequest;
use futures::FutureExt;
use pgstead_api::backend::{Accepted, Backend, ForkAsked, ForkOf, Rejected};
use pgstead_core::{PlacementRequest, place};
use pgstead_types::record::{Command, Forked, OperationKind, OperationRecord, Record, TakesPlace};
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{ClusterId, NodeId, OperationId, SnapshotId, Tick, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// A node that copies may be out of reach for so long.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// What a fork is to be.
#[derive(Clone, Debug)]
pub(crate) enum Becomes {
    Itself,
    /// It takes the place of the cluster that asked for it, which is called so from then on.
    Source {
        operation: OperationId,
        kept_as: String,
    },
}

impl NodeBackend {
    /// `of`: the cluster whose spec it has, and whose data but for a snapshot of another one.
    pub(crate) async fn make_fork(
        &self,
        of: ClusterId,
        asked: ForkAsked,
        becomes: Becomes,
    ) -> Result<Accepted, Rejected> {
        let held = self.cluster(of)?;
        let source = match &asked.of {
            ForkOf::Member(_) => of,
            ForkOf::Snapshot(_, snapshot) => snapshot.cluster,
        };
        held.check_active()?;
        self.cluster(source)?.check_active()?;
        let first_node = match &asked.of {
            ForkOf::Member(member) => node_of(&held, *member)?,
            ForkOf::Snapshot(node, _) => *node,
        };
        let (spec, secrets) = match becomes {
            Becomes::Itself => (fork_spec(&held.spec, &asked.name, asked.members), None),
            // Clients are to find it as they left the other one.
            Becomes::Source { .. } => (taker_spec(&held.spec, &asked.name), Some(held.secrets.clone())),
        };
        let of_now = matches!(asked.of, ForkOf::Member(_));
        // An older state has no standbys with as much of it, and a standby may have less than the others.
        let of_leader = matches!(&asked.of, ForkOf::Member(member) if held.leadership.leader() == Some(*member));
        // What its standbys have could not stream from a Postgres with another identifier.
        let seeds_fit = of_leader && !asked.renumbered;
        let nowhere = BTreeSet::new();
        let fork =
            |beside| PlacementRequest::Fork { of: source, first: first_node, major: held.postgres_major, beside };
        self.await_nodes(|record, facts| place(record, facts, &spec, fork(&nowhere)).refused.is_none()).await;
        // Whoever asks again may have asked while the first one waited.
        if let Some(id) = asked.id
            && let Some(made) = self.begun_before(id, &asked.name).await
        {
            return made;
        }
        // Not before the nodes were waited for: a controller that has just begun knows of no standby.
        let beside = match self.controller.view().filter(|_| seeds_fit) {
            Some(view) => seeds::beside(&held, &view.observed),
            None => BTreeSet::new(),
        };
        // Whatever speaks against it is found before anything is copied.
        let mut new = self.new_cluster(spec, fork(&beside))?;
        if asked.keeps_passwords && secrets.is_none() {
            new.secrets.roles.known.clone_from(&held.secrets.roles.known);
        }
        let takes_place = secrets.is_some();
        new.secrets = secrets.unwrap_or(new.secrets);
        new.id = asked.id.unwrap_or(new.id);
        let Some(first) = new.members.first().map(|member| member.id) else {
            return Err(Rejected::Invalid { why: "a cluster needs a member".into() });
        };
        let accepted = Accepted { operation: new.operation, cluster: new.id };
        let backend = self.clone();
        let cluster = Box::new(new);
        let (id, name) = (asked.id, asked.name.clone());
        let make = async move {
            let verifiers = if takes_place { backend.present_passwords(&held).await } else { None };
            let further = cluster.members[1..].to_vec();
            let seeds = backend.take_seeds(&held, &beside, &further).await;
            let snapshot = match backend.forked(source, asked.of).await {
                Ok(snapshot) => snapshot,
                Err(why) => {
                    backend.discard_seeds(&further, &seeds).await;
                    return Err(why);
                }
            };
            let forked = Forked {
                cluster: source,
                name: held.spec.name,
                member: snapshot.member,
                snapshot: snapshot.id,
                taken: snapshot.created,
                first,
                keeps_passwords: asked.keeps_passwords,
                renumbered: asked.renumbered,
                seeds: seeds.clone(),
                begins_on: None,
                verifiers,
            };
            let at = WallTime::now();
            let command = match becomes {
                Becomes::Itself => Command::ForkCluster { at, cluster, forked },
                Becomes::Source { operation, kept_as } => {
                    Command::RollBackCluster { at, cluster, forked, takes_place: TakesPlace { operation, of, kept_as } }
                }
            };
            let recorded = backend.propose(command).await.map(drop);
            // What was taken for it alone; where nobody knows whether it was recorded, its time ends by itself.
            let is_not_made = |why: &Rejected| {
                matches!(why, Rejected::Refused(_) | Rejected::NotController | Rejected::NoQuorum { .. })
            };
            if of_now && recorded.as_ref().is_err_and(is_not_made) {
                backend.discard_unused(first_node, snapshot.id).await;
                backend.discard_seeds(&further, &seeds).await;
            }
            recorded.map(|()| accepted)
        };
        // It goes on where whoever asked has gone: a snapshot may be a copy.
        let begun = async { tokio::spawn(make).await.map_err(internal).and_then(|recorded| recorded) };
        match id {
            Some(id) => self.outcome(id, &name, self.forks.first(id, begun.boxed().shared())).await,
            None => begun.await,
        }
    }

    /// What came of the same fork, if it was asked for already.
    pub(crate) async fn begun_before(&self, id: ClusterId, name: &str) -> Option<Result<Accepted, Rejected>> {
        if let Some(made) = creation_of(&self.consensus.record(), id, name) {
            return Some(Ok(made));
        }
        Some(self.outcome(id, name, self.forks.of(id)?).await)
    }

    async fn outcome(&self, id: ClusterId, name: &str, begun: Begun) -> Result<Accepted, Rejected> {
        let why = match begun.await {
            Err(why) => why,
            made => return made,
        };
        // It may have been recorded all the same, or by another controller.
        if let Some(made) = creation_of(&self.consensus.record(), id, name) {
            return Ok(made);
        }
        let ends = matches!(
            why,
            Rejected::Unknown { .. }
                | Rejected::NotController
                | Rejected::NoQuorum { .. }
                | Rejected::Unreachable { .. }
                | Rejected::Internal { .. }
        );
        // Whoever asks again has it tried again.
        if ends {
            self.forks.forget(id);
        }
        Err(why)
    }

    async fn discard_unused(&self, node: NodeId, snapshot: SnapshotId) {
        if let Err(why) = self.remove_snapshot(node, snapshot).await {
            tracing::warn!(%snapshot, %why, "cannot remove the snapshot of a fork that was not created");
        }
    }

    /// What is there to be forked, and where it is; a snapshot is taken only of a member that is asked for as it is now.
    async fn forked(&self, source: ClusterId, of: ForkOf) -> Result<SnapshotSeen, Rejected> {
        match of {
            ForkOf::Snapshot(_, snapshot) => Ok(snapshot),
            ForkOf::Member(member) => {
                let asked = SnapshotRequest {
                    id: SnapshotId::from_uuid(Uuid::now_v7()),
                    cluster: source,
                    member,
                    keep_s: Some(FORK_TIME_MAX.as_secs()),
                    fork: true,
                    orphan: None,
                };
                let node = node_of(&self.cluster(source)?, member)?;
                let begun = Tick::now();
                let mut copying = None;
                loop {
                    let now = Tick::now();
                    let answer = self.ask_snapshot(node, asked).await;
                    match &answer {
                        // A copy that takes longer than an answer may: asked for again, it is the same one.
                        Err(Rejected::Unknown { .. }) if now.since(begun) < FORK_TIME_MAX => {
                            copying = Some(Tick::now())
                        }
                        Err(Rejected::Unreachable { .. })
                            if copying.is_some_and(|heard| now.since(heard) < SILENCE_MAX) => {}
                        _ => return answer,
                    }
                    tokio::time::sleep(NODES_AGAIN).await;
                }
            }
        }
    }
}

/// As another controller may have recorded it.
fn creation_of(record: &Record, cluster: ClusterId, name: &str) -> Option<Accepted> {
    let creates = |held: &&OperationRecord| {
        held.cluster == cluster && held.cluster_name == name && held.kind == OperationKind::CreateCluster
    };
    record.operations.values().find(creates).map(|held| Accepted { operation: held.id, cluster })
}

/// What the source asks for, but for what is a fork's own: by default it has one member, and takes no snapshots and no backups.
pub(crate) fn fork_spec(source: &ClusterSpec, name: &str, members: u8) -> ClusterSpec {
    let mut settings = source.settings.clone();
    // A fork has none of them, until somebody gives it some.
    settings.retain(|name, _| !name.eq_ignore_ascii_case("max_logical_replication_workers"));
    ClusterSpec {
        name: name.to_string(),
        members,
        repositories: BTreeSet::new(),
        build_from: None,
        survive: if members == source.members { source.survive } else { Default::default() },
        sync_replicas: source.sync_replicas.filter(|_| members == source.members),
        zones_min: source.zones_min.filter(|zones| *zones <= members),
        snapshots: SnapshotSchedule::Off,
        settings,
        ..source.clone()
    }
}

/// All that the source asks for, but for workers of subscriptions. Its schedule of snapshots comes with its place.
pub(crate) fn taker_spec(source: &ClusterSpec, name: &str) -> ClusterSpec {
    let mut settings = source.settings.clone();
    // Its subscriptions would take changes before they are disabled.
    settings.retain(|name, _| !name.eq_ignore_ascii_case("max_logical_replication_workers"));
    ClusterSpec { name: name.to_string(), snapshots: SnapshotSchedule::Off, settings, ..source.clone() }
}
