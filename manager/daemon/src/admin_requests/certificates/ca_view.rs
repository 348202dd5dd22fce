//! Builds the API's view of a CA from the record and the nodes' reports.

use super::waits::{Reports, find_behind};
use crate::pki::summary::Summary;
use pgstead_api::backend::Rejected;
use pgstead_api::view::{AuthorityView, CaPhase, CaView, CaWaitView, ClusterRef, DistrustView, NodeRef};
use pgstead_types::ClusterId;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::trust::authority::RotationPhase;
use std::collections::BTreeSet;

const DISTRUSTING_MAX: usize = 100;

pub fn of(record: &Record, cluster: Option<ClusterId>, reports: Option<&Reports>) -> Result<CaView, Rejected> {
    let missing = || Rejected::NotFound { what: "cluster", id: cluster.unwrap_or_default().to_string() };
    let held = record.authorities_of(cluster).ok_or_else(missing)?;
    let rotation = held.rotation();
    let pems = [held.oldest().cert_pem].into_iter().chain(rotation.map(|rotation| rotation.next_cert_pem.as_str()));
    let authority = |pem: &str| {
        let Summary { subject, sha256, not_before, not_after, .. } = Summary::of_pem(pem)?;
        let (not_before, not_after) = (not_before.to_string(), not_after.to_string());
        Some(AuthorityView { subject, sha256, not_before, not_after, signs: pem == held.signer().cert_pem })
    };
    let waiting_for = reports.map(|reports| {
        let behind = find_behind(record, cluster, reports).into_iter();
        behind.map(|one| CaWaitView { node: node_ref(one.node), reachable: one.reachable, parts: one.parts }).collect()
    });
    let named = cluster.and_then(|id| record.clusters.get(&id));
    Ok(CaView {
        cluster: named.map(|named| ClusterRef { id: named.id, name: named.spec.name.clone() }),
        phase: match rotation.map(|rotation| rotation.phase) {
            None => CaPhase::Steady,
            Some(RotationPhase::Announced) => CaPhase::Announced,
            Some(RotationPhase::Switched) => CaPhase::Switched,
        },
        phase_began_at: rotation.map(|rotation| rotation.since.to_string()),
        authorities: pems.filter_map(authority).collect(),
        ca_pem: named.map_or_else(|| held.bundle(), |named| named.client_bundle()),
        waiting_for,
        distrusting: cluster.zip(reports).map(|(id, reports)| distrusting(record, id, reports)).unwrap_or_default(),
    })
}

fn node_ref(node: &NodeRecord) -> NodeRef {
    NodeRef { id: node.id, name: node.name.clone() }
}

/// Lists each address once, with its last alert at any gateway.
fn distrusting(record: &Record, cluster: ClusterId, reports: &Reports) -> Vec<DistrustView> {
    let mut all = Vec::new();
    for node in record.nodes.values() {
        let alerts = reports.get(&node.id).and_then(|heard| heard.trust.gateway_distrusting.get(&cluster));
        all.extend(alerts.into_iter().flatten().map(|alert| (alert.last_at, alert.address, node)));
    }
    all.sort_by_key(|(at, address, _)| (std::cmp::Reverse(*at), *address));
    let mut listed = BTreeSet::new();
    let newest = all.into_iter().filter(|(_, address, _)| listed.insert(*address)).take(DISTRUSTING_MAX);
    newest
        .map(|(at, address, node)| DistrustView {
            address: address.to_string(),
            last_at: at.to_string(),
            node: node_ref(node),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{announce, app, record};
    use super::*;
    use pgstead_api::view::ConnectionView;
    use pgstead_types::trust::cluster::OwnCertificate;

    #[test]
    fn every_answer_gives_the_same_ca_file_with_the_users_root() {
        let mut record = record();
        let id = app(&record);
        announce(&mut record, Some(id));
        for certified in ["first.example.com", "second.example.com"] {
            let cluster = record.clusters.get_mut(&id).unwrap();
            cluster.spec.tls.names = vec!["first.example.com".into(), "second.example.com".into()];
            let (names, root_pem) = (vec![certified.into()], Some("the root".into()));
            cluster.secrets.trust.certificate = Some(OwnCertificate { names, root_pem, ..OwnCertificate::default() });
            let file = of(&record, Some(id), None).unwrap().ca_pem;
            assert!(file.ends_with("\nthe root") && file.matches("BEGIN CERTIFICATE").count() == 2, "{file}");
            let view = ConnectionView::of_owner(&record, &record.clusters[&id]);
            assert_eq!((view.ca_pem, view.named.unwrap().ca_pem), (file.clone(), Some(file)));
        }
    }
}
