//! `webhook`: its secret on standard output, its list, and a failed test. The fake node sends nothing.

use super::deployment;

#[tokio::test]
async fn a_webhook_is_added_tested_rotated_replayed_and_removed() {
    let all = deployment().await;
    let add = "webhook add pager --url https://hooks.example/down --kinds finding_raised,finding_cleared --cluster app";
    let first = all.run(add).await.out;
    assert!(first.starts_with("whsec_") && first.trim().lines().count() == 1, "{first}");
    let failure = all.run("webhook test pager").await.result.unwrap_err();
    assert!(failure.message.contains("answered 503"), "{}", failure.message);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("url");
    std::fs::write(&file, "\u{feff}https://new.example/hunter2\r\n").unwrap();
    let second = all.run(&format!("webhook rotate pager --url-file {}", file.display())).await.out;
    assert!(second.starts_with("whsec_") && second != first, "{second}");
    assert!(all.run("webhook test pager").await.out.contains("answered 204"));
    assert!(all.run("webhook replay pager --after 1").await.out.contains("continues with event 2"));

    let listed = all.run("webhook list --output json").await.json();
    assert_eq!(
        (&listed[0]["origin"], &listed[0]["kinds"][1]),
        (&"https://new.example".into(), &"finding_raised".into())
    );
    let table = all.run("webhook list").await.out;
    assert!(table.contains("pager") && !table.contains("hunter2"), "{table}");
    all.run("webhook remove pager").await.result.unwrap();
    assert!(all.run("webhook list").await.out.starts_with("no webhooks"));
}

#[tokio::test]
async fn a_misspelt_kind_or_name_gets_a_hint() {
    let all = deployment().await;
    let add = "webhook add pager --url https://hooks.example/ --kinds leader_confimed,backup_ended,node_joined";
    let said = all.run(add).await.err;
    assert!(said.matches("the nearest is").count() == 1 && said.contains("is leader_confirmed"), "{said}");
    let failure = all.run("webhook remove pagr").await.result.unwrap_err();
    assert!(failure.message.contains("`pgstead webhook list`"), "{}", failure.message);
}
