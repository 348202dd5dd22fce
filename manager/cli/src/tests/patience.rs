//! The patience, from the command line to the record and back.

use super::{Backend, deployment};
use pgstead_types::WallTime;
use pgstead_types::patience::{HostPause, PatienceChange};
use pgstead_types::record::Command;

#[tokio::test]
async fn a_choice_takes_the_lease_along_and_a_bad_one_changes_nothing() {
    let all = deployment().await;
    assert!(all.run("patience").await.out.contains("the patience is 3s"));
    assert!(all.run("patience 30s").await.result.is_err(), "some host may run an older version");
    all.fake.record_command(Command::BeginSites { at: WallTime(0) }).await.unwrap();
    let said = all.run("patience 30s").await.out;
    assert!(said.contains("the patience is 30s") && said.contains("The lease is 34s"), "{said}");
    for bad in ["30", "0s", "999ms", "3m", "slow", ""] {
        assert!(pgstead_api::view::parse_wait(bad).unwrap_err().contains("from 1s to 2m"), "{bad}");
    }
    let fast = all.run("patience FAST --fixed --output json").await.json();
    assert_eq!((&fast["wait_ms"], &fast["fixed"], &fast["lease_ms"]), (&0.into(), &true.into(), &10_000.into()));
    assert!(all.run("patience 1500ms").await.out.contains("the patience is 1.5s"));
}

#[tokio::test]
async fn the_status_shows_the_longest_pause_once_a_host_has_had_one() {
    let (all, at) = (deployment().await, WallTime::now());
    assert!(!all.run("status").await.out.contains("LONGEST PAUSE"));
    let pauses = vec![HostPause { node: pgstead_api::fake::node(1), began_at: at, length_ms: 3412 }];
    for command in [Command::BeginSites { at }, Command::Patience { at, change: PatienceChange::NotePauses { pauses } }]
    {
        all.fake.record_command(command).await.unwrap();
    }
    let (status, patience) = (all.run("status").await.out, all.run("patience").await.out);
    assert!(status.contains("LONGEST PAUSE") && status.contains("3.5s"), "{status}");
    assert!(patience.contains("3.5s") && patience.contains("5.4s"), "{patience}");
}
