//! pgvector, PostGIS, pg_cron and pgaudit in one cluster, through a failover, a restore test, a restore, a fork and a major upgrade.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const SETTINGS: &str = "--postgres 15 --set shared_preload_libraries=pg_cron,pgaudit --set cron.database_name=app \
    --set cron.use_background_workers=on --set pgaudit.log=read";

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, embedding vector(2), place geometry(point));
    CREATE INDEX by_embedding ON items USING hnsw (embedding vector_l2_ops);
    CREATE INDEX by_place ON items USING gist (place)";

/// The servers of `scripts/extensions.sh`, as a line of `node.toml`.
fn node_config() -> anyhow::Result<String> {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target").canonicalize()?.join("extensions");
    ensure!(home.join("installed-in").exists(), "{} is missing; run scripts/setup.sh extensions", home.display());
    let bins = [15, 17].map(|major| home.join(format!("{major}/usr/lib/postgresql/{major}/bin")));
    Ok(format!("postgres_bin = {bins:?}"))
}

async fn add_items(bed: &Bed, cluster: &str, first: u32, last: u32) -> anyhow::Result<()> {
    let rows = format!("SELECT n, ARRAY[n, n]::vector, st_point(n, n) FROM generate_series({first}, {last}) n");
    bed.sql(cluster, &format!("INSERT INTO items {rows} ON CONFLICT DO NOTHING")).await.map(drop)
}

/// Both indexes find the item `id`, and pgaudit logs the queries.
async fn finds_and_audits(bed: &Bed, cluster: &str, id: u32) -> anyhow::Result<()> {
    let nearest = format!("SELECT id FROM items ORDER BY embedding <-> '[{id}.2,{id}.2]' LIMIT 1");
    let within = format!("SELECT id FROM items WHERE st_intersects(place, st_buffer(st_point({id}, {id}), 0.5))");
    for (query, index) in [(&nearest, "by_embedding"), (&within, "by_place")] {
        let plan = bed.sql(cluster, &format!("SET enable_seqscan = off; EXPLAIN (FORMAT JSON) {query}")).await?;
        ensure!(plan.contains(index), "{cluster} does not use {index}: {plan}");
        let found = bed.sql(cluster, &format!("SET enable_seqscan = off; {query}")).await?;
        ensure!(found == id.to_string(), "{cluster} finds {found:?} by {index}, expected {id}");
    }
    let audited = async || {
        bed.sql(cluster, &within).await?;
        let log = bed.run_command(&format!("logs {cluster} --tail 1000")).await?;
        ensure!(log.lines().any(|line| line.contains("AUDIT: SESSION") && line.contains(&within)), "{log}");
        anyhow::Ok(log)
    };
    let what = format!("the log of {cluster} has the query");
    let log = bed.wait_for(&what, SOON, async || audited().await.map_err(|error| format!("{error:#}"))).await?;
    let probe = log.lines().find(|line| line.contains("postgres@postgres pgstead LOG:  AUDIT"));
    ensure!(probe.is_none(), "pgstead's own queries fill the audit log: {probe:?}");
    Ok(())
}

/// A job that runs whenever pg_cron starts. It leaves a file named after its member, which outlives a restore test or a rehearsal.
struct Job {
    folder: PathBuf,
    /// The members of the clusters that are meant to run it.
    members: BTreeSet<String>,
}

impl Job {
    async fn schedule(bed: &Bed) -> anyhow::Result<Self> {
        let folder = bed.folder().join("runs");
        fs::create_dir(&folder)?;
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o777))?;
        let file = format!("'{}/' || split_part(current_setting('cluster_name'), '_', 1)", folder.display());
        let job = format!("DO $$ BEGIN EXECUTE format('COPY (SELECT 1) TO %L', {file}); END $$");
        let superuser = bed.superuser("app", "app").await?;
        superuser.batch_execute(&format!("SELECT cron.schedule('@reboot', $job${job}$job$)")).await?;
        Ok(Self { folder, members: BTreeSet::new() })
    }

    async fn runs_only_on_the_leader(&mut self, bed: &Bed, cluster: &str) -> anyhow::Result<()> {
        let view = bed.wait_healthy(cluster, LATER).await?;
        self.members.extend(view.members.iter().map(|member| member.id.to_string().replace('-', "")));
        let file = self.folder.join(view.leader.context("it has a leader")?.id.to_string().replace('-', ""));
        let has_run = async || if file.exists() { Ok(()) } else { Err(format!("only on {:?}", self.ran_on())) };
        bed.wait_for(&format!("the job has run on the leader of {cluster}"), SOON, has_run).await?;
        for node in bed.standbys(cluster).await? {
            let query = "SELECT FROM pg_stat_activity WHERE backend_type ~ 'cron' AND pg_is_in_recovery()";
            let workers = bed.superuser_on(cluster, node, "app").await?.query(query, &[]).await?;
            ensure!(workers.is_empty(), "pg_cron runs on the standby on node {node}");
        }
        let ran_on = self.ran_on()?;
        ensure!(ran_on.is_subset(&self.members), "the job has run in a copy: {ran_on:?}, expected {:?}", self.members);
        Ok(())
    }

    fn ran_on(&self) -> anyhow::Result<BTreeSet<String>> {
        fs::read_dir(&self.folder)?.map(|entry| anyhow::Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_extensions_work_after_a_failover_a_restore_a_fork_and_an_upgrade() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, &node_config()?, SETTINGS).await?;
    for extension in ["pgaudit", "vector", "postgis", "pg_cron"] {
        bed.run_command(&format!("extension create app {extension}")).await?;
    }
    bed.superuser("app", "app").await?.batch_execute(&format!("SET ROLE app; {ITEMS}")).await?;
    add_items(&bed, "app", 1, 200).await?;
    let mut job = Job::schedule(&bed).await?;
    finds_and_audits(&bed, "app", 7).await?;

    bed.crash_leader("app").await?;
    job.runs_only_on_the_leader(&bed, "app").await?;
    finds_and_audits(&bed, "app", 200).await?;

    // The backup is older than the extensions, so a restore replays all their WAL.
    add_items(&bed, "app", 201, 300).await?;
    let now = bed.insert(1).await?;
    bed.wait_protected("app").await?;
    bed.run_command(&format!("backup drill app --at {now}")).await?;
    for command in ["restore", "fork"] {
        bed.run_command(&format!("cluster {command} app copy")).await?;
        job.runs_only_on_the_leader(&bed, "copy").await?;
        finds_and_audits(&bed, "copy", 300).await?;
        bed.run_command("cluster delete copy --purge --yes").await?;
    }

    // This build of 17 has Debian 13's C library, whose collations have another version.
    let printed = bed.run_command("cluster upgrade app --to 17 --reindex --yes --max-pause 10m").await?;
    ensure!(bed.sql("app", "SHOW server_version_num").await?.starts_with("17"), "{printed}");
    job.runs_only_on_the_leader(&bed, "app").await?;
    finds_and_audits(&bed, "app", 300).await?;

    // What the command says is left to do must work.
    let to_do = printed.lines().filter_map(|line| line.strip_prefix("to do")?.strip_suffix(", in database app"));
    let to_do = Vec::from_iter(to_do);
    ensure!(to_do.len() == 4, "{printed}");
    let superuser = bed.superuser("app", "app").await?;
    superuser.batch_execute("SET pgaudit.log = none").await?;
    for statement in to_do {
        superuser.batch_execute(statement).await.with_context(|| statement.to_string())?;
    }
    let outdated = "SELECT count(*) FROM pg_available_extensions WHERE installed_version <> default_version";
    ensure!(bed.sql("app", outdated).await? == "0", "an extension has its old version");
    add_items(&bed, "app", 301, 310).await?;
    finds_and_audits(&bed, "app", 310).await
}
