//! Edges in the commands for tokens and nodes.

use super::deployment;
use pgstead_types::network::edges::{EdgeSeen, EdgeStatus};
use pgstead_types::{Finding, FindingCode};

#[tokio::test]
async fn a_token_for_an_edge_says_so() {
    let said = deployment().await.run("token create --edge").await;
    assert_eq!(said.out, "join-me-as-edge\n");
    assert!(said.err.contains("as an edge"), "{}", said.err);
}

#[tokio::test]
async fn the_commands_for_nodes_list_show_and_remove_edges() {
    let all = deployment().await;
    assert!(!all.run("node list").await.out.contains("EDGE"));
    let findings = vec![Finding::error(FindingCode::PortTaken, "x".repeat(100_000)); 100];
    let status = EdgeStatus { version: "9.9.9".into(), revision: 5, findings };
    all.fake.add_edge(1, Some(EdgeSeen { silent_ms: 100, status: status.clone() }));
    all.fake.add_edge(2, Some(EdgeSeen { silent_ms: 60_000, status }));
    all.fake.add_edge(3, None);

    for command in ["node list", "status"] {
        let out = all.run(command).await.out;
        for (edge, state) in [("e1", "reachable"), ("e2", "silent for"), ("e3", "not heard yet")] {
            assert!(out.lines().any(|line| line.starts_with(edge) && line.contains(state)), "{out}");
        }
    }
    assert!(all.run("status").await.out.contains("edge_silent"));
    let count = async |command: &str| all.run(command).await.json().as_array().unwrap().len();
    assert_eq!(count("node list --output json").await, 3, "programs get only full nodes, as before");

    let shown = all.run("node show e1 --output json").await;
    assert_eq!(
        (shown.json()["version"].as_str(), shown.json()["findings"][0]["node"].as_str()),
        (Some("9.9.9"), Some("e1"))
    );
    assert!(shown.out.len() < 50_000, "an edge's own texts are bounded");
    assert_eq!(all.run("node show e2 --output json").await.json()["findings"][0]["code"], "edge_silent");

    for command in ["node drain e1", "node cordon e1", "node remove e1 --compromised --yes"] {
        let why = format!("{:?}", all.run(command).await.result);
        assert!(why.contains("an edge"), "{command}: {why}");
    }
    assert_eq!(all.run("node remove e1").await.out, "node e1 is removed\n");
    assert_eq!(count("node list --edges --output json").await, 2);
    let why = format!("{:?}", all.run("node show e1").await.result);
    assert!(why.contains("no node"), "{why}");
}
