//! Commands name the slip that a user has made, and warn of what is still unsafe.

use super::deployment;
use pgstead_api::fake::node;
use pgstead_types::WallTime;
use pgstead_types::record::Command;
use pgstead_types::trust::change::TrustChange;

#[tokio::test]
async fn events_of_an_unknown_token_say_that_no_token_has_the_name() {
    let all = deployment().await;
    let typo = all.run("events --by cii").await;
    assert!(typo.result.is_ok() && typo.err.contains(r#"no token has the name or id "cii" now"#), "{}", typo.err);
    assert!(!all.run("events --by admin").await.err.contains("no token"));
}

#[tokio::test]
async fn a_binary_certificate_gets_the_advice_to_convert_it() {
    let folder = tempfile::tempdir().unwrap();
    let der = folder.path().join("server.der");
    std::fs::write(&der, [0x30, 0x82, 0x01, 0xf4, 0x30, 0x82]).unwrap();
    let line = format!("cluster certificate set app --cert {0} --key {0}", der.display());
    let failure = format!("{:?}", deployment().await.run(&line).await.result);
    assert!(failure.contains("--cert") && failure.contains("openssl x509 -inform DER"), "{failure}");
}

#[tokio::test]
async fn a_password_change_warns_while_an_exposed_token_can_read_it() {
    let all = deployment().await;
    assert!(!all.run("cluster password app --rotate").await.err.contains("exposed"));
    let change = TrustChange::LockOut { node: node(3), denied: [].into() };
    all.fake.apply(&Command::Trust { at: WallTime(1), change }).unwrap();
    let said = all.run("cluster password app --rotate").await;
    assert!(said.result.is_ok() && said.err.contains("pgstead access recover"), "{:?} {}", said.result, said.err);
}

#[tokio::test]
async fn a_deletion_spells_out_how_long_the_data_is_kept() {
    let asked = deployment().await.type_in("cluster delete app --keep 3m", Some("no\n")).await;
    assert!(asked.err.contains("for 3 minutes"), "{}", asked.err);
}
