//! A cluster of Postgres 15 with awkward objects, and the checks that all tests of major upgrades share.

use crate::support::{Bed, LATER, session};
use anyhow::ensure;
use pgstead_api::view::UpgradeView;
use pgstead_cluster_tests::fixtures::{Contents, Pinned, awkward};
use pgstead_cluster_tests::{Said, Setup};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::UpgradeStage;

/// The limit of the pause is far above what a busy machine needs.
pub const TO_17: &str = "--to 17 --yes --max-pause 10m";

pub fn on_15(members: u8) -> ClusterSpec {
    ClusterSpec { members, postgres: Some(15), ..ClusterSpec::named("app") }
}

pub async fn bed_with(spec: ClusterSpec, newer: Pinned) -> anyhow::Result<Bed> {
    let older = if spec.postgres == Some(17) { Pinned::V17 } else { Pinned::V15 };
    let config = Pinned::node_config(&[older, newer])?;
    let bed = Bed::start_with(Setup { nodes: spec.members.into(), config, ..Setup::default() }).await?;
    bed.create_cluster(&spec).await?;
    session(&bed.read_write("app").await?).await?.batch_execute(awkward::OBJECTS).await?;
    bed.superuser("app", "app").await?.batch_execute(awkward::ROLES).await?;
    Ok(bed)
}

pub async fn upgrade(bed: &Bed, options: &str) -> anyhow::Result<Said> {
    bed.pgstead(&Vec::from_iter(["cluster", "upgrade", "app"].into_iter().chain(options.split_whitespace()))).await
}

/// Runs the command, which must succeed, and returns its output.
pub async fn upgraded(bed: &Bed, options: &str) -> anyhow::Result<String> {
    let said = upgrade(bed, options).await?;
    ensure!(said.succeeded(), "{options}: {said:?}\n{}", bed.describe().await);
    println!("$ {options}\n{}{}", said.stderr, said.stdout);
    Ok(said.stdout)
}

/// Runs the command, which must fail and say all of `texts`.
pub async fn refused(bed: &Bed, options: &str, texts: &[&str]) -> anyhow::Result<()> {
    let said = upgrade(bed, options).await?;
    let all = format!("{}{}", said.stdout, said.stderr);
    println!("$ {options}\n{all}");
    ensure!(!said.succeeded() && texts.iter().all(|text| all.contains(text)), "expected {texts:?}: {all}");
    Ok(())
}

/// Waits until the upgrade itself, not its rehearsal, has reached `stage` or a later one.
pub async fn reaches(bed: &Bed, stage: UpgradeStage) -> anyhow::Result<UpgradeView> {
    let client = bed.client_of_any(&Vec::from_iter(1..=bed.nodes().len()))?;
    let reached = async || {
        let view = client.last_upgrade("app").await.map_err(|error| error.to_string())?;
        if view.stage >= stage && !view.rehearsing { Ok(view) } else { Err(format!("{view:?}")) }
    };
    bed.wait_for(&format!("the upgrade reaches {stage:?}"), LATER, reached).await
}

pub async fn contents(bed: &Bed, cluster: &str) -> anyhow::Result<Contents> {
    Ok(Contents::read(&bed.superuser(cluster, "app").await?).await?.without_writers())
}

/// Waits until a query on the cluster's leader returns `expected`.
pub async fn answers(bed: &Bed, cluster: &str, query: &str, expected: &str) -> anyhow::Result<()> {
    let asked = async || {
        let row = bed.superuser(cluster, "app").await?.query_one(&format!("SELECT ({query})::text"), &[]).await?;
        let found: String = row.try_get(0)?;
        ensure!(found == expected, "it is {found}");
        Ok(())
    };
    let what = format!("`{query}` on {cluster} is {expected}");
    bed.wait_for(&what, LATER, async || asked().await.map_err(|error| format!("{error:#}"))).await
}

pub async fn runs_major(bed: &Bed, cluster: &str, major: u16) -> anyhow::Result<()> {
    answers(bed, cluster, "current_setting('server_version_num')::int / 10000", &major.to_string()).await
}

pub async fn is_stopped(bed: &Bed, cluster: &str) -> anyhow::Result<()> {
    for node in 1..=bed.nodes().len() {
        bed.member_on(cluster, node).await?;
        let stopped = async || bed.postmaster(cluster, node).await.map_or(Ok(()), |_| Err("it runs".to_string()));
        bed.wait_for(&format!("{cluster} is stopped on node {node}"), LATER, stopped).await?;
    }
    Ok(())
}

pub async fn only_app_is_left(bed: &Bed) -> anyhow::Result<()> {
    let client = bed.client()?;
    let alone = async || {
        let all = client.clusters().await.map_err(|error| error.to_string())?;
        if all.len() == 1 { Ok(()) } else { Err(format!("{} clusters", all.len())) }
    };
    bed.wait_for("the copies are deleted", LATER, alone).await
}
