//! Measures an adoption from Patroni: its time, its new disk space, and its pause of writes beside Patroni's own switchover.
//! `PGSTEAD_ADOPT_MB` is the size of the data, which each of the three servers has. With `PGSTEAD_ADOPT_BACKLOG`, the archive takes
//! 1 s for each segment, and six are waiting at each change of the primary.

mod long {
    use super::super::super::steps::*;
    use super::super::super::under_patroni::{NAMES, UnderPatroni, patronictl};
    use super::super::Old;
    use crate::support::SOON;
    use anyhow::ensure;
    use pgstead_types::Tick;
    use std::path::Path;

    /// The kilobytes of all hosts. The writers make WAL whether or not the servers are adopted, so it is counted separately.
    async fn used(old: Old<'_>, options: &str) -> anyhow::Result<i64> {
        let folders = old.servers.iter().map(|server| server.folder()).chain([old.bed.folder().to_path_buf()]);
        let folders = Vec::from_iter(folders.map(|folder| folder.display().to_string())).join(" ");
        let line = format!("du -skc --exclude=etcd {options} {folders} | tail -n 1 | cut -f 1");
        Ok(pgstead_cluster_tests::run(Path::new("sh"), &["-c", &line], &[]).await?.output()?.trim().parse()?)
    }

    async fn sizes(old: Old<'_>) -> anyhow::Result<[i64; 2]> {
        Ok([used(old, "--exclude=pg_wal").await?, used(old, "").await?])
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn an_adoption_takes_no_space_and_pauses_writes_briefly() -> anyhow::Result<()> {
        let megabytes: i64 = std::env::var("PGSTEAD_ADOPT_MB").map_or(Ok(100), |text| text.parse())?;
        let bed = bed(3).await?;
        let has_backlog = std::env::var_os("PGSTEAD_ADOPT_BACKLOG").is_some();
        let mut dcs = serde_json::json!({ "synchronous_mode": true });
        if has_backlog {
            dcs["postgresql"]["parameters"] = serde_json::json!({ "archive_mode": "on", "archive_command": "true" });
        }
        let mut under = UnderPatroni::start_primary(&bed, 3, &dcs).await?;
        let ballast = format!(
            "CREATE TABLE ballast (page text); ALTER TABLE ballast ALTER page SET STORAGE PLAIN; \
             INSERT INTO ballast SELECT repeat('x', 8000) FROM generate_series(1, {megabytes} * 128)"
        );
        for statement in [ballast.as_str(), "VACUUM (FREEZE, ANALYZE) ballast", "CHECKPOINT"] {
            under.servers[0].sql("app", statement).await?;
        }
        under.start_standbys(&bed).await?;
        let (old, servers) = (Old { bed: &bed, servers: &under.servers }, &under.servers);
        let stops = Vec::from_iter(under.patronis.iter().map(|patroni| format!("kill {}", patroni.0.id())));
        let stop = |index: usize| ["--stop-source", stops[index].as_str(), "--accept", "archive"];
        let fill_backlog = async |index: usize| {
            for _ in 0..if has_backlog { 6 } else { 0 } {
                servers[index].sql("app", "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()").await?;
            }
            anyhow::Ok(())
        };
        for server in servers.iter().filter(|_| has_backlog) {
            server.sql("app", "ALTER SYSTEM SET archive_command = 'sleep 1'").await?;
            server.sql("app", "SELECT pg_reload_conf()").await?;
        }
        if !has_backlog {
            old.until_ready(2).await?;
        }
        let (inodes, before) = (old.inodes()?, sizes(old).await?);

        let began = Tick::now();
        old.succeeds(2, &stop(2)).await?;
        let first_step = Tick::now().since(began);
        let after_first = sizes(old).await?;
        let (writers, mut switchovers) = (writers(&bed).await?, Vec::new());
        let sync_standby = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'";
        for (from, to) in [(0, 1), (1, 0), (0, 1)] {
            source_says(&bed, &servers[from], sync_standby, NAMES[to]).await?;
            caught_up(&bed, &servers[from]).await?;
            fill_backlog(from).await?;
            let (began, line) =
                (Tick::now(), format!("switchover --leader {} --candidate {} --force", NAMES[from], NAMES[to]));
            // Patroni refuses, with the exit code 0, until its store names the synchronous standby too.
            let switch = async || match patronictl(&servers[0], &line).await {
                Ok(said) if !said.contains("failed, details") => Ok(()),
                other => Err(format!("{other:?}")),
            };
            bed.wait_for("Patroni accepts the switchover", SOON, switch).await?;
            source_says(&bed, &servers[to], sync_standby, NAMES[from]).await?;
            writers.all_write_again(Tick::now(), SOON).await?;
            switchovers.push(writers.longest_gap(began).length);
        }
        caught_up(&bed, &servers[1]).await?;

        let before_last = sizes(old).await?;
        fill_backlog(1).await?;
        let (began, [of_standby, of_primary]) = (Tick::now(), [stop(0), stop(1)]);
        let last_standby = async {
            old.last_step_waits(1).await?;
            old.succeeds(0, &of_standby).await
        };
        tokio::try_join!(old.succeeds(1, &of_primary), last_standby)?;
        let last_step = Tick::now().since(began);
        writers.all_write_again(Tick::now(), SOON).await?;
        let pause = writers.longest_gap(began).length;
        let after = sizes(old).await?;
        let [space, with_wal] = [0, 1].map(|kind| after_first[kind] - before[kind] + after[kind] - before_last[kind]);
        println!("data on each of 3 hosts: {megabytes} MB");
        println!("time: {:.1?} (first step {first_step:.1?}, last step {last_step:.1?})", first_step + last_step);
        println!(
            "new space: {space} kB, {:.2} % of the data; with WAL {with_wal} kB",
            space as f64 / (megabytes * 3 * 1024) as f64 * 100.0
        );
        println!("pause of writes: {pause:.2?}; Patroni's switchovers: {switchovers:.2?}");
        ensure!(old.inodes_of_members().await? == inodes, "a member was copied");
        let target = bed.read_write("app").await?.with_password(pgstead_cluster_tests::ForeignPostgres::PASSWORD);
        let checked = pgstead_cluster_tests::check(&target, &writers.stop().await.acknowledged).await?;
        ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
        Ok(())
    }
}
