//! The operator's requests about CAs and own certificates.
//! `waits`, `schedule` and `own` decide, without I/O. This file proposes their results.

mod ca_view;
pub mod own;
pub mod schedule;
#[cfg(test)]
mod testing;
mod waits;

use super::node_backend::{NodeBackend, internal};
use crate::pki::authority::announcement;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::certificates::{CaStep, CertificateBody, CertificateService};
use pgstead_api::view::{CaView, CertificateView};
use pgstead_core::Connection;
use pgstead_types::record::{Command, Record};
use pgstead_types::trust::authority::RotationStep;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::{ClusterId, NodeId, Tick, WallTime};
use std::collections::BTreeSet;
use waits::{Heard, Reports};

#[async_trait]
impl CertificateService for NodeBackend {
    async fn show_ca(&self, cluster: Option<ClusterId>) -> Result<CaView, Rejected> {
        self.await_first_reports().await;
        let reports = self.trust_reports();
        ca_view::of(&self.consensus.record(), cluster, reports.as_ref())
    }

    async fn take_ca_step(
        &self,
        cluster: Option<ClusterId>,
        step: CaStep,
        without: BTreeSet<NodeId>,
    ) -> Result<(), Rejected> {
        self.await_first_reports().await;
        let record = self.consensus.record();
        // Checked before the proposal too: the entry would stop a node of an older build.
        record.check_can_rotate(cluster)?;
        let change = match step {
            CaStep::Rotate => announcement(&record, cluster, None, self.peers.clock().now()).map_err(internal)?,
            CaStep::Switch => self.checked_step(&record, cluster, RotationStep::Switch, &without)?,
            CaStep::Back => self.checked_step(&record, cluster, RotationStep::Back, &without)?,
            CaStep::Retire => self.checked_step(&record, cluster, RotationStep::Retire, &without)?,
        };
        self.propose_certificate_change(change).await
    }

    fn show_certificate(&self, cluster: ClusterId) -> Result<Option<CertificateView>, Rejected> {
        let held = self.cluster(cluster)?;
        held.secrets.trust.certificate.as_ref().map(|certificate| own::view(&held, certificate)).transpose()
    }

    async fn set_certificate(&self, cluster: ClusterId, body: CertificateBody) -> Result<CertificateView, Rejected> {
        let held = self.cluster(cluster)?;
        held.check_signs_own_leaves("it cannot present another certificate")?;
        let certificate = own::check(&self.consensus.record(), &held, &body, self.peers.clock().now())?;
        let view = own::view(&held, &certificate)?;
        if held.secrets.trust.certificate.as_ref() != Some(&certificate) {
            let change = TrustChange::SetOwnCertificate { cluster, certificate: Some(certificate) };
            self.propose_certificate_change(change).await?;
        }
        Ok(view)
    }

    async fn remove_certificate(&self, cluster: ClusterId) -> Result<(), Rejected> {
        if self.cluster(cluster)?.secrets.trust.certificate.is_none() {
            return Ok(());
        }
        self.propose_certificate_change(TrustChange::SetOwnCertificate { cluster, certificate: None }).await
    }
}

impl NodeBackend {
    async fn propose_certificate_change(&self, change: TrustChange) -> Result<(), Rejected> {
        self.propose(Command::Trust { at: WallTime::now(), change }).await.map(|_| ())
    }

    /// Returns `None` if this node is not the controller.
    fn trust_reports(&self) -> Option<Reports> {
        let (view, now) = (self.controller.view()?, Tick::now());
        let each = view.observed.nodes.iter().map(|(node, seen)| {
            let reachable = seen.connection == Connection::Open && now.since(seen.reported_at) < self.policy.suspicion;
            let members = seen.report.members.iter().map(|member| (member.member, member.trust_serial)).collect();
            (*node, Heard { reachable, trust: seen.report.trust.clone(), members })
        });
        Some(each.collect())
    }

    fn checked_step(
        &self,
        record: &Record,
        cluster: Option<ClusterId>,
        step: RotationStep,
        without: &BTreeSet<NodeId>,
    ) -> Result<TrustChange, Rejected> {
        let serial = record.check_ca_step(cluster, step)?.serial;
        // Going back is a repair, and every host trusts the old CA.
        if step != RotationStep::Back {
            let reports = self.trust_reports().ok_or(Rejected::NotController)?;
            waits::check_loaded(record, cluster, &reports, without).map_err(|why| Rejected::Conflict { why })?;
        }
        Ok(TrustChange::StepCa { cluster, step, serial })
    }

    /// The nodes that the controller does not hear.
    pub(crate) fn nodes_off(&self, record: &Record) -> BTreeSet<NodeId> {
        let reports = self.trust_reports().unwrap_or_default();
        record.nodes.keys().copied().filter(|node| !reports.get(node).is_some_and(|heard| heard.reachable)).collect()
    }
}
