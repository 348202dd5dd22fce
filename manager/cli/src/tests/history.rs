//! `logs` and `series`.

use super::deployment;
use pgstead_api::fake::node;

#[tokio::test]
async fn a_log_is_printed_from_its_node_or_a_copy_and_across_pages() {
    let all = deployment().await;
    let last = all.run("logs app --tail 5").await;
    assert_eq!((last.out.lines().count(), last.err.as_str()), (5, "app-1 on n1:\n"), "{}", last.out);
    // The fake logs three lines a minute, and a page has 1000.
    let long = all.run("logs app --since 12h --output json").await.out;
    let lines: std::collections::BTreeSet<&str> = long.lines().collect();
    assert!(lines.len() > 2100 && lines.len() == long.lines().count(), "{}", lines.len());
    all.fake.state().observed.as_mut().unwrap().nodes.get_mut(&node(2)).unwrap().reachable = false;
    let copy = all.run("logs app --member app-2").await;
    assert!(copy.out.lines().count() == 200 && copy.err.contains("this is the copy on"), "{}", copy.err);
    assert!(all.run("logs app --member app-9").await.result.is_err());
}

#[tokio::test]
async fn series_are_summed_up_or_listed() {
    let all = deployment().await;
    let summary = all.run("series app").await.out;
    assert!(summary.starts_with("the leader of app") && summary.contains("disk_free_bytes"), "{summary}");
    let values = all.run("series app standbys --member app-2 --since 2h --step 1m").await.out;
    assert!(values.lines().count() > 120 && values.lines().skip(1).all(|line| line.ends_with(" 2")), "{values}");
    let sessions = all.run("series app --oldest-sessions").await.out;
    assert!(sessions.contains("48177") && sessions.contains("Lock:transactionid"), "{sessions}");
}

#[tokio::test]
async fn why_begins_with_the_cause_and_its_remedy() {
    let all = deployment().await;
    let printed = all.run("why app").await.out;
    let lines = Vec::from_iter(printed.lines());
    assert!(lines[0].contains("pages instead of 6") && lines[2].contains("EXPLAIN"), "{printed}");
    for part in ["Lock:relation", "Commit latency", "(differs)", "ALTER TABLE orders"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}
