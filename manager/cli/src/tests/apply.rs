//! `pgstead export` and `pgstead apply`. A fake's operations never end, so most commands here do not wait.

use super::{APP, Backend, Deployment, Exit, Said, deployment};
use pgstead_types::OperationId;
use pgstead_types::record::ClusterChange;
use pgstead_types::spec::ClusterSpec;

const SHOP: &str = "[projects.shop]\nclusters = 1\n[clusters.cart]\nproject = 'shop'\nmembers = 1\n";

impl Deployment {
    async fn apply(&self, file: &str, options: &str) -> Said {
        self.type_in(&format!("apply - --no-wait {options}"), Some(file)).await
    }
}

#[tokio::test]
async fn a_file_is_checked_applied_and_exported_and_then_nothing_changes() {
    let all = deployment().await;
    let file = format!("{SHOP}[clusters.app.settings]\nmax_connections = 200\n'app.token' = 'hunter2'\n");
    let before = all.fake.record();
    let drift = all.apply(&file, "--check").await;
    assert_eq!(drift.exit() as u8, 7);
    for line in
        ["+ project shop", "+ cluster cart", "~ cluster app", "max_connections: default -> 200 (needs a restart)"]
    {
        assert!(drift.out.contains(line) && !drift.out.contains("hunter2"), "{line}: {}", drift.out);
    }
    assert_eq!(all.apply(&file, "").await.exit(), Exit::Usage);
    assert!(all.fake.record() == before);

    assert_eq!(all.apply(&file, "--yes --output json").await.json()["changed"], true);
    let (applied, export) = (all.fake.record(), all.run("export").await);
    assert_eq!(applied.cluster_named("cart").unwrap().spec.project_name(), "shop");
    assert!(!export.out.contains("hunter2") && export.err.contains("app.token"), "{}", export.out);
    for file in [&file, &export.out, &all.run("export --output json").await.out] {
        for options in ["--check", "--prune"] {
            let again = all.apply(file, options).await;
            assert!(
                // The operations still run. That is no difference, also for `--check`.
                again.result.is_ok() && again.out.contains("nothing to change"),
                "{:?} {}",
                again.result,
                again.out
            );
        }
    }
    assert!(all.fake.record() == applied);
    // The same command waits for the operations that an interrupted one has left running.
    assert_eq!(all.type_in("apply - --timeout 1ms", Some(&file)).await.exit(), Exit::InVain);

    assert!(!all.run("export cart").await.out.contains("[projects"));
    assert!(!all.run("export --project shop").await.out.contains("clusters.app"));
    assert_eq!(all.run("export nope").await.exit(), Exit::NotFound);
}

#[tokio::test]
async fn one_refused_cluster_stops_the_whole_file() {
    let all = deployment().await;
    let before = all.fake.record();
    for (last, exit, says) in [
        ("[clusters.app]\ndurability = 'available'", Exit::Refused, "--accept-loss"),
        ("[clusters.zoo.settings]\nmax_connections = 'many'", Exit::Usage, "cluster zoo: Postgres 15 refuses"),
        ("[clusters.zoo]\nproject = 'nope'", Exit::Refused, "nope"),
    ] {
        let failure = all.apply(&format!("{SHOP}{last}"), "--yes").await.result.unwrap_err();
        assert!(failure.exit == exit && failure.message.contains(says), "{failure:?}");
    }
    let unplanned = all.apply("[clusters.app.settings]\nmax_connections = 200", "--yes --restart in-window").await;
    assert_eq!(unplanned.exit(), Exit::Usage);
    assert!(all.fake.record() == before);
    all.apply("[clusters.app]\ndurability = 'available'", "--yes --accept-loss").await.result.unwrap();
    assert_eq!(all.fake.record().clusters[&APP].spec.durability.as_str(), "available");
}

#[tokio::test]
async fn a_change_after_the_plan_is_refused_and_a_second_run_does_the_rest() {
    let all = deployment().await;
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    std::fs::write(file.path(), format!("{SHOP}[clusters.app]\nreplace_after = '1h'")).unwrap();
    let line = format!("apply {} --no-wait", file.path().display());
    assert_eq!(all.type_in(&line, Some("y\n")).await.exit(), Exit::Refused);
    all.fake.state().meanwhile = Some(ClusterChange::UpdateSpec {
        operation: OperationId::from_u128(77),
        spec: Box::new(ClusterSpec { replace_after: "2h".parse().unwrap(), ..ClusterSpec::named("app") }),
        consumer_password: None,
    });
    let failure = all.type_in(&line, Some("yes\n")).await.result.unwrap_err();
    assert!(failure.message.contains("has changed since the plan"), "{failure:?}");
    assert!(!failure.message.contains("nothing was done"), "the project was created: {failure:?}");
    let second = all.type_in(&line, Some("yes\n")).await;
    assert!(second.out.contains("2h -> 1h") && !second.out.contains("+ project"), "{}", second.out);
    second.result.unwrap();
    let checked = all.run(&format!("{line} --check")).await;
    assert!(checked.out.contains("nothing to change") && checked.out.contains("has not ended"), "{}", checked.out);
    checked.result.unwrap();
}

#[tokio::test]
async fn pruning_only_trashes_and_only_in_the_projects_of_the_file() {
    let all = deployment().await;
    all.apply(SHOP, "--yes --prune").await.result.unwrap();
    assert_eq!(all.apply("[clusters.cart]\nproject = 'shop'\nmembers = 1", "--yes --prune").await.exit(), Exit::Usage);
    all.apply("[projects.default]", "--yes").await.result.unwrap();
    assert_eq!(all.apply("[projects.default]", "--check --prune").await.exit(), Exit::Drift);
    assert!(all.fake.record().clusters.values().all(|cluster| cluster.deleted().is_none()));
    all.apply("[projects.default]", "--yes --prune").await.result.unwrap();
    let record = all.fake.record();
    assert!(record.clusters[&APP].deleted().is_some() && record.cluster_named("cart").unwrap().deleted().is_none());
    all.apply("[projects.default]", "--check --prune").await.result.unwrap();
}

#[tokio::test]
async fn a_renamed_table_and_a_removed_quota_need_consent() {
    let all = deployment().await;
    all.apply(SHOP, "--yes").await.result.unwrap();
    let before = all.fake.record();
    for (file, mark) in [
        ("[projects.default]\n[clusters.app2]\nmembers = 1", "! a cluster cannot be renamed"),
        ("[projects.shop]", "! clusters: the quota is removed"),
    ] {
        let said = all.apply(file, "--yes --prune").await;
        assert!(said.out.contains(mark) && said.out.contains("! it stops now"), "{}", said.out);
        assert!(said.result.unwrap_err().message.contains("--accept-loss"));
    }
    assert!(all.fake.record() == before);
    all.apply("[projects.default]\n[clusters.app2]\nmembers = 1", "--yes --prune --accept-loss").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].deleted().is_some());
}

#[tokio::test]
async fn the_clusters_of_a_file_must_fit_its_quotas_together() {
    let all = deployment().await;
    let one =
        |name: &str, memory: &str| format!("[clusters.{name}]\nproject = 'shop'\nmembers = 1\nmemory = '{memory}'\n");
    let two = |quotas: &str, a: &str, b: &str| format!("[projects.shop]\n{quotas}\n{}{}", one("a", a), one("b", b));
    let before = all.fake.record();
    for (file, says) in [
        (two("clusters = 1", "1GB", "1GB"), "2 clusters, and its quota is 1"),
        (two("memory = '3GB'", "2GB", "2GB"), "4GB of memory"),
        (two("storage = '1TB'", "1GB", "1GB"), "volume_limit"),
    ] {
        let failure = all.apply(&file, "--yes").await.result.unwrap_err();
        assert!(failure.exit == Exit::Refused && failure.message.contains(says), "{failure:?}");
    }
    assert!(all.fake.record() == before);
    all.apply(&two("memory = '3GB'", "1GB", "2GB"), "--yes").await.result.unwrap();
    // `b` makes room for `a`.
    assert_eq!(all.apply(&two("memory = '3GB'", "2GB", "1GB"), "--check").await.exit(), Exit::Drift);
    assert_eq!(all.apply(&two("memory = '3GB'", "2GB", "2GB"), "--check").await.exit(), Exit::Refused);
}

#[tokio::test]
async fn a_viewer_checks_a_file_and_is_told_which_secrets_it_cannot_compare() {
    use pgstead_types::access::tokens::{Role, Scope};
    let all = deployment().await;
    let mut record = (*all.fake.record()).clone();
    let app = record.clusters.get_mut(&APP).unwrap();
    app.creating = None;
    app.spec.settings.insert("app.token".into(), "hunter2".into());
    all.fake.reset_to(&std::sync::Arc::new(record));
    let viewer = all.fake.add_token("pr", Role::Viewer, Scope::Deployment, None);
    for (lines, exit, says) in [
        ("'app.token' = '<secret>'", None, "the deployment matches the file"),
        ("'app.token' = '<secret>'\njit = false", Some(Exit::Drift), "settings.jit: default -> off"),
        ("'app.token' = 'hunter2'", Some(Exit::Drift), "? cluster app: settings.app.token is not compared"),
    ] {
        let said = all.type_as(&viewer, "apply - --check", Some(&format!("[clusters.app.settings]\n{lines}"))).await;
        assert!(said.out.contains(says), "{lines}: {} {:?}", said.out, said.result);
        assert_eq!(said.result.err().map(|failure| failure.exit), exit, "{lines}");
    }
}
