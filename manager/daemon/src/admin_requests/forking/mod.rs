//! Creates forks, which are new clusters that begin with another cluster's data. The snapshot is found or taken first, and is recorded with
//! the fork.

mod catch_up;
mod scheduled_jobs;
mod seeds;

use super::in_progress::forks::{Begun, FORK_TIME_MAX};
use super::node_backend::{NODES_AGAIN, NodeBackend, internal, node_of};
use crate::storage::SnapshotRequest;
use crate::tasks;
use futures::FutureExt;
use pgstead_api::backend::{Accepted, Backend, ForkAsked, ForkOf, Rejected};
use pgstead_core::{PlacementRequest, place};
use pgstead_types::record::{Command, Forked, OperationKind, OperationRecord, RIGHTS, Record, TakesPlace};
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::archive::without_command;
use pgstead_types::spec::gateway::GatewaySpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{ClusterId, NodeId, OperationId, SnapshotId, Tick, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// How long a node that is copying a snapshot may be unreachable before the fork fails.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Whether a fork becomes an independent cluster or, in a rollback, replaces its source.
#[derive(Clone, Debug)]
pub(crate) enum Becomes {
    Itself,
    /// The fork replaces the source cluster, which is then kept aside under the name `kept_as`.
    Source {
        operation: OperationId,
        kept_as: String,
    },
    /// The rehearsal of an upgrade runs on the fork.
    Rehearsal {
        operation: OperationId,
    },
    /// The fork follows the source cluster, is upgraded to `major`, and replaces it.
    Upgraded {
        operation: OperationId,
        major: u16,
    },
}

impl NodeBackend {
    /// Forks the cluster `of`. The fork gets its spec from `of`, and its data too, unless the snapshot belongs to another cluster.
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
        let origin = self.cluster(source)?;
        match (&becomes, &asked.of) {
            (Becomes::Itself, _) if held.is_kept_by_upgrade() && self.consensus.record().has_format(RIGHTS) => {}
            (Becomes::Source { .. }, ForkOf::Snapshot(_, snapshot)) if origin.is_kept_by_upgrade() => {
                let why = format!(
                    "a rollback cannot cross a major upgrade; `pgstead cluster fork {} NAME --snapshot {}` gives that data",
                    origin.spec.name, snapshot.id
                );
                return Err(Rejected::Conflict { why });
            }
            _ => held.check_active().and(origin.check_active())?,
        }
        let first_node = match &asked.of {
            ForkOf::Member(member) => node_of(&held, *member)?,
            ForkOf::Snapshot(node, _) => *node,
        };
        let (mut spec, secrets) = match becomes {
            Becomes::Itself => (fork_spec(&held.spec, &asked.name, asked.members), None),
            // A rollback keeps the replaced cluster's passwords and certificates, so that clients can still connect.
            Becomes::Source { .. } => (taker_spec(&held.spec, &asked.name), Some(held.secrets.clone())),
            Becomes::Rehearsal { .. } => (rehearsal_spec(&held.spec, &asked.name), None),
            Becomes::Upgraded { .. } => {
                let settings = without_command(&held.spec.settings);
                (ClusterSpec { settings, ..taker_spec(&held.spec, &asked.name) }, Some(held.secrets.clone()))
            }
        };
        let of_now = matches!(asked.of, ForkOf::Member(_));
        // Seeds need a fork of the leader's current state. Standbys may be ahead of an older snapshot, or of another standby.
        let of_leader = matches!(&asked.of, ForkOf::Member(member) if held.leadership.leader() == Some(*member));
        // A standby's snapshot cannot stream from a fork that gets a new system identifier.
        let seeds_fit = of_leader && !asked.renumbered;
        let nowhere = BTreeSet::new();
        // An upgraded cluster needs the new version's extensions, and prefers the hosts of the cluster that it replaces.
        let (major, hosts) = match becomes {
            Becomes::Upgraded { major, .. } => (major, Some(held.members.values().map(|member| member.node).collect())),
            _ => (held.postgres_major, None::<BTreeSet<NodeId>>),
        };
        let rehearses = held.planned.minor.upgrade.as_ref().is_some_and(|upgrade| Some(upgrade.fork) == asked.id);
        if rehearses {
            scheduled_jobs::stop_old_pg_cron(&mut spec, self.pg_cron_in_rehearsal(&held, first_node).as_deref());
        }
        let is_repair = rehearses || !matches!(becomes, Becomes::Itself);
        let fork = |beside| PlacementRequest::Fork { of: source, first: first_node, major, beside, is_repair };
        self.await_nodes(|record, facts| place(record, facts, &spec, fork(&nowhere)).refused.is_none()).await;
        // Check whether this fork request is a client's retry only after waiting for the nodes' reports, because the retry may have arrived
        // while the original request was still waiting for them.
        if let Some(id) = asked.id
            && let Some(made) = self.begun_before(id, &asked.name).await
        {
            return made;
        }
        // Choose the standbys whose snapshots will seed the fork only after the nodes have reported. A newly elected controller knows no
        // standbys before that.
        let beside = match self.controller.view().filter(|_| seeds_fit) {
            Some(view) => seeds::beside(&held, &view.observed),
            None => BTreeSet::new(),
        };
        // Run all checks before any data is copied.
        let catch_up = self.plan_catch_up(&held, &asked).await?;
        let mut new = self.new_cluster(spec, fork(hosts.as_ref().unwrap_or(&beside)))?;
        new.postgres_major = held.postgres_major;
        if matches!(becomes, Becomes::Itself) {
            self.consensus.record().check_project(None, &new.spec)?;
        }
        if asked.keeps_passwords && secrets.is_none() {
            new.secrets.roles.known.clone_from(&held.secrets.roles.known);
        }
        let takes_place = matches!(becomes, Becomes::Source { .. });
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
                catch_up,
                verifiers,
            };
            let at = WallTime::now();
            let command = match becomes {
                Becomes::Itself => Command::ForkCluster { at, cluster, forked },
                Becomes::Rehearsal { operation } | Becomes::Upgraded { operation, .. } => {
                    Command::ForkForUpgrade { at, operation, cluster, forked }
                }
                Becomes::Source { operation, kept_as } => {
                    Command::RollBackCluster { at, cluster, forked, takes_place: TakesPlace { operation, of, kept_as } }
                }
            };
            let recorded = backend.propose(command).await.map(drop);
            // If the fork was certainly not recorded, remove the snapshots taken for it. If the outcome is unknown, they expire later.
            let is_not_made = |why: &Rejected| {
                matches!(why, Rejected::Refused(_) | Rejected::NotController | Rejected::NoQuorum { .. })
            };
            if of_now && recorded.as_ref().is_err_and(is_not_made) {
                backend.discard_unused(first_node, snapshot.id).await;
                backend.discard_seeds(&further, &seeds).await;
            }
            recorded.map(|()| accepted)
        };
        // Spawn the work, so that it continues if the client disconnects. A snapshot may be a long copy.
        let make = pgstead_api::audit::context::carried(make);
        let begun = async { tasks::spawn(make).await.map_err(internal).and_then(|recorded| recorded) };
        match id {
            Some(id) => self.outcome(id, &name, self.forks.first(id, begun.boxed().shared())).await,
            None => begun.await,
        }
    }

    /// Returns the outcome of an earlier request for the same fork, if there was one.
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
        // The fork request failed, but the fork may be in the record anyway, or another controller may have recorded it. Then report
        // success.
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
        // Forget a transient failure, so that a repeated request tries the fork again.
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

    /// Returns the snapshot to fork. A fork of a member's current state takes a new snapshot first.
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
                        // The node is still copying data for the snapshot, which can outlast the request's timeout. Ask again: a request
                        // with the same id waits for the same copy.
                        Err(Rejected::Unknown { .. }) if now.since(begun) < FORK_TIME_MAX => {
                            copying = Some(Tick::now())
                        }
                        Err(Rejected::Unreachable { .. })
                            if copying.is_some_and(|last_answer| now.since(last_answer) < SILENCE_MAX) => {}
                        _ => return answer,
                    }
                    tokio::time::sleep(NODES_AGAIN).await;
                }
            }
        }
    }
}

/// Finds the operation that created this cluster in the record. Another controller may have recorded it.
fn creation_of(record: &Record, cluster: ClusterId, name: &str) -> Option<Accepted> {
    let creates = |held: &&OperationRecord| {
        held.cluster == cluster && held.cluster_name == name && held.kind == OperationKind::CreateCluster
    };
    record.operations.values().find(creates).map(|held| Accepted { operation: held.id, cluster })
}

/// Returns a fork's spec: the source's spec with the given name and member count, and without scheduled snapshots, backups or `archive_command`.
pub(crate) fn fork_spec(source: &ClusterSpec, name: &str, members: u8) -> ClusterSpec {
    let mut settings = without_command(&source.settings);
    // A fork has no logical replication workers until an operator sets some, so that its subscriptions consume no changes.
    settings.retain(|name, _| !name.eq_ignore_ascii_case("max_logical_replication_workers"));
    let is_same_size = members == source.members;
    ClusterSpec {
        name: name.to_string(),
        members,
        warm: 0,
        // A fork of another size cannot keep the counts of `members_in`, but its data must stay within those regions.
        regions: if is_same_size { source.regions.clone() } else { source.regions_for_copies() },
        members_in: if is_same_size { source.members_in.clone() } else { Default::default() },
        leader_regions: if is_same_size { source.leader_regions.clone() } else { Vec::new() },
        hosts: if is_same_size { source.hosts.clone() } else { Default::default() },
        repositories: BTreeSet::new(),
        build_from: None,
        survive: if is_same_size { source.survive } else { Default::default() },
        sync_replicas: source.sync_replicas.filter(|_| is_same_size),
        zones_min: source.zones_min.filter(|zones| *zones <= members),
        snapshots: SnapshotSchedule::Off,
        // A copy has other clients than its source, and often one member and another memory size.
        autoscale: Default::default(),
        // The server names lead to the source, often through a load balancer that knows only the source's ports.
        tls: Default::default(),
        // No firewall could keep clients from the copy, which may have old data and old passwords.
        gateway: GatewaySpec { shared_port: !source.gateway.own_ports, edges: false, ..source.gateway.clone() },
        settings,
        ..source.clone()
    }
}

/// Every upgrade begins with a rehearsal, which must not run the jobs of production a second time.
fn rehearsal_spec(source: &ClusterSpec, name: &str) -> ClusterSpec {
    let mut spec = fork_spec(source, name, 1);
    if spec.setting("shared_preload_libraries").is_some_and(|libraries| libraries.contains("pg_cron")) {
        spec.settings.insert("cron.launch_active_jobs".to_string(), "off".to_string());
    }
    spec
}

/// Returns the spec for a cluster that will replace `source`. Scheduled snapshots are off in it: the new cluster takes over the snapshot
/// schedule of `source` at the moment of the replacement.
pub(crate) fn taker_spec(source: &ClusterSpec, name: &str) -> ClusterSpec {
    let mut settings = without_command(&source.settings);
    // Keep logical replication workers off in the new cluster. Otherwise the subscriptions in its copied data would consume their
    // publishers' changes before pgstead has disabled those subscriptions.
    settings.retain(|name, _| !name.eq_ignore_ascii_case("max_logical_replication_workers"));
    ClusterSpec { name: name.to_string(), snapshots: SnapshotSchedule::Off, settings, ..source.clone() }
}
