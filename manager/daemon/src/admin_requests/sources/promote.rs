//! Checks and records an operator's request for a promotion. Every obstacle is named here, while the source still runs.

use crate::admin_requests::links::on_member::Asked;
use crate::admin_requests::node_backend::{NodeBackend, earlier_version};
use crate::network::calls::{Call, FOR_OPERATOR};
use pgstead_api::backend::Rejected;
use pgstead_api::imports::{ImportService, PromoteBody};
use pgstead_core::{Cutover, Observed, SourceSeen, obstacles_since_import};
use pgstead_replication::import::{has_standby_signal, read_facts};
use pgstead_replication::remote::Remote;
use pgstead_types::record::{ClusterRecord, Import, Promotion, SITES, SourceChange};
use pgstead_types::{ClusterId, OperationId, WallTime, software};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

pub const MINIMUMS: Call<(), BTreeMap<String, u64>> = Call::new("/internal/members/{member}/minimums", FOR_OPERATOR);

/// The operator's time for stopping the source.
const REQUEST_LIFETIME: Duration = Duration::from_secs(15 * 60);

impl NodeBackend {
    pub(super) async fn request_promotion(
        &self,
        id: ClusterId,
        asked: PromoteBody,
    ) -> Result<(OperationId, Vec<String>), Rejected> {
        let (record, cluster) = (self.consensus.record(), self.cluster(id)?);
        let earlier = record.promotions.get(&id);
        if let Some(electing) = earlier.filter(|_| cluster.following.is_none()) {
            return Ok((electing.operation, Vec::new()));
        }
        if cluster.demoted_to().is_some() {
            return Ok((self.take_demotion_back(&cluster, asked.accept_data_loss.into()).await?, Vec::new()));
        }
        cluster.check_promotable()?;
        let source = self.observe_source(&cluster).await;
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        // A pending request has seen the source run, unless it accepted loss.
        // An adoption has had its checks before it stopped the source.
        let is_checked = earlier.is_some_and(|earlier| !earlier.accepts_data_loss) || asked.source_stopped_at.is_some();
        let obstacle = match &source {
            _ if asked.source_stopped_at.is_some() => source.why_writable(),
            SourceSeen::Writable { why } => Some(why.clone()),
            _ if asked.accept_data_loss || is_checked => None,
            _ => Cutover { cluster: &cluster, observed: &view.observed, policy: &self.policy }.obstacle(&source),
        };
        obstacle.map_or(Ok(()), |why| Err(refused(why)))?;
        let mut warnings = match record.imports.get(&id).filter(|_| source.primary_position().is_some()) {
            Some(import) => {
                check_running_source(&self.consensus.record(), import, &cluster, &view.observed, false).await?
            }
            None => Vec::new(),
        };
        let limits = self.limits_of_head(&cluster).await?;
        match self.roles_that_cannot_log_in(&cluster).await {
            Ok(None) => {}
            Ok(Some(why)) if !asked.accept_data_loss && !is_checked => return Err(refused(why)),
            Ok(Some(why)) | Err(why) => warnings.push(why),
        }
        let raised = cluster.limits_to_raise(&limits).into_iter();
        warnings.extend(raised.map(|(name, value)| format!("the spec now has {name} = {value}, as the source has")));
        // The old primary's directory joins last. It has the logical slots, and its host has the clients.
        let is_adoption = asked.source_stopped_at.is_some() && record.has_format(SITES);
        let newest = cluster.members.values().max_by_key(|member| (member.name.len(), &member.name));
        let promotion = Promotion {
            operation: earlier.map_or_else(|| OperationId::from_uuid(Uuid::now_v7()), |earlier| earlier.operation),
            source_reached: source.primary_position().or(asked.source_stopped_at).unwrap_or_default(),
            accepts_data_loss: asked.accept_data_loss,
            expires: WallTime::now().plus(REQUEST_LIFETIME),
            preferred: newest.filter(|_| is_adoption).map(|member| member.id),
        };
        self.change_source(id, SourceChange::RequestPromotion { promotion, limits }).await?;
        Ok((promotion.operation, warnings))
    }

    /// The checks of a request, for an adoption. It pauses Patroni and stops the source itself, and makes its request only then.
    pub(super) async fn check_cutover(&self, cluster: &ClusterRecord) -> Result<(), Rejected> {
        cluster.check_promotable()?;
        let (record, source) = (self.consensus.record(), self.observe_source(cluster).await);
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        if let Some(import) = record.imports.get(&cluster.id) {
            check_running_source(&record, import, cluster, &view.observed, true).await?;
        }
        // A primary without standbys is its cluster's first member.
        if cluster.members.is_empty() {
            return Ok(());
        }
        let obstacle = Cutover { cluster, observed: &view.observed, policy: &self.policy }.obstacle(&source);
        obstacle.map_or(Ok(()), |why| Err(refused(why)))
    }

    /// A standby cluster has its source's passwords, and rules for clients of its own.
    async fn roles_that_cannot_log_in(&self, cluster: &ClusterRecord) -> Result<Option<String>, String> {
        let roles: Vec<String> = self
            .ask_for_link(cluster.id, Asked::Md5Roles)
            .await
            .map_err(|why| format!("the roles' passwords were not checked: {why}"))?;
        let locked_out: Vec<String> =
            roles.into_iter().filter(|role| !cluster.spec.clients.methods.contains_key(role)).collect();
        Ok((!locked_out.is_empty()).then(|| {
            format!(
                "these roles have MD5 passwords, and could not log in: {} (give them the method md5 in [clients], or store their \
                 passwords as SCRAM on the source)",
                locked_out.join(", ")
            )
        }))
    }

    async fn limits_of_head(&self, cluster: &ClusterRecord) -> Result<BTreeMap<String, u64>, Rejected> {
        let head =
            cluster.head().filter(|_| !cluster.begins()).ok_or_else(|| refused("it has no copy of its source yet"))?;
        if head.node == self.consensus.node() {
            return self.instances.standby_minimums(head.id).await.map_err(refused);
        }
        self.ask_node(head.node, MINIMUMS.of(head.id), &()).await?.ok_or_else(earlier_version)
    }
}

/// Checks the source again, because it may have got new roles or extensions since the copy. Returns warnings.
async fn check_running_source(
    record: &pgstead_types::record::Record,
    import: &Import,
    cluster: &ClusterRecord,
    observed: &Observed,
    will_pause_patroni: bool,
) -> Result<Vec<String>, Rejected> {
    let primary = Remote::connect_to_primary(&import.address).await.map_err(refused)?;
    let mut facts = read_facts(&import.address, &primary).await.map_err(refused)?;
    facts.is_patroni_paused |= will_pause_patroni;
    let obstacles = obstacles_since_import(&cluster.spec, &facts, &import.allowed_superusers);
    let mut obstacles: Vec<String> = obstacles.iter().map(|one| format!("{} ({})", one.problem, one.remedy)).collect();
    let own = format!("pgstead_{}", cluster.id.as_uuid().simple());
    for (_, slot) in facts.importers.iter().filter(|(sender, _)| **sender != own) {
        obstacles.push(format!(
            "another import follows the source by the slot {slot}, and could be promoted too (delete that cluster first)"
        ));
    }
    for member in cluster.members.values() {
        let installed = observed.nodes.get(&member.node).and_then(|seen| seen.report.software.as_ref());
        let lacking = installed.and_then(|installed| {
            software::named(&record.lacks(&cluster.spec, installed, facts.major, &facts.software))
        });
        obstacles.extend(lacking.map(|lacking| format!("the host of {} lacks {lacking} (install it)", member.name)));
    }
    if !obstacles.is_empty() {
        return Err(refused(obstacles.join("; ")));
    }
    let warning = format!(
        "{} would start again as a second primary; create standby.signal in its data directory",
        primary.host()
    );
    let mut warnings = if has_standby_signal(&primary).await.map_err(refused)? { Vec::new() } else { vec![warning] };
    if facts.standbys >= import.address.hosts.len() {
        warnings
            .push("the source has standbys that its address does not list, so pgstead cannot watch them".to_string());
    }
    if facts.standbys > 0 && !facts.has_patroni {
        warnings.push("pause every program that would promote a standby of the source, such as repmgr".to_string());
    }
    Ok(warnings)
}

fn refused(why: impl std::fmt::Display) -> Rejected {
    Rejected::Conflict { why: format!("the cluster is not promoted: {why}") }
}
