//! Tests a cluster without data checksums, as an adoption leaves it, and their return member by member.

use crate::support::{Bed, LATER, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::{Testbed, run_postgres};
use pgstead_types::Step;

async fn ask(bed: &Bed, cluster: &str, node: usize, query: &str) -> anyhow::Result<String> {
    Ok(bed.superuser_on(cluster, node, "app").await?.query_one(query, &[]).await?.try_get(0)?)
}

/// Pages that the member writes from now on have no valid checksum.
pub async fn remove_checksums(bed: &Bed, node: usize) -> anyhow::Result<()> {
    let (name, data) = (bed.member_on("app", node).await?.name, ask(bed, "app", node, "SHOW data_directory").await?);
    bed.wait_healthy("app", LATER).await?;
    bed.run_command(&format!("member stop {name}")).await?;
    run_postgres("pg_checksums", &["--disable", "--pgdata", &data]).await?;
    bed.run_command(&format!("member start {name}")).await?;
    bed.wait_healthy("app", LATER).await.map(drop)
}

/// Reads every page of the table `wide`. Postgres checks each that comes from the disk.
async fn is_readable(bed: &Bed, cluster: &str, node: usize, checksums: &str) -> anyhow::Result<()> {
    let found =
        ask(bed, cluster, node, "SELECT count(*) || ' ' || current_setting('data_checksums') FROM wide").await?;
    ensure!(found == format!("50000 {checksums}"), "{cluster} on node {node} has {found}");
    Ok(())
}

async fn restores(bed: &Bed, member: &str, checksums: &str) -> anyhow::Result<()> {
    bed.run_command(&format!("backup create app --member {member}")).await?;
    bed.run_command("cluster restore app copy --members 1").await?;
    is_readable(bed, "copy", bed.leader_node("copy").await?, checksums).await?;
    bed.run_command("cluster delete copy --now --yes").await.map(drop)
}

async fn restart_after_abort(bed: &mut Testbed, node: usize, env: &[(String, String)]) -> anyhow::Result<()> {
    let aborted = async || if bed.daemon_runs(node) { Err("its daemon runs".to_string()) } else { Ok(()) };
    pgstead_cluster_tests::until(SOON, aborted).await.map_err(|(_, why)| anyhow::anyhow!("node {node}: {why}"))?;
    bed.start_daemon_with(node, env)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_without_checksums_is_backed_up_and_gets_them_member_by_member() -> anyhow::Result<()> {
    let mut bed = Bed::with_backups(3, "", "").await?;
    let first = bed.leader_node("app").await?;
    for node in bed.standbys("app").await?.into_iter().chain([first]) {
        remove_checksums(&bed, node).await?;
        bed.finding_on("app", node, "no_checksums").await?;
    }
    bed.sql("app", "CREATE TABLE IF NOT EXISTS wide AS SELECT generate_series(1, 50000) AS id").await?;
    bed.sql("app", "VACUUM FREEZE wide").await?;
    let writers = bed.writers().await?;
    let (leader, standbys) = (bed.leader_node("app").await?, bed.standbys("app").await?);
    let name = bed.member_on("app", standbys[0]).await?.name;
    restores(&bed, &name, "off").await?;

    let step = Step::EnableChecksums;
    let env = [("PGSTEAD_TEST_ABORT".to_string(), format!("before:{step},after:{step}"))];
    bed.kill_daemon(standbys[0])?;
    bed.start_daemon_with(standbys[0], &env)?;
    bed.wait_reachable(3).await?;
    bed.wait_healthy("app", LATER).await?;
    bed.run_command(&format!("member checksums {name} --no-wait")).await?;
    restart_after_abort(&mut bed, standbys[0], &env).await?;
    restart_after_abort(&mut bed, standbys[0], &env).await?;
    let has_ended = async || match bed.member_on("app", standbys[0]).await {
        Ok(member) if member.action.is_none() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the operation ends", LATER, has_ended).await?;
    bed.wait_healthy("app", LATER).await?;
    is_readable(&bed, "app", standbys[0], "on").await?;
    bed.expect_refusal(&format!("member checksums {name}"), "checksums already").await?;
    // The WAL names no page of `wide` since the last backup, whose pages have no checksums.
    restores(&bed, &name, "on").await?;

    for (node, said) in [(standbys[1], "has data checksums"), (leader, "first hands over")] {
        bed.expect_output(&format!("member checksums {}", bed.member_on("app", node).await?.name), &[said]).await?;
        bed.wait_healthy("app", LATER).await?;
        is_readable(&bed, "app", node, "on").await?;
    }
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.findings.iter().all(|finding| finding.code != "no_checksums"), "{:?}", view.findings);
    Ok(())
}
