//! Pauses, from the command line to the record and back.

use super::{Backend, deployment};
use pgstead_types::WallTime;
use pgstead_types::record::Command;

#[tokio::test]
async fn a_pause_shows_everywhere_until_it_is_resumed_and_bad_ones_change_nothing() {
    let all = deployment().await;
    assert!(all.run("cluster pause app").await.result.is_err(), "some host may run an older version");
    all.fake.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    let revision = all.fake.record().revision;
    for options in ["app --for 0s", "app --for 31d", "nothing", &format!("app --reason {}", "x".repeat(201))] {
        assert!(all.run(&format!("cluster pause {options}")).await.result.is_err(), "{options}");
    }
    assert_eq!(all.fake.record().revision, revision);

    all.run("cluster pause app --reason firmware").await.result.unwrap();
    let pause = all.fake.record().cluster_named("app").unwrap().planned.pause.clone().unwrap();
    assert_eq!(pause.until, Some(WallTime(pause.since.0 + 3_600_000)));
    for line in ["status", "findings", "cluster show app"] {
        let said = all.run(line).await.out;
        assert!(said.contains("cluster_paused") && said.contains("(firmware)"), "{line}: {said}");
    }
    for line in ["status", "cluster list", "cluster show app"] {
        let said = all.run(line).await.out;
        assert!(said.contains("PAUSED"), "{line}: {said}");
    }

    assert!(all.run("pause --indefinitely").await.out.contains("the deployment is paused until it is resumed"));
    assert!(all.run("cluster show app").await.out.contains("with the deployment, until it is resumed"));
    all.run("cluster resume app").await.result.unwrap();
    assert!(!all.run("cluster show app").await.out.contains("paused"));
    assert!(!all.run("cluster list").await.out.contains("PAUSED"));
    assert!(all.run("status").await.out.contains("deployment_paused"));
    all.run("resume").await.result.unwrap();
    assert!(!all.run("status").await.out.contains("paused"));
}

#[tokio::test]
async fn a_resume_says_what_was_not_paused_and_what_stays_paused() {
    let all = deployment().await;
    all.fake.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    assert_eq!(all.run("cluster resume app").await.out, "cluster app was not paused\n");
    all.run("cluster pause app").await.result.unwrap();
    let said = all.run("resume").await;
    assert_eq!(said.out, "the deployment was not paused\n");
    assert!(said.err.contains("app has a pause of its own"), "{}", said.err);
    assert_eq!(all.run("cluster resume app").await.out, "cluster app is resumed\n");
}

#[tokio::test]
async fn only_a_given_length_shortens_a_pause() {
    let all = deployment().await;
    all.fake.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    let until = || all.fake.record().pause.as_ref().unwrap().until;
    for options in ["--for 2h", "--indefinitely"] {
        all.run(&format!("pause {options} --reason firmware")).await.result.unwrap();
        let before = until();
        let said = all.run("pause").await;
        assert!(said.err.contains("keeps that reason"), "{}", said.err);
        assert_eq!(until(), before, "{options}");
    }
    all.run("pause --for 1m").await.result.unwrap();
    let short = until().unwrap();
    all.run("pause").await.result.unwrap();
    assert!(until().unwrap().0 > short.0 + 3_000_000);
}

#[test]
fn a_command_that_was_guessed_gets_a_hint() {
    let hint = |line: &str| crate::hint_for(&Vec::from_iter(line.split(' ').map(String::from)));
    assert!(hint("pause app").unwrap().contains("cluster pause"));
    assert!(hint("resume app").unwrap().contains("cluster resume"));
    assert!(hint("operation cancel 7").unwrap().contains("`pgstead cluster restart NAME --cancel`"));
    assert_eq!(hint("pause --for never"), None);
}
