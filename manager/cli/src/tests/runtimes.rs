//! The options and spec keys for runtimes, images and egress.

use super::{APP, Backend, Deployment, Exit, Line, deployment};
use clap::Parser;
use pgstead_api::fake::node;
use pgstead_types::WallTime;
use pgstead_types::images::{Image, ImageChange};
use pgstead_types::record::Command;
use pgstead_types::spec::ClusterSpec;

async fn with_images() -> Deployment {
    let (all, at) = (deployment().await, WallTime(0));
    all.fake.apply(&Command::BeginRuntimes { at }).unwrap();
    let held = all.fake.record().clusters[&APP].postgres_major;
    for (name, major) in [("gis", held), ("next", held + 1)] {
        let image = Image {
            name: name.into(),
            digest: format!("sha256:{major:064}"),
            source: format!("{name}.tar"),
            added_at: at,
            added_on: node(1),
            architecture: "amd64".into(),
            layers: Vec::new(),
            bin_dir: "/usr/bin".into(),
            variables: Default::default(),
            major,
            version: format!("{major}.1"),
            installation: Default::default(),
            locales: Default::default(),
            collation_libraries: Default::default(),
        };
        all.fake.apply(&Command::Image { at, change: ImageChange::Add(image.into()) }).unwrap();
    }
    all
}

impl Deployment {
    fn spec_of(&self, name: &str) -> ClusterSpec {
        self.fake.record().cluster_named(name).unwrap().spec.clone()
    }
}

#[tokio::test]
async fn only_an_isolated_cluster_shows_its_runtime() {
    let all = with_images().await;
    all.run("cluster create maps --image gis --egress db:5432,10.0.0.0/24 --no-wait").await.result.unwrap();
    all.run("cluster create plain --runtime process --image none --egress none --no-wait").await.result.unwrap();
    let shown = all.run("cluster show maps").await.out;
    assert!(["container", "gis", "10.0.0.0/24, db:5432"].iter().all(|word| shown.contains(word)), "{shown}");
    for line in ["cluster show plain", "cluster show plain --output json"] {
        let shown = all.run(line).await.out;
        assert!(shown.contains("plain") && !shown.contains("runtime") && !shown.contains("egress"), "{shown}");
    }
}

#[tokio::test]
async fn a_change_of_image_needs_consent_and_a_restart() {
    let all = with_images().await;
    for option in ["--dry-run", "--no-wait"] {
        let refused = all.run(&format!("cluster update app --image gis {option}")).await.result.unwrap_err();
        assert!(refused.message.contains("--allow-collation-change"), "{refused}");
    }
    let said = all.run("cluster update app --image gis --allow-collation-change --no-wait").await;
    for line in ["image: none -> gis (needs a restart", "runtime: process -> container (needs a restart"] {
        assert!(said.result.is_ok() && said.err.contains(line), "{}{:?}", said.err, said.result);
    }
    assert_eq!(all.spec_of("app").image.as_deref(), Some("gis"));
    let refused = all.run("cluster update app --runtime process").await.result.unwrap_err();
    assert!(refused.exit == Exit::Usage && refused.message.contains("remove the image"), "{refused}");
    let said = all.run("cluster update app --image none --allow-collation-change --dry-run").await;
    assert!(said.out.contains("image: gis -> none") && !said.out.contains("runtime"), "{}{:?}", said.out, said.result);
    let said = all.run("cluster update app --runtime process --image none --allow-collation-change --dry-run").await;
    assert!(said.out.contains("runtime: container -> process"), "{}{:?}", said.out, said.result);
    assert_eq!(all.run("cluster update app --allow-cut-connections").await.exit(), Exit::Usage);
}

#[tokio::test]
async fn apply_passes_consent_on_and_does_not_end_isolation_unasked() {
    let all = with_images().await;
    let apply = async |keys: &str, options: &str| {
        all.type_in(&format!("apply - --no-wait {options}"), Some(&format!("[clusters.app]\n{keys}"))).await
    };
    apply("runtime = 'process'", "--check").await.result.unwrap();
    let keys = "runtime = 'container'\nlogical_replication = true";
    assert!(apply(keys, "--yes").await.result.unwrap_err().message.contains("--allow-cut-connections"));
    let said = apply(keys, "--yes --allow-cut-connections").await;
    assert!(said.out.contains("runtime: process -> container (needs a restart)"), "{}{:?}", said.out, said.result);
    assert!(all.spec_of("app").is_isolated());
    for keys in ["logical_replication = true", &format!("{keys}\negress = ['db']")] {
        assert!(apply(keys, "--yes").await.result.unwrap_err().message.contains("--accept-loss"), "{keys}");
    }
}

#[tokio::test]
async fn an_upgrade_takes_its_version_from_the_image() {
    let all = with_images().await;
    let refused = all.run("cluster upgrade app --image next --yes --no-wait").await.result.unwrap_err();
    assert!(refused.message.contains("runs from its hosts' packages"), "{refused}");
    assert_eq!(all.run("cluster upgrade app --image nope --yes").await.exit(), Exit::NotFound);
}

#[test]
fn wrong_runtimes_and_destinations_are_refused() {
    let parse = |line: &str| Line::try_parse_from(["pgstead", "cluster"].into_iter().chain(line.split(' ')));
    for (line, says) in [
        ("create a --runtime docker", "expected process, container or vm"),
        ("update a --egress db,none", "none cannot go with"),
        ("restore a b --egress 10.0.0", "is no destination"),
        ("upgrade a --image gis --undo", "cannot be used with"),
        ("upgrade a --image gis --allow-collation-change", "--minor"),
        ("upgrade a --online", "--to"),
    ] {
        let why = parse(line).unwrap_err().to_string();
        assert!(why.contains(says), "{line}: {why}");
    }
    parse("upgrade a --image gis --online").unwrap();
}
