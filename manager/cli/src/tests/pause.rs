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

    assert!(all.run("pause --indefinitely").await.out.contains("the deployment is paused until it is resumed"));
    assert!(all.run("cluster show app").await.out.contains("with the deployment, until it is resumed"));
    all.run("cluster resume app").await.result.unwrap();
    assert!(!all.run("cluster show app").await.out.contains("paused"));
    assert!(all.run("status").await.out.contains("deployment_paused"));
    all.run("resume").await.result.unwrap();
    assert!(!all.run("status").await.out.contains("paused"));
}
