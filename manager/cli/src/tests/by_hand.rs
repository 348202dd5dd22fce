//! The commands for one member and for a host's maintenance, from the command line to the record.

use super::{Backend, Exit, deployment};
use pgstead_types::WallTime;
use pgstead_types::record::Command;

#[tokio::test]
async fn a_dry_run_changes_nothing_and_a_cancel_ends_only_its_own_action() {
    let all = deployment().await;
    all.fake.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    let before = all.fake.record();
    for line in ["member restart app-2", "member stop app-2", "member rebuild app-2", "node maintain n2"] {
        assert!(all.run(&format!("{line} --dry-run")).await.out.contains("would begin"), "{line}");
    }
    for line in ["member start app-2", "member start app-2 --dry-run"] {
        let said = all.run(line).await;
        assert!(said.result.is_ok() && said.out.contains("nothing changed: app-2 is not stopped"), "{}", said.err);
    }
    assert_eq!(all.run("member stop app-9").await.exit(), Exit::NotFound);
    assert_eq!(all.fake.record(), before);

    all.run("member stop app-2 --no-wait").await.result.unwrap();
    assert!(all.run("operation list").await.out.contains("stop member"));
    assert_eq!(all.run("member rebuild app-2 --cancel").await.exit(), Exit::Refused);
    all.run("member stop app-2 --cancel").await.result.unwrap();
    assert!(all.run("operation list").await.out.contains("cancelled"));
}

#[tokio::test]
async fn a_second_host_is_refused_until_the_first_is_healthy_or_given_up() {
    let all = deployment().await;
    all.fake.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    all.run("node maintain n2 --no-wait").await.result.unwrap();
    assert!(all.run("node list").await.out.contains("in maintenance"));
    assert_eq!(all.run("node maintain n2 --done --timeout 1s").await.exit(), Exit::InVain);
    assert_eq!(all.run("node maintain n3").await.exit(), Exit::Refused);
    all.run("node maintain n2 --cancel").await.result.unwrap();
    all.run("node maintain n3 --no-wait").await.result.unwrap();
    assert!(all.run("node maintain n2 --done").await.out.contains("n2 is not in maintenance, but n3 is"));
}
