//! `pgstead top`, and the options for a cluster's CPU.

use super::deployment;
use pgstead_api::Backend;
use pgstead_api::fake::APP;

#[tokio::test]
async fn top_shows_nodes_with_clusters_or_members_and_counts_the_rest() {
    let all = deployment().await;
    let squeezed = async |command| all.run(command).await.out.split_whitespace().collect::<Vec<_>>().join(" ");
    let clusters = squeezed("top --limit 1").await;
    assert!(clusters.contains("n1 0.45/0/32 864M/0/256G") && clusters.contains("1 of 3 nodes"), "{clusters}");
    assert!(clusters.contains("app default 0.60/0 1.1G/0 7M 1.2M 36 4/0/2"), "{clusters}");
    let members = squeezed("top --node n2 --window 5m").await;
    assert!(members.contains("app-2 n2 0.05/0") && !members.contains("app-1"), "{members}");
}

#[tokio::test]
async fn the_keys_for_the_cpu_are_set_checked_and_removed() {
    let all = deployment().await;
    let keys = || all.fake.record().clusters[&APP].spec.resources_in_words();
    let said = all.run("cluster update app --cpu 0.5 --cpu-limit 2 --weight 3 --no-wait").await;
    assert_eq!(keys(), ["cpu = 0.5", "cpu_limit = 2", "weight = 3"], "{}", said.err);
    assert!(
        all.run("cluster update app --cpu 4").await.result.unwrap_err().message.contains("cpu_limit: 2 is too low")
    );
    all.run("cluster update app --cpu-limit none --weight none --no-wait").await;
    assert_eq!(keys(), ["cpu = 0.5"]);
}
