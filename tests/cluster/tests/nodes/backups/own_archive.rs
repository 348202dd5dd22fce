//! Tests a user's own `archive_command`: with pgBackRest through changes of leader, and with commands that fail or hang.

use crate::support::{Bed, SOON, packaged_postgres};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{ForeignPostgres, Setup, packaged_bin, postgres_bin, run_postgres};
use std::fs;
use std::path::Path;
use std::time::Duration;

const SECRET: &str = "hidden-7f3a";
const ALL_ROWS: &str = "select count(*) || ' ' || md5(string_agg(id || note, ',' order by id)) from t";
const SLOT: &str = "from pg_replication_slots where slot_name = 'pgstead_archive'";

impl Bed {
    async fn with_archive_command(nodes: usize, config: &str, command: &str, options: &str) -> anyhow::Result<Self> {
        let bed = Self::start_with(Setup { nodes, config: config.to_string(), ..Setup::default() }).await?;
        let (line, setting) =
            (format!("cluster create app --members {nodes} {options}"), format!("archive_command={command}"));
        let args = Vec::from_iter(line.split_whitespace().chain(["--set", setting.as_str()]));
        bed.pgstead(&args).await?.output()?;
        bed.sql("app", "create table if not exists t (id int primary key, note text)").await?;
        Ok(bed)
    }

    /// Writes the thousand rows from `thousand` on, ends their segment, and returns its name.
    async fn fill_segment(&self, thousand: u32) -> anyhow::Result<String> {
        let ids = format!("generate_series({thousand}000, {thousand}999) id");
        self.sql("app", &format!("insert into t select id, md5(random()::text) from {ids} on conflict do nothing"))
            .await?;
        self.as_superuser(self.leader_node("app").await?, "select pg_walfile_name(pg_switch_wal() - 1)").await
    }

    async fn wait_archived(&self, segment: &str) -> anyhow::Result<()> {
        let is_done = format!(
            "select count(*) filter (where name = '{segment}.ready') = 0 and count(*) filter (where name like '%.history.ready') = 0 \
             from pg_ls_archive_statusdir()"
        );
        self.wait_until_true(self.leader_node("app").await?, &is_done).await
    }

    async fn wait_until_true(&self, node: usize, query: &str) -> anyhow::Result<()> {
        let is_true = async || match self.as_superuser(node, query).await {
            Ok(answer) if answer == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        self.wait_for(&format!("node {node}: {query}"), SOON, is_true).await
    }

    async fn has_no_finding(&self, code: &str) -> anyhow::Result<()> {
        let client = self.client()?;
        let is_gone = async || {
            let findings = client.cluster("app").await.map_err(|error| error.to_string())?.findings;
            if findings.iter().any(|finding| finding.code == code) { Err(format!("{findings:?}")) } else { Ok(()) }
        };
        self.wait_for(&format!("{code} is over"), SOON, is_gone).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pgbackrest_restores_every_row_across_a_failover_with_unarchived_wal() -> anyhow::Result<()> {
    const PROGRAM: &str = "/usr/bin/pgbackrest";
    ensure!(Path::new(PROGRAM).exists(), "{PROGRAM} is missing; run scripts/setup.sh test");
    let restored = ForeignPostgres::without_data(&packaged_bin()?).await?;
    let store = restored.folder().display().to_string();
    let (config, outage) = (format!("--config={store}/pgbackrest.conf"), format!("{store}/outage"));
    let global =
        format!("repo1-path={store}/repo\nlock-path={store}/lock\nlog-level-file=off\nstart-fast=y\ncompress-type=lz4");
    fs::write(format!("{store}/pgbackrest.conf"), format!("[global]\n{global}\n"))?;
    let pgbackrest =
        async |args: &[&str]| run_postgres(PROGRAM, &[&[config.as_str(), "--stanza=app"], args].concat()).await;
    // The nodes share one machine, so each has another path. It is the second line of `postmaster.pid`.
    let push = format!("{PROGRAM} {config} --stanza=app --pg1-path=$(sed -n 2p postmaster.pid) archive-push %p");
    let command = format!("test ! -e {outage} && KEY={SECRET} {push}");
    let mut bed = Bed::with_archive_command(3, &packaged_postgres()?, &command, "--set wal_keep_size=0").await?;

    let first = bed.leader_node("app").await?;
    let links = bed.node(first).data_dir().join("clusters/app").display().to_string();
    let (data, socket) = (format!("--pg1-path={links}/pgdata"), format!("--pg1-socket-path={links}"));
    pgbackrest(&[&data, &socket, "--pg1-user=postgres", "stanza-create"]).await?;
    bed.fill_segment(1).await?;
    pgbackrest(&[&data, &socket, "--pg1-user=postgres", "backup"]).await?;
    for node in 1..=3 {
        bed.wait_until_true(node, &format!("select count(*) = 1 {SLOT}")).await?;
    }

    // Without their slot, the standbys would remove these segments.
    fs::write(&outage, "")?;
    let oldest = bed.fill_segment(2).await?;
    for thousand in 3..=4 {
        bed.fill_segment(thousand).await?;
    }
    let end = bed.as_superuser(first, "checkpoint; select checkpoint_lsn from pg_control_checkpoint()").await?;
    for standby in bed.others(first) {
        bed.wait_until_true(standby, &format!("select pg_last_wal_replay_lsn() > '{end}'")).await?;
        let of_members = "from pg_replication_slots where slot_name not like 'pgstead%'";
        let advance =
            format!("select count(pg_replication_slot_advance(slot_name, pg_last_wal_replay_lsn())) >= 0 {of_members}");
        bed.wait_until_true(standby, &format!("{advance}; checkpoint")).await?;
    }
    let finding = bed.finding("app", "own_archive_failing").await?;
    ensure!(finding.contains("exit status 1"), "{finding}");
    for line in ["logs app", "cluster show app", "cluster show app --output json", "events"] {
        let shown = bed.run_command(line).await?;
        ensure!(!shown.contains(SECRET), "{line}: {shown}");
    }
    ensure!(!bed.sql("app", "show archive_command").await?.contains(SECRET));

    // The second leader archives nothing either, not even its history file. The third is the first again, with rewound data.
    bed.kill_node(first)?;
    bed.leader_leaves("app", first).await?;
    bed.fill_segment(5).await?;
    bed.start_daemon(first)?;
    bed.lead_from(first).await?;
    // The fourth is built after that WAL was written, and must fetch it.
    let last = bed.others(first)[0];
    bed.run_command(&format!("member rebuild {} --yes", bed.member_on("app", last).await?.name)).await?;
    bed.wait_until_true(last, &format!("select count(*) = 1 from pg_ls_waldir() where name = '{oldest}'")).await?;
    bed.lead_from(last).await?;
    fs::remove_file(&outage)?;
    let newest = bed.fill_segment(6).await?;
    bed.wait_archived(&newest).await?;
    bed.has_no_finding("own_archive_failing").await?;
    let links = bed.node(last).data_dir().join("clusters/app").display().to_string();
    pgbackrest(&[&format!("--pg1-path={links}/pgdata"), &format!("--pg1-socket-path={links}"), "check"]).await?;

    bed.run_command("cluster fork app copy").await?;
    ensure!(bed.sql("copy", "show archive_mode").await? == "off", "the fork archives");
    // The leader queues the earlier history files a round after its own, so its queue can be empty before they are sent.
    bed.run_upkeep("app", last, "own_archive").await?;
    let histories = (2..=u32::from_str_radix(&newest[..8], 16)?).map(|timeline| format!("{timeline:08X}.history"));
    let has_histories = async || {
        let stored = pgbackrest(&["repo-ls", "--recurse", "archive"]).await.map_err(|error| format!("{error:#}"))?;
        histories.clone().find(|name| !stored.contains(name)).map_or(Ok(()), Err)
    };
    bed.wait_for("the archive has every history file", SOON, has_histories).await?;
    let (expected, findings) = (bed.sql("app", ALL_ROWS).await?, bed.client()?.cluster("app").await?.findings);
    ensure!(
        expected.starts_with("6000 ") && findings.iter().all(|one| one.code != "own_archive_gap"),
        "{expected} {findings:?}"
    );

    pgbackrest(&[&format!("--pg1-path={}", restored.data()), "restore"]).await?;
    fs::write(format!("{}/pg_hba.conf", restored.data()), "local all all trust\n")?;
    restored.configure("max_wal_senders = 64\nshared_buffers = 16MB")?;
    restored.start_again().await.with_context(|| restored.log())?;
    let to = format!("host={store} port={} dbname=app user=postgres", restored.port());
    let rows =
        async || match run_postgres("psql", &["-XAtc", &format!("{ALL_ROWS} having not pg_is_in_recovery()"), &to])
            .await
        {
            Ok(found) if !found.trim().is_empty() => Ok(found),
            other => Err(format!("{other:?}")),
        };
    let found = bed.wait_for("the restored server is promoted", SOON, rows).await.with_context(|| restored.log())?;
    ensure!(found.trim() == expected, "restored {found}, expected {expected}\n{}", restored.log());
    restored.stop("immediate").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_refuses_repeats_or_hangs_stops_nothing_and_holds_bounded_wal() -> anyhow::Result<()> {
    let place = ForeignPostgres::without_data(&postgres_bin()?).await?;
    let store = place.folder().display().to_string();
    let (hang, archived) = (format!("{store}/hang"), |name: &str| place.folder().join(name).exists());
    let command = format!(
        "while test -e {hang}; do sleep 1; done; test ! -e {store}/%f && cp %p {store}/new.$$ && mv {store}/new.$$ {store}/%f"
    );
    let bed = Bed::with_archive_command(2, "", &command, "--set max_slot_wal_keep_size=96MB").await?;
    let (first, before) = (bed.leader_node("app").await?, bed.fill_segment(1).await?);
    let second = bed.others(first)[0];
    bed.wait_until_true(second, &format!("select count(*) = 1 {SLOT}")).await?;

    // The new leader must learn what the old one has archived at its shutdown.
    bed.lead_from(second).await?;
    let after = bed.fill_segment(2).await?;
    bed.wait_archived(&after).await?;
    ensure!(archived(&before) && archived(&after));

    fs::write(&hang, "")?;
    let held = bed.fill_segment(3).await?;
    bed.lead_from(first).await?;
    ensure!(bed.has_logged(second, "a clean stop took too long").is_err(), "the switchover has waited for the command");
    let finding = bed.finding("app", "own_archive_failing").await?;
    ensure!(finding.contains("hangs"), "{finding}");
    fs::remove_file(&hang)?;
    bed.wait_archived(&bed.fill_segment(4).await?).await?;
    ensure!(archived(&held), "{held} is missing");

    fs::write(&hang, "")?;
    for thousand in 10..19 {
        bed.fill_segment(thousand).await?;
    }
    bed.finding("app", "own_archive_gap").await?;
    // A history file may wait too, and does not count against the limit.
    let is_bounded = "select count(*) <= 6 from pg_ls_archive_statusdir() where name ~ '^[0-9A-F]{24}[.]ready'";
    bed.wait_until_true(first, is_bounded).await?;
    fs::remove_file(&hang)?;
    bed.wait_archived(&bed.fill_segment(20).await?).await?;

    let setting = format!("archive_command={command}");
    bed.run_command("cluster update app --unset archive_command").await?;
    bed.wait_archived(&bed.fill_segment(21).await?).await?;
    for node in [first, second] {
        bed.wait_until_true(node, &format!("select count(*) = 0 {SLOT}")).await?;
    }
    bed.pgstead(&["cluster", "update", "app", "--set", &setting]).await?.output()?;
    let snapshot: serde_json::Value =
        serde_json::from_str(&bed.run_command("snapshot create app --output json").await?)?;
    let snapshot = snapshot["id"].as_str().with_context(|| snapshot.to_string())?;
    bed.run_command(&format!("cluster rollback app --to {snapshot} --yes")).await?;
    bed.finding("app", "own_archive_stopped").await?;
    ensure!(bed.sql("app", "show archive_mode").await? == "off", "the replacement archives");
    Ok(())
}

/// The leader queues history files in this way, unknown to Postgres.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_postgres_has_not_queued_does_not_wait_for_the_archivers_minute() -> anyhow::Result<()> {
    let place = ForeignPostgres::without_data(&postgres_bin()?).await?;
    let bed = Bed::with_archive_command(1, "", &format!("cp %p {}/%f", place.folder().display()), "").await?;
    let segment = bed.fill_segment(1).await?;
    bed.wait_archived(&segment).await?;
    let history = format!("{}.history", &segment[..8]);
    fs::remove_file(place.folder().join(&history))?;
    let status = bed.node(1).data_dir().join("clusters/app/pgdata/pg_wal/archive_status");
    fs::rename(status.join(format!("{history}.done")), status.join(format!("{history}.ready")))?;
    let is_archived = async || place.folder().join(&history).metadata().map(drop).map_err(|error| error.to_string());
    bed.wait_for("the history file is archived again", Duration::from_secs(40), is_archived).await
}
