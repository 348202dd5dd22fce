//! `[autoscale]`, from options and files to the record.

use super::{APP, Backend, deployment};

#[tokio::test]
async fn options_change_single_keys_and_a_file_replaces_the_table() {
    let all = deployment().await;
    let table = || serde_json::to_string(&all.fake.record().clusters[&APP].spec.autoscale).unwrap();
    all.run("cluster update app --cpu 1 --autoscale cpu=1..4 --autoscale readers=0..2 --no-wait").await.result.unwrap();
    let said = all.run("cluster update app --autoscale mode=act --autoscale readers=none --no-wait").await;
    assert!(said.err.contains("autoscale.mode: default -> act"), "{}", said.err);
    assert_eq!(table(), r#"{"cpu":"1..4","mode":"act"}"#);
    assert!(all.run("cluster show app").await.out.contains("cpu 1, readers 0"));
    assert!(all.run("autoscale explain app").await.out.contains("unmeasured"));

    all.run("cluster update app --autoscale grow-after=30s --autoscale mode=off --no-wait").await.result.unwrap();
    assert_eq!(table(), r#"{"cpu":"1..4","grow_after":"30s"}"#);

    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    std::fs::write(file.path(), "[autoscale]\nreaders = '1..2'").unwrap();
    all.run(&format!("cluster update app --file {} --no-wait", file.path().display())).await.result.unwrap();
    assert_eq!(table(), r#"{"readers":"1..2"}"#);
    all.run("cluster update app --autoscale off --no-wait").await.result.unwrap();
    assert_eq!(table(), "{}");
}

#[tokio::test]
async fn mistakes_are_named_and_change_nothing() {
    let all = deployment().await;
    let refused = async |line: &str, expected: &str| {
        let before = all.fake.record();
        let why = format!("{:?}", all.run(line).await.result.unwrap_err());
        assert!(why.contains(expected) && all.fake.record().clusters == before.clusters, "{line}: {why}");
    };
    refused("autoscale explain app", "has no [autoscale]").await;
    refused("cluster update app --autoscale readers=3..1", "3 is above 1").await;
    refused("cluster update app --autoscale reader=none", "unknown field").await;
    refused("cluster update app --autoscale act", "expected KEY=VALUE").await;
    all.run("cluster update app --cpu 1 --autoscale cpu=1..4 --no-wait").await.result.unwrap();
    refused("cluster update app --cpu 5", "within 1..4").await;
    refused("autoscale post app --load 5", "load would have no effect").await;
    refused("autoscale post app --cpu 2 --valid-for 0", "too short").await;

    let before = all.fake.record();
    assert!(all.run("autoscale post app --cpu 2").await.out.contains("cpu 2; valid for 300 s"));
    assert_eq!(all.fake.record().revision, before.revision);
}
