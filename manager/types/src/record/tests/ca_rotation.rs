//! The phases of a CA's rotation, and what a rollback does to them.

use super::*;
use crate::trust::authority::RotationStep::{self, Back, Retire, Switch};
use crate::trust::change::TrustChange;
use crate::trust::cluster::{OwnCertificate, TrustStage};

fn ready() -> Record {
    let mut record = world();
    record.deployment = Some(Deployment {
        id: DeploymentId::from_u128(1),
        created_at: WallTime(0),
        ca_cert_pem: "old".into(),
        ca_key_pem: Secret::new("old key"),
        admin_token_sha256: String::new(),
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    });
    let secrets = &mut record.clusters.get_mut(&APP).unwrap().secrets;
    (secrets.ca_cert_pem, secrets.ca_key_pem) = ("old".into(), Secret::new("old key"));
    secrets.trust.stage = TrustStage::NodeKeys;
    record.trust.keys_enforced = true;
    record
}

/// Also checks that a refusal changes nothing.
fn trust(record: &mut Record, change: TrustChange) -> Result<(), String> {
    let before = record.clone();
    let result = record.apply(&Command::Trust { at: WallTime(5), change });
    assert!(result.is_ok() || *record == before);
    result.map(drop).map_err(|refusal| refusal.to_string())
}

fn announce(record: &mut Record, cluster: Option<ClusterId>, name: &str, replaces: Option<u64>) -> Result<(), String> {
    let key_pem = Secret::new(format!("{name} key"));
    trust(record, TrustChange::AnnounceCa { cluster, cert_pem: name.into(), key_pem, replaces })
}

fn step(record: &mut Record, cluster: Option<ClusterId>, step: RotationStep) -> Result<(), String> {
    let serial = record.authorities_of(cluster).unwrap().rotation().map_or(0, |rotation| rotation.serial);
    trust(record, TrustChange::StepCa { cluster, step, serial })
}

fn signer_and_bundle(record: &Record, cluster: Option<ClusterId>) -> [String; 2] {
    let held = record.authorities_of(cluster).unwrap();
    [held.signer().key_pem.expose().to_string(), held.bundle()]
}

#[test]
fn the_phases_follow_each_other_and_the_old_key_is_deleted() {
    let mut record = ready();
    for ca in [None, Some(APP)] {
        assert!(step(&mut record, ca, Switch).unwrap_err().contains("pgstead ca rotate"));
        announce(&mut record, ca, "new", None).unwrap();
        assert_eq!(signer_and_bundle(&record, ca), ["old key", "old\nnew"]);
        assert!(announce(&mut record, ca, "other", None).unwrap_err().contains("pgstead ca switch"));
        assert!(step(&mut record, ca, Retire).is_err() && step(&mut record, ca, Back).is_err());
        for (next, signer) in [(Switch, "new key"), (Back, "old key"), (Switch, "new key")] {
            step(&mut record, ca, next).unwrap();
            assert_eq!(signer_and_bundle(&record, ca), [signer, "old\nnew"]);
        }
        step(&mut record, ca, Retire).unwrap();
        assert_eq!(signer_and_bundle(&record, ca), ["new key", "new"]);
    }
    assert!(!serde_json::to_string(&record).unwrap().contains("old key"));
}

#[test]
fn a_step_that_was_checked_against_a_replaced_announcement_is_refused() {
    let mut record = ready();
    announce(&mut record, None, "new", None).unwrap();
    let serial = record.trust.serial;
    announce(&mut record, None, "other", Some(serial)).unwrap();
    let late = TrustChange::StepCa { cluster: None, step: Switch, serial };
    assert!(trust(&mut record, late).unwrap_err().contains("changed meanwhile"));
    assert_eq!(signer_and_bundle(&record, None), ["old key", "old\nother"]);
}

#[test]
fn only_a_switch_of_the_deployments_ca_voids_join_tokens() {
    let mut record = ready();
    let token =
        JoinToken { id: TokenId::from_u128(1), secret_sha256: String::new(), expires_at: WallTime(9), used_by: None };
    record.apply(&Command::AddJoinToken { at: WallTime(0), token }).unwrap();
    for (ca, left) in [(Some(APP), 1), (None, 0)] {
        announce(&mut record, ca, "new", None).unwrap();
        step(&mut record, ca, Switch).unwrap();
        assert_eq!(record.join_tokens.len(), left);
    }
}

#[test]
fn no_rotation_begins_while_logins_depend_on_the_ca() {
    let mut record = ready();
    record.clusters.get_mut(&APP).unwrap().secrets.trust.stage = TrustStage::OwnLeaves;
    assert!(announce(&mut record, Some(APP), "new", None).unwrap_err().contains("shared certificate"));
    record.trust.keys_enforced = false;
    assert!(announce(&mut record, None, "new", None).unwrap_err().contains("upgrade pgstead"));
}

#[test]
fn a_rollback_pauses_a_rotation_and_hands_it_over_with_the_name() {
    let mut record = ready();
    let (cluster, forked) = fork_of(&record);
    let twin = cluster.id;
    record.apply(&Command::ForkCluster { at: WallTime(1), cluster: Box::new(cluster), forked }).unwrap();
    announce(&mut record, Some(APP), "new", None).unwrap();
    let certificate = Some(OwnCertificate::default());
    trust(&mut record, TrustChange::SetOwnCertificate { cluster: APP, certificate: certificate.clone() }).unwrap();
    let old = record.clusters.get_mut(&APP).unwrap();
    old.spec.tls.names = vec!["db.example.com".into()];
    old.aside = Some(Aside { to: twin, revision: 1, by_upgrade: false });
    let place = TakesPlace { operation: OperationId::from_u128(9), of: APP, kept_as: "kept".into() };
    record.clusters.get_mut(&twin).unwrap().takes_place = Some(place);
    assert!(step(&mut record, Some(APP), Switch).unwrap_err().contains("rollback"));

    let (revision, of_revision, before) =
        (record.clusters[&twin].revision, record.clusters[&APP].revision, record.trust.serial);
    record.apply(&Command::TakePlace { at: WallTime(9), cluster: twin, revision, of_revision }).unwrap();
    let named = record.cluster_named("app").unwrap();
    assert_eq!((named.id, &named.secrets.trust.certificate, named.spec.tls.names.len()), (twin, &certificate, 1));
    assert_eq!(signer_and_bundle(&record, Some(twin)), ["old key", "old\nnew"]);
    assert_eq!(named.secrets.authorities().rotation().unwrap().serial, before + 1, "its members must load it first");
    assert_eq!(record.clusters[&APP].secrets.trust.certificate, None);
}
