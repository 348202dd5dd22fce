//! Reports a member's part in a major upgrade. The old leader reports its logical slots, and the new leader runs `ANALYZE`.

use crate::error_chain::chain;
use crate::member::context::NodeContext;
use crate::member::periodic::Periodic;
use crate::member::surroundings;
use crate::member_state::durable_notes::Notes;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::UpgradeError;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{MemberReport, PostgresSeen};
use pgstead_types::upgrades::{CarriedSlot, ConversionSeen, Handover, Obstacle, Upgrade, UpgradeStage};
use pgstead_types::{ClusterId, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// `ANALYZE` is repeated after a broken connection. After this many failures it is left to the operator.
const ANALYZE_ATTEMPTS_MAX: u32 = 3;
/// The leader disconnects the consumers of its slots when it admits the copy. A subscriber is back within 5 s.
const RECONNECT_TIME: Duration = Duration::from_secs(15);
/// The shortest time between two searches for obstacles on the leader.
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct UpgradeWatch {
    handover: Option<Handover>,
    search: Periodic<Handover>,
    /// When the leader first saw an obstacle for this copy.
    hindered: Option<(ClusterId, Tick)>,
    analyzing: Periodic<Result<Vec<Obstacle>, UpgradeError>>,
    attempts: u32,
    has_tidied: bool,
    /// The tables on which `ANALYZE` has failed, once it has ended.
    analyzed: Option<Vec<Obstacle>>,
}

impl UpgradeWatch {
    pub async fn look(
        &mut self,
        context: &NodeContext,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        notes: &Notes,
        seen: &MemberReport,
        wake: &Arc<Notify>,
    ) -> Option<Box<ConversionSeen>> {
        let Some(conversion) = cluster.conversion.as_ref().filter(|it| it.stage != UpgradeStage::Ended) else {
            // The old standbys would start a WAL receiver twenty times a second, beside `pg_upgrade`.
            let seal = cluster.sealed_at().filter(|_| cluster.is_sealed_for_upgrade());
            if seal.zip(seen.as_standby()).is_some_and(|(seal, standby)| standby.replayed > seal.lsn)
                && let Ok(instance) = instance.on_host()
                && let Err(error) = instance.expect_no_wal(&seen.postgres).await
            {
                tracing::warn!(cluster = %cluster.spec.name, error = %chain(&error), "cannot slow its WAL receiver down");
            }
            let record = context.consensus.record();
            let handover = self.hand_over(context, instance, record.running_upgrade_of(cluster.id)?, seen, wake).await;
            return Some(Box::new(ConversionSeen { handover, ..ConversionSeen::default() }));
        };
        let mut report = notes.get().conversion.clone().unwrap_or_default();
        if conversion.stage == UpgradeStage::Analyzing && seen.as_primary().is_some() {
            self.analyze(instance);
            report.is_analyzed = self.analyzed.is_some();
            report.obstacles.extend(self.analyzed.iter().flatten().cloned());
        }
        Some(Box::new(report))
    }

    /// Removes the old version's files, once the pause is over. No step replaces the data while `removal` runs.
    pub fn tidy(
        &mut self,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        removal: &mut Periodic<()>,
        wake: &Arc<Notify>,
    ) {
        let Some(conversion) = cluster.conversion.as_ref().filter(|_| !self.has_tidied) else { return };
        let is_paused = conversion.stage <= UpgradeStage::Converted || conversion.stage == UpgradeStage::Opening;
        let is_converted = seen.identity().is_some_and(|data| data.postgres_major == conversion.to_major);
        if is_paused || !is_converted || !cluster.has_stable_roles() || !removal.is_due(Duration::ZERO) {
            return;
        }
        self.has_tidied = true;
        let (instance, cluster) = (instance.clone(), cluster.spec.name.clone());
        removal.start(Some(wake), async move {
            if let Ok(instance) = instance.on_host()
                && let Err(error) = instance.remove_old_catalogs().await
            {
                tracing::warn!(%cluster, error = %chain(&error), "cannot remove the old version's files");
            }
        });
    }

    async fn hand_over(
        &mut self,
        context: &NodeContext,
        instance: &Arc<AnyInstance>,
        upgrade: &Upgrade,
        seen: &MemberReport,
        wake: &Arc<Notify>,
    ) -> Option<Handover> {
        let (on_host, copy, stage) = (instance.on_host().ok()?, upgrade.copy?, upgrade.stage);
        let is_current = |known: &Handover| (known.copy, known.stage) == (copy, stage);
        if let Some(found) = self.search.take().filter(is_current) {
            let mut may_pass = stage == UpgradeStage::Preparing && !found.obstacles.is_empty();
            if may_pass {
                self.hindered.take_if(|(earlier, _)| *earlier != copy);
                may_pass = Tick::now().since(self.hindered.get_or_insert((copy, Tick::now())).1) < RECONNECT_TIME;
            }
            self.handover = (!may_pass).then_some(found);
        }
        match (stage, &seen.postgres) {
            _ if self.handover.as_ref().is_some_and(is_current) => {}
            // No step may start Postgres while its slots are read from disk, so the loop waits for this.
            (UpgradeStage::Sealing, PostgresSeen::Down { clean: Some(_) }) => {
                self.handover =
                    Some(handover(copy, stage, on_host.sealed_slots().await.map(|slots| (slots, Vec::new()))));
            }
            (_, PostgresSeen::Primary(_))
                if (upgrade.asked.online || stage == UpgradeStage::Preparing) && self.search.is_due(ASK_EVERY) =>
            {
                let version = || surroundings::version_of(context, upgrade.image.as_ref(), upgrade.asked.to_major);
                let (new, instance) = ((!upgrade.asked.online).then(version).transpose().ok()?, instance.clone());
                let search = async move {
                    match &new {
                        Some(new) => instance.on_host()?.leader_obstacles(new).await,
                        None => instance.on_host()?.online_obstacles().await,
                    }
                };
                self.search.start(Some(wake), async move {
                    handover(copy, stage, search.await.map(|found| (Vec::new(), found)))
                });
            }
            _ => {}
        }
        self.handover.clone().filter(is_current)
    }

    fn analyze(&mut self, instance: &Arc<AnyInstance>) {
        match self.analyzing.take() {
            Some(Ok(obstacles)) => self.analyzed = Some(obstacles),
            Some(Err(error)) if self.attempts >= ANALYZE_ATTEMPTS_MAX => {
                let problem = format!("ANALYZE fails: {}", chain(&error));
                self.analyzed = Some(vec![Obstacle::new(problem, "run ANALYZE in each database")]);
            }
            _ => {}
        }
        if self.analyzed.is_none() && self.analyzing.is_due(Duration::ZERO) {
            self.attempts += 1;
            let instance = instance.clone();
            self.analyzing.start(None, async move { instance.on_host()?.analyze_upgraded().await });
        }
    }
}

fn handover(
    copy: ClusterId,
    stage: UpgradeStage,
    read: Result<(Vec<CarriedSlot>, Vec<Obstacle>), UpgradeError>,
) -> Handover {
    let (slots, obstacles) = read.unwrap_or_else(|error| match error {
        UpgradeError::Obstacles(obstacles) => (Vec::new(), obstacles),
        error => {
            let problem = format!("the leader's logical slots cannot be read: {}", chain(&error));
            (Vec::new(), vec![Obstacle::new(problem, "repeat the command when the cluster is healthy")])
        }
    });
    Handover { copy, stage, slots, obstacles }
}
