//! A deployment as its API shows it, and waiting for it.

use crate::drill::aim::Hit;
use crate::drill::check::healthy_spread;
use crate::wait::until;
use anyhow::{anyhow, bail};
use pgstead_api::client::{Client, ClientError, Profile};
use pgstead_api::view::{AcceptedView, ClusterView, Health, MemberView, NodeView, OperationStateView};
use pgstead_api::{Code, SwitchoverBody};
use pgstead_types::survival::{Host, Part, Place, Spread};
use pgstead_types::{FindingCode, Severity, WallTime};
use std::collections::BTreeSet;
use std::time::Duration;

/// For a step that takes a second or two on an idle machine.
pub const STEP_TIME: Duration = Duration::from_secs(120);
/// A controller hands over at most every 5 s.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// `what` completes "waiting until".
pub async fn wait_for<T>(
    what: &str,
    patience: Duration,
    look: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    until(patience, look)
        .await
        .map_err(|(passed, seen)| anyhow!("gave up after {passed:.0?} of waiting until {what}: {seen}"))
}

pub struct Deployment {
    pub profile: Profile,
    pub api: Client,
    /// The name of the cluster that is drilled.
    pub cluster: String,
}

/// A cluster and the nodes, at one moment.
pub struct Scene {
    pub cluster: ClusterView,
    pub nodes: Vec<NodeView>,
}

impl Deployment {
    pub fn new(profile: Profile, cluster: &str) -> Result<Self, ClientError> {
        Ok(Self { api: Client::new(&profile)?, profile, cluster: cluster.to_string() })
    }

    pub async fn scene(&self) -> Result<Scene, ClientError> {
        Ok(Scene { nodes: self.api.nodes().await?, cluster: self.api.cluster(&self.cluster).await? })
    }

    pub async fn healthy_scene(&self) -> Result<Scene, String> {
        let scene = self.scene().await.map_err(|error| error.to_string())?;
        unwell(&scene.cluster, &scene.nodes).map_or(Ok(scene), Err)
    }

    /// The controller leaves a node that leads a cluster within seconds, and the next one has heard nobody at first. A drill that met
    /// that moment would find a healthy cluster unwell, or measure another failover than the usual one. This only waits; guards follow.
    pub async fn let_controller_settle(&self) {
        let settled = until(SETTLE_TIME, async || {
            let clusters = self.api.clusters().await.map_err(|error| error.to_string())?;
            let leaders: BTreeSet<_> = clusters.into_iter().filter_map(|cluster| Some(cluster.leader?.id)).collect();
            let nodes = self.healthy_scene().await?.nodes;
            let leads = |node: &NodeView| node.members.iter().any(|one| leaders.contains(&one.member.id));
            let stays = nodes.iter().any(|node| node.controller && !leads(node))
                || nodes.iter().filter(|node| node.votes).all(leads);
            stays.then_some(()).ok_or(String::new())
        });
        let _ = settled.await;
    }

    /// A client that does not ask the nodes that are hit: a frozen one would keep it waiting.
    pub fn api_beside(&self, nodes: &[NodeView], hit: &Hit) -> Result<Client, ClientError> {
        let server = |node: &NodeView| match node.host.contains(':') {
            true => format!("https://[{}]:{}", node.host, node.port),
            false => format!("https://{}:{}", node.host, node.port),
        };
        let servers = nodes.iter().filter(|node| !node.witness && !hit.contains(&node.name)).map(server).collect();
        Client::new(&Profile { servers, named: self.profile.servers.clone(), ..self.profile.clone() })
    }

    pub async fn finish(&self, accepted: AcceptedView, patience: Duration) -> anyhow::Result<()> {
        let ended = wait_for("the operation ends", patience, async || {
            let operation = self
                .api
                .operation(accepted.operation, Duration::from_secs(1))
                .await
                .map_err(|error| error.to_string())?;
            match operation.state {
                OperationStateView::Running => Err(operation.progress.unwrap_or_default()),
                OperationStateView::Succeeded | OperationStateView::Failed => Ok(operation.failure),
            }
        });
        match ended.await? {
            Some(why) => bail!("the operation failed: {why}"),
            None => Ok(()),
        }
    }

    /// Warnings are not overruled: it waits for a long transaction, as a careful operator would.
    pub async fn switch_over(&self, to: Option<String>) -> anyhow::Result<()> {
        let body = SwitchoverBody { to, ..SwitchoverBody::default() };
        let accepted = wait_for("a switchover is possible", STEP_TIME / 4, async || {
            match self.api.switchover(&self.cluster, &body, None).await {
                Err(error) if error.code() == Some(Code::Conflict) => Err(error.to_string()),
                answer => Ok(answer),
            }
        });
        self.finish(accepted.await??, 2 * STEP_TIME).await
    }

    pub async fn wait_restorable(&self, moment: WallTime, patience: Duration) -> anyhow::Result<()> {
        let reaches = async || {
            let backups = self.api.cluster(&self.cluster).await.map_err(|error| error.to_string())?.backups;
            let until = backups.into_iter().find_map(|one| one.restorable).ok_or("it has no backup")?.until;
            WallTime::parse(&until).is_ok_and(|until| until > moment).then_some(()).ok_or(format!("it reaches {until}"))
        };
        wait_for("the repository has all WAL", patience, reaches).await
    }
}

pub fn is_reachable(node: &NodeView) -> bool {
    node.observed.as_ref().is_some_and(|seen| seen.reachable)
}

pub fn member_on<'a>(cluster: &'a ClusterView, node: &NodeView) -> Option<&'a MemberView> {
    cluster.members.iter().find(|member| member.node.id == node.id)
}

/// Why the cluster must not get a fault now.
pub fn unwell(cluster: &ClusterView, nodes: &[NodeView]) -> Option<String> {
    let is_joining = |node: &&NodeView| node.findings.iter().any(|finding| finding.code == FindingCode::NotVotingYet);
    if cluster.health != Health::Healthy {
        Some(cluster.why.clone())
    } else if let Some(finding) = cluster.findings.iter().find(|finding| finding.severity == Severity::Error) {
        Some(finding.message.clone())
    } else if cluster.operation.is_some() || cluster.sync_set.becoming.is_some() {
        Some("a change of it is under way".to_string())
    } else {
        let missed = nodes.iter().find(|node| is_joining(node) || (node.votes && !is_reachable(node)));
        missed.map(|node| format!("node {} should vote and does not", node.name))
    }
}

/// Of a cluster that is not [`unwell`].
pub fn spread(cluster: &ClusterView, nodes: &[NodeView]) -> Spread {
    let host = |node: &NodeView| Host {
        name: node.name.clone(),
        place: Place { region: node.region.clone(), zone: node.zone.clone() },
        votes: node.votes,
        part: member_on(cluster, node).map_or(Part::NoMember, MemberView::part),
        reachable: is_reachable(node),
        serves: member_on(cluster, node).is_some_and(MemberView::is_well),
    };
    // Each node gets a rule of its own, because a `Host` has no labels.
    let rule = |node: &NodeView| {
        let labels = node.labels.iter().cloned().collect();
        (node.name.clone(), pgstead_types::spec::HostRule::of(&cluster.spec.hosts, &node.name, &labels))
    };
    let spec = pgstead_types::spec::ClusterSpec { hosts: nodes.iter().map(rule).collect(), ..cluster.spec.clone() };
    healthy_spread(&spec, nodes.iter().map(host).collect())
}
