//! `pgstead queries` and its cancel.

use super::{Exit, deployment};

#[tokio::test]
async fn queries_are_listed_as_trees_and_cancelled() {
    let all = deployment().await;
    let list = all.run("queries app").await.out;
    assert!(list.contains("\n> 4802") && list.contains("\n> > 4815") && list.contains("23 idle"), "{list}");
    assert!(all.run("queries app --top --member app-2").await.out.contains("app-2 since"));
    assert_eq!(all.run("queries app --output json").await.json()["queries"][1]["blocked_by"][0], 4711);

    assert!(all.run("queries cancel app 4802 --dry-run").await.out.contains("57014"));
    for (line, exit) in [
        ("queries cancel app 1", Exit::NotFound),
        ("queries cancel app 4802 --started 2020-01-01T00:00:00Z", Exit::NotFound),
        ("queries cancel app 4902 --dry-run", Exit::Refused),
        ("queries cancel app 4902", Exit::Refused),
    ] {
        assert_eq!(all.run(line).await.exit(), exit, "{line}");
    }
    assert!(all.fake.state().cancelled.is_empty());
    all.run("queries cancel app 4802").await.result.unwrap();
    all.run("queries cancel app 4711 --end").await.result.unwrap();
    assert_eq!(all.fake.state().cancelled.len(), 2);
}
