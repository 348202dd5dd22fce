//! The clusters' ports, from the command line to the record.

use super::{Backend, deployment};
use pgstead_types::WallTime;
use pgstead_types::record::Command;

#[tokio::test]
async fn ranges_are_merged_and_bad_ones_change_nothing() {
    let all = deployment().await;
    all.fake.apply(&Command::BeginFleet { at: WallTime(0) }).unwrap();
    for range in ["7000-7099", "20000-20999", "20500-21999", "20500-21999"] {
        all.run(&format!("ports add {range}")).await.result.unwrap();
    }
    let revision = all.fake.record().revision;
    for range in ["80-90", "9000-8000", "9000", "7100-8000"] {
        assert!(all.run(&format!("ports add {range}")).await.result.is_err(), "{range}");
    }
    assert_eq!(all.fake.record().revision, revision);
    let said = all.run("ports show").await.out;
    assert!(said.contains("6000-7099, 20000-21999") && said.contains("3 are used and 3097 are free"), "{said}");
}
