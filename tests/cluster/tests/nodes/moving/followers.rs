//! A plain Postgres follows a cluster through a failover, and then takes its place.

use crate::support::{Bed, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::fixtures::{Contents, awkward};
use pgstead_cluster_tests::{ForeignPostgres, Testbed, check, postgres_bin, postgres_user};
use pgstead_types::Tick;

/// Adds the follower `plain`, and runs its script as the manual says.
async fn copy_to_plain_postgres(bed: &Testbed) -> anyhow::Result<ForeignPostgres> {
    let bin = postgres_bin()?;
    let plain = ForeignPostgres::without_data(&bin).await?;
    let saved = plain.folder().join("the follower's files");
    bed.pgstead(&["follower", "add", "app", "plain", "--save", &saved.to_string_lossy()]).await?.output()?;
    let (uid, gid) = postgres_user().await?;
    for path in std::fs::read_dir(&saved)?.flatten().map(|entry| entry.path()).chain([saved.clone()]) {
        std::os::unix::fs::chown(path, Some(uid), Some(gid))?;
    }
    let (path, script) = (format!("PATH={}:/usr/bin:/bin", bin.display()), saved.join("follow.sh"));
    plain.run("/usr/bin/env", &[&path, "bash", &script.to_string_lossy(), &plain.data()]).await?;
    std::fs::write(format!("{}/pg_hba.conf", plain.data()), "host all all 127.0.0.0/8 trust\n")?;
    plain.configure("shared_buffers = 16MB\nwal_retrieve_retry_interval = 200ms")?;
    Ok(plain)
}

/// Fills the cluster `app` with awkward objects, and returns its contents.
pub(super) async fn fill(bed: &Testbed) -> anyhow::Result<Contents> {
    let superuser = bed.superuser("app", "app").await?;
    superuser.batch_execute(awkward::OBJECTS).await?;
    superuser.batch_execute(awkward::ROLES).await?;
    Ok(Contents::read(&superuser).await?.without_writers())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_postgres_follows_through_a_failover_and_takes_over() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let (client, writers) = (bed.client()?, bed.writers().await?);
    let plain = copy_to_plain_postgres(&bed).await?;
    let (before, leader) = (fill(&bed).await?, bed.leader_node("app").await?);

    // Postgres sends its `cluster_name` as its `application_name`. Here it is the name of a synchronous standby.
    let standby = bed.superuser_on("app", bed.others(leader)[0], "app").await?;
    let name: String = standby.query_one("SHOW cluster_name", &[]).await?.get(0);
    plain.configure(&format!("cluster_name = '{name}'"))?;
    plain.start_again().await?;
    await_stream(&bed).await?;
    let mut senders = Vec::new();
    for node in 1..=3 {
        let text =
            "SELECT application_name, pg_is_in_recovery() FROM pg_stat_replication WHERE usename = 'pgstead_follower'";
        let rows = bed.superuser_on("app", node, "app").await?.query(text, &[]).await?;
        senders.extend(rows.iter().map(|row| (row.get::<_, String>(0), row.get::<_, bool>(1))));
    }
    ensure!(senders == [("pgstead_follower".to_string(), true)], "{senders:?}");

    bed.kill_node(leader)?;
    bed.leader_leaves("app", leader).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    bed.start_daemon(leader)?;
    bed.wait_healthy("app", SOON).await?;
    await_stream(&bed).await?;
    let said = bed.pgstead(&["cluster", "demote", "app", "--to", "plain", "--yes"]).await?.output()?;
    ensure!(said.contains("pg_promote"), "{said}");
    bed.finding("app", "successor_not_promoted").await?;
    let is_released = async || match client.followers("app").await {
        Ok(all) if all[0].retained_bytes == Some(0) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("every member has advanced its slot", SOON, is_released).await?;

    bed.pgstead(&["follower", "remove", "app", "plain"]).await?.output()?;
    let is_refused =
        async || plain.log().contains("has no follower with this").then_some(()).ok_or_else(|| plain.log());
    bed.wait_for("the removed follower is refused", SOON, is_refused).await?;
    let member = bed.superuser_on("app", 1, "app").await?;
    let slots = "SELECT FROM pg_replication_slots WHERE slot_name ~ 'follower'";
    let is_dropped = async || member.query(slots, &[]).await.ok().filter(Vec::is_empty).ok_or_else(String::new);
    bed.wait_for("its slot is dropped", SOON, is_dropped).await?;

    let superuser = plain.target("postgres", "app").connect().await?;
    superuser.batch_execute("SELECT pg_promote()").await?;
    let checked = check(&plain.target("app", "app"), &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    before.ensure_kept(&Contents::read(&superuser).await?.without_writers())
}

async fn await_stream(bed: &Testbed) -> anyhow::Result<()> {
    let streams = async || match bed.pgstead(&["follower", "list", "app"]).await.and_then(|said| said.output()) {
        Ok(listed) if listed.contains("streams from app-") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the follower streams", SOON, streams).await
}
