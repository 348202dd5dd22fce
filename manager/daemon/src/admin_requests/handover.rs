//! Moves a cluster's writes between deployments. Each request asks the other side, lets `pgstead_core::handover` decide, and records the
//! step at the revision that it has seen.

use super::node_backend::NodeBackend;
use crate::member::followers;
use async_trait::async_trait;
use pgstead_api::audit::context::will_accept;
use pgstead_api::backend::Rejected;
use pgstead_api::followers::HandoverService;
use pgstead_core::handover::{Obstacle, check_follow, decide_demotion};
use pgstead_replication::remote::Remote;
use pgstead_types::handover::{DataLoss, Published, SHOW_PUBLISHED};
use pgstead_types::record::MemberRecord;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, HandoverStep, MOVING, Refusal, ServerSource, Source,
};
use pgstead_types::server_address::{HostPort, ServerAddress};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, OperationId, Secret, Tick, WallTime};
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// How long a request waits for an obstacle to pass. It stays below the time limit of a forwarded request.
const PATIENCE: Duration = Duration::from_secs(20);
const AGAIN: Duration = Duration::from_millis(50);
/// After the first gateway's answer, the others get this long to show a newer record. A dead host must not prolong the pause.
const OTHERS_TIME_MAX: Duration = Duration::from_millis(200);

#[async_trait]
impl HandoverService for NodeBackend {
    async fn create_following(
        &self,
        spec: ClusterSpec,
        source: ServerSource,
        owner_password: Secret,
    ) -> Result<(ClusterId, OperationId), Rejected> {
        self.ensure_format(MOVING, "a standby cluster").await?;
        let published = ask_source(&source.address).await.map_err(conflict)?;
        let mut new = self.checked_cluster(spec, |record, spec| record.check_project(None, spec)).await?;
        self.check_may_follow(&new.members, &published)?;
        new.secrets.owner_password = owner_password;
        let (id, operation, source) = (new.id, new.operation, Source::Server(Box::new(source)));
        will_accept(operation, id);
        self.propose(Command::CreateStandby { at: WallTime::now(), cluster: Box::new(new), source, restored: None })
            .await?;
        Ok((id, operation))
    }

    async fn demote(&self, id: ClusterId, to: &str) -> Result<OperationId, Rejected> {
        let record = self.consensus.record();
        if let Some(link) = record.links_of(id).next() {
            return Err(conflict(format!(
                "the link {0} cannot move to another deployment; run `pgstead link remove {0}` first",
                link.name
            )));
        }
        let to = &*resolve_successor(&record, &self.cluster(id)?, to)?;
        let (operation, began) = (new_operation(id), Tick::now());
        loop {
            let cluster = self.cluster(id)?;
            if let Some(seal) = cluster.seal.as_ref().filter(|_| cluster.demoted_to() == Some(to)) {
                return Ok(seal.operation);
            }
            let members = followers::observe(&self.peers, &self.consensus.record(), &cluster).await;
            let step = decide_demotion(&cluster, to, &Vec::from_iter(members.into_values()), operation);
            if self.try_record(&cluster, step, began).await? {
                return Ok(operation);
            }
        }
    }

    async fn follow(&self, id: ClusterId, source: ServerSource, loss: DataLoss) -> Result<(), Rejected> {
        self.ensure_format(MOVING, "a standby cluster").await?;
        let (published, began) = (ask_source(&source.address).await.map_err(conflict)?, Tick::now());
        loop {
            let cluster = self.cluster(id)?;
            self.check_may_follow(cluster.members.values(), &published)?;
            let has_stopped = cluster.leadership.head().is_some();
            let step = check_follow(&cluster, &published, loss).map(|()| match has_stopped {
                true => HandoverStep::Follow { source: Box::new(source.clone()), loss },
                false => {
                    let operation = OperationId::from_uuid(Uuid::now_v7());
                    HandoverStep::Demote { operation, to: published.name.clone(), successor: None }
                }
            });
            if self.try_record(&cluster, step, began).await? && has_stopped {
                return Ok(());
            }
        }
    }
}

impl NodeBackend {
    fn check_may_follow<'m>(
        &self,
        members: impl IntoIterator<Item = &'m MemberRecord>,
        source: &Published,
    ) -> Result<(), Rejected> {
        let record = self.consensus.record();
        record.processor_of(members).map_or(Ok(()), |own| source.check_processor(own)).map_err(conflict)
    }

    /// Promotes a demoted cluster itself.
    pub(super) async fn take_demotion_back(
        &self,
        cluster: &ClusterRecord,
        loss: DataLoss,
    ) -> Result<OperationId, Rejected> {
        if let (Some(to), DataLoss::Refused) = (cluster.demoted_to(), loss) {
            return Err(conflict(format!(
                "{} was demoted, and {to} may take writes. To get them back, follow {to} and demote it. If {to} is lost or will never \
                 be promoted, give --accept-loss",
                cluster.spec.name
            )));
        }
        let operation = new_operation(cluster.id);
        let step = HandoverStep::TakeBack { operation };
        self.change(cluster.id, Some(cluster.revision), ClusterChange::Handover { step }).await.map(|()| operation)
    }

    /// Returns false, after a pause, if the caller should decide again.
    async fn try_record(
        &self,
        cluster: &ClusterRecord,
        step: Result<HandoverStep, Obstacle>,
        began: Tick,
    ) -> Result<bool, Rejected> {
        let is_patient = Tick::now().since(began) < PATIENCE;
        match step {
            Ok(step) => match self.change(cluster.id, Some(cluster.revision), ClusterChange::Handover { step }).await {
                Err(Rejected::Refused(Refusal::StaleRevision { .. })) if is_patient => {}
                recorded => return recorded.map(|()| true),
            },
            Err(Obstacle::NotYet(_)) if is_patient => {}
            Err(Obstacle::NotYet(why) | Obstacle::Refused(why)) => return Err(conflict(why)),
        }
        tokio::time::sleep(AGAIN).await;
        Ok(false)
    }
}

/// Returns a follower's name, or the id of a standby cluster that follows the repository. A cluster of this deployment may be given by name.
fn resolve_successor(
    record: &pgstead_types::record::Record,
    cluster: &ClusterRecord,
    to: &str,
) -> Result<String, Rejected> {
    let named = to.parse::<ClusterId>().ok().and_then(|id| record.clusters.get(&id)).or(record.cluster_named(to));
    let Some(named) = named.filter(|_| !cluster.followers.all.contains_key(to)) else { return Ok(to.to_string()) };
    match named.source() {
        Some(Source::Repository(from)) if from.cluster == cluster.id => Ok(named.id.to_string()),
        _ => Err(conflict(format!("{to} is no follower of {}, and does not follow its repository", cluster.spec.name))),
    }
}

fn new_operation(cluster: ClusterId) -> OperationId {
    let operation = OperationId::from_uuid(Uuid::now_v7());
    will_accept(operation, cluster);
    operation
}

fn conflict(why: String) -> Rejected {
    Rejected::Conflict { why }
}

/// Asks all gateways of the source at once, and returns the newest answer.
pub(super) async fn ask_source(address: &ServerAddress) -> Result<Published, String> {
    let mut asked: JoinSet<_> = address.hosts.iter().map(|host| ask_gateway(address.clone(), host.clone())).collect();
    let (mut answers, mut failures, mut limit) = (Vec::new(), Vec::new(), PATIENCE);
    while let Ok(Some(Ok(answer))) = tokio::time::timeout(limit, asked.join_next()).await {
        match answer {
            Ok(answer) => {
                answers.push(answer);
                limit = OTHERS_TIME_MAX;
            }
            Err(why) => failures.push(why),
        }
    }
    failures.sort();
    let newest = answers.into_iter().max_by_key(|answer| answer.revision);
    newest.ok_or_else(|| format!("no gateway of the source answers this follower ({})", failures.join("; ")))
}

async fn ask_gateway(address: ServerAddress, host: HostPort) -> Result<Published, String> {
    let remote = Remote::connect(&address, &host).await.map_err(|why| why.to_string())?;
    let text = remote.value("ask for the source's seal", SHOW_PUBLISHED).await.map_err(|why| why.to_string())?;
    let published = serde_json::from_str::<Published>(&text.unwrap_or_default()).ok();
    let published = published.filter(|source| pgstead_types::spec::check_name("cluster name", &source.name).is_ok());
    published.ok_or_else(|| format!("the answer of {host} is not understood"))
}
