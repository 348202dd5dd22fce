//! A dry run shows the command's effect, finds a wrong name, and changes nothing. Verbs and old options keep their meaning.

use super::{Backend, Exit, deployment};

#[tokio::test]
async fn a_dry_run_shows_the_effect_and_changes_nothing() {
    let all = deployment().await;
    all.fake
        .state()
        .observed
        .as_mut()
        .unwrap()
        .storage
        .values_mut()
        .next()
        .unwrap()
        .orphans
        .push(pgstead_api::fake::orphan());
    let snapshot = all.run("snapshot create app --output json").await.json()["id"].as_str().unwrap().to_string();
    let (before, orphan) = (all.fake.record(), pgstead_api::fake::orphan().id);
    for (line, said) in [
        ("cluster delete app".to_string(), "This stops cluster app"),
        ("cluster remove app --purge".to_string(), "DELETE /v1/clusters/"),
        ("cluster drop app --now --yes".to_string(), "immediately and permanently"),
        ("cluster add shop --members 1".to_string(), "members: 1"),
        ("cluster upgrade app --to 17".to_string(), "/upgrade"),
        (format!("cluster rollback app --to {snapshot}"), "/rollback"),
        ("member move app-2".to_string(), "/move"),
        ("node drain n2".to_string(), "app-2"),
        ("node delete n3".to_string(), "DELETE /v1/nodes/n3"),
        (format!("snapshot delete {snapshot}"), "DELETE /v1/snapshots/"),
        (format!("volume remove {orphan}"), "with all its data"),
    ] {
        let dry = all.run(&format!("{line} --dry-run")).await;
        let text = format!("{}{}", dry.out, dry.err);
        assert!(dry.result.is_ok() && text.contains(said), "{line}: {text}{:?}", dry.result);
        assert_eq!(all.fake.record(), before, "{line}");
    }
    assert!(all.run("snapshot list --output json").await.out.contains(&snapshot));
    assert!(all.run("volume list --output json").await.out.contains(&orphan.to_string()));
    assert_eq!(all.run("cluster delete app --dry-run --output json").await.json()["request"]["method"], "POST");
}

#[tokio::test]
async fn a_dry_run_finds_a_wrong_name() {
    let all = deployment().await;
    let unknown = pgstead_types::SnapshotId::from_u128(0xdead);
    for line in [
        "cluster delete nope",
        "node remove nope",
        "role drop nope app",
        "role drop app nope",
        &format!("snapshot remove {unknown}"),
    ] {
        assert_eq!(all.run(&format!("{line} --dry-run")).await.exit(), Exit::NotFound, "{line}");
    }
    assert_eq!(all.run("cluster create app --dry-run").await.exit(), Exit::Refused);
}

/// Each fake host has 256 GiB.
#[tokio::test]
async fn a_dry_run_warns_of_more_memory_than_the_hosts_have() {
    let all = deployment().await;
    for command in ["cluster create shop --members 1", "cluster update app"] {
        for (memory, warns) in [("200GB", false), ("300GB", true)] {
            let said = all.run(&format!("{command} --memory {memory} --dry-run")).await;
            assert!(said.result.is_ok(), "{command}: {:?}", said.result);
            assert_eq!(said.err.contains("would overcommit"), warns, "{command}, {memory}: {}", said.err);
        }
    }
}
