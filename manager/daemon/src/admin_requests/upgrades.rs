//! Accepts requests for major upgrades. A chore forks the cluster, and the controller decides all other steps.

use super::node_backend::NodeBackend;
use pgstead_api::backend::{Accepted, Rejected};
use pgstead_types::majors;
use pgstead_types::record::{Command, MOVING};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::{UpgradeAsked, UpgradeChange, UpgradeKind};
use pgstead_types::{ClusterId, OperationId, WallTime};
use uuid::Uuid;

impl NodeBackend {
    pub(crate) async fn begin_upgrade(
        &self,
        of: ClusterId,
        asked: UpgradeAsked,
        image: Option<String>,
    ) -> Result<Accepted, Rejected> {
        self.ensure_format(MOVING, "an upgrade").await?;
        if asked.kind == UpgradeKind::Undo {
            self.check_kept_could_serve(of).await?;
        } else {
            majors::check_not_too_new(asked.to_major).map_err(|why| Rejected::Conflict { why })?;
        }
        let cluster = self.cluster(of)?;
        // The record refuses an image for a cluster without one.
        if image.is_some() && cluster.spec.image.is_some() {
            self.await_first_reports().await;
            self.check_hosts_run(&cluster, &ClusterSpec { image: image.clone(), ..cluster.spec.clone() })?;
        }
        let operation = OperationId::from_uuid(Uuid::now_v7());
        pgstead_api::audit::context::will_accept(operation, of);
        let change = UpgradeChange::Request { of, asked, image };
        self.propose(Command::Upgrade { at: WallTime::now(), operation, change }).await?;
        Ok(Accepted { operation, cluster: of })
    }

    async fn check_kept_could_serve(&self, of: ClusterId) -> Result<(), Rejected> {
        let kept = self.consensus.record().kept_for_undo(&self.cluster(of)?)?.clone();
        self.await_first_reports().await;
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        if pgstead_core::could_serve_again(&kept, &view.observed, &self.policy) {
            return Ok(());
        }
        let (name, major) = (&kept.spec.name, kept.postgres_major);
        let why = format!("too few members of {name} are reachable; bring their hosts back, with Postgres {major}");
        Err(Rejected::Conflict { why })
    }

    pub(crate) async fn abandon_upgrade(&self, operation: OperationId, why: String) -> Result<(), Rejected> {
        let change = UpgradeChange::Abandon { why, obstacles: Vec::new() };
        self.propose(Command::Upgrade { at: WallTime::now(), operation, change }).await.map(drop)
    }
}
