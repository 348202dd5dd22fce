//! One large, awkward database of an ordinary site goes through every road that copies or converts it. Postgres' own tools judge each copy.
//!
//! The wide tier uses 200 tables, and the long one 20,000. `PGSTEAD_TABLES` gives another number. Each road prints its time.
//! The long logical import has 2,000, because Postgres reads the whole publication for the first copy of each table.

use crate::support::{Bed, LATER, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::fixtures::site::{self, Judged};
use pgstead_cluster_tests::ordinary::ICU_DATABASE;
use pgstead_cluster_tests::{ForeignPostgres, Setup, Writers};
use pgstead_types::Tick;

const UPGRADE: &str = "cluster upgrade app --to 18 --yes --max-pause 60m --timeout 120m";
const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgstead_last_step'";

/// A source on Postgres 17, what the judges have seen there, and nodes that have Postgres 17 and 18.
struct Site {
    bed: Bed,
    source: ForeignPostgres,
    before: Judged,
}

impl Site {
    async fn start(nodes: usize, tables: u32) -> anyhow::Result<Self> {
        let tables = std::env::var("PGSTEAD_TABLES").map_or(Ok(tables), |text| text.parse())?;
        let config = Pinned::node_config(&[Pinned::V17, Pinned::V18])?;
        let bed = Bed::start_with(Setup { nodes, config, ..Setup::default() }).await?;
        let source = site::start(&Pinned::V17.bin()?, tables).await?;
        let server = format!("host={} port={} user=admin", source.folder().display(), source.port());
        let before = Judged::read(&Pinned::V18.bin()?, &server).await?;
        ensure!(before.tables() > tables as usize, "the judges have seen only {} tables", before.tables());
        Ok(Self { bed, source, before })
    }

    /// The options that name the source.
    fn source_options(&self) -> anyhow::Result<String> {
        Ok(format!("--allow-superuser admin --from-file {}", self.source.address_file(&self.source.uri("app"))?))
    }

    async fn run(&self, line: &str) -> anyhow::Result<()> {
        let begun = Tick::now();
        if let Err(why) = self.bed.run_command(line).await {
            anyhow::bail!("{why:#}\n{}", self.bed.describe().await);
        }
        let road = Vec::from_iter(line.split(' ').take_while(|word| !word.starts_with("--allow"))).join(" ");
        println!("{road}: {:.1?}; the largest daemon has had {} kB", Tick::now().since(begun), self.peak_kb());
        Ok(())
    }

    fn peak_kb(&self) -> u64 {
        let all = (1..=self.bed.nodes().len()).flat_map(|node| self.bed.processes(node));
        let peak = |pid: i32| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let line = status.lines().find(|line| line.starts_with("VmHWM") && status.starts_with("Name:\tpgstead"))?;
            line.split_whitespace().nth(1)?.parse().ok()
        };
        all.filter_map(|process| peak(process.pid)).max().unwrap_or(0)
    }

    /// Once a logical import waits for its slot, gives the link as many notes as 20,000 tables have, and makes the planner expect one.
    /// An `ANALYZE` during their insertion leaves such statistics.
    async fn spoil_statistics_of_notes(&self) -> anyhow::Result<()> {
        let find = "SELECT oid::regclass FROM pg_class WHERE relname = 'notes' AND relnamespace::regnamespace::text ~ '^pgstead_link_'
            AND EXISTS (SELECT FROM pg_replication_slots)";
        let waits = async || match self.source.sql("app", find).await {
            Ok(notes) if !notes.is_empty() => Ok(notes),
            other => Err(format!("{other:?}")),
        };
        let notes = self.bed.wait_for("the import waits for its slot", LATER, waits).await?;
        let spoil = format!(
            "ALTER TABLE {notes} SET (autovacuum_enabled = off);
             INSERT INTO {notes} SELECT 'first definition', 'dropped ' || n, '' FROM generate_series(1, 100000) n;
             UPDATE pg_class SET reltuples = 1, relpages = 100000 WHERE oid = '{notes}'::regclass"
        );
        self.source.sql("app", &spoil).await.map(drop)
    }

    async fn promote(&self, options: &[&str]) -> anyhow::Result<()> {
        let begun = Tick::now();
        self.bed.pgstead(&[&["cluster", "promote", "app"], options].concat()).await?.output()?;
        println!("cluster promote: {:.1?}", Tick::now().since(begun));
        Ok(())
    }

    async fn judge(&self, cluster: &str, road: &str) -> anyhow::Result<()> {
        let (node, view) = (self.bed.leader_node(cluster).await?, self.bed.client()?.cluster(cluster).await?);
        let socket =
            self.bed.node(node).data_dir().join("run").join(self.bed.member_on(cluster, node).await?.id.short());
        let server = format!("host={} port={} user=postgres", socket.display(), view.ports.postgres);
        let after = Judged::read(&Pinned::V18.bin()?, &server).await;
        after.and_then(|after| self.before.ensure_kept(&after)).with_context(|| format!("after {road}"))
    }

    async fn writers(&self) -> anyhow::Result<Writers> {
        let target = self.bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD);
        session(&target).await?;
        let writers = Writers::start(&target, crate::support::LOAD).await?;
        self.bed.all_write_again(&writers, LATER).await?;
        Ok(writers)
    }
}

async fn by_files(tables: u32) -> anyhow::Result<()> {
    let site = Site::start(3, tables).await?;
    let bed = &site.bed;
    site.run(&format!("cluster import app --members 2 --database app {}", site.source_options()?)).await?;
    bed.wait_healthy("app", LATER).await?;
    site.promote(&["--stop-source", &site.source.stop_command()]).await?;
    bed.wait_healthy("app", LATER).await?;
    site.judge("app", "the import").await?;

    site.run("cluster update app --gateway pool=transaction").await?;
    let (writers, begun) = (site.writers().await?, Tick::now());
    bed.crash_leader("app").await?;
    bed.all_write_again(&writers, LATER).await?;
    println!("failover: writes paused for {:.1?}", writers.longest_gap(begun).length);
    bed.wait_healthy("app", LATER).await?;
    site.judge("app", "the failover").await?;

    let begun = Tick::now();
    site.run("cluster fork app twin --members 1").await?;
    site.judge("twin", "the fork").await?;
    site.run("cluster delete twin --now --yes").await?;
    site.run("repository add near --url @/near --no-encryption").await?;
    site.run("cluster update app --repository near").await?;
    site.run("backup create app").await?;
    site.run("cluster restore app copy --members 1").await?;
    site.judge("copy", "the restore").await?;
    site.run("cluster delete copy --now --yes").await?;
    println!(
        "fork, backup and restore: the longest wait of a pooled client was {:.1?}",
        writers.longest_gap(begun).length
    );

    // Postgres 18 splits the words of the ICU database in another way. The versions of all collations stay.
    let refusal =
        format!("{:#}", bed.run_command(UPGRADE).await.err().context("the upgrade has kept an index of words")?);
    ensure!(refusal.contains("case of words") && !refusal.contains("version changes from"), "{refusal}");
    site.run(&format!("{UPGRADE} --reindex")).await?;
    site.judge("app", "the upgrade").await?;
    bed.all_write_again(&writers, LATER).await?;
    let target = bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD);
    let checked = pgstead_cluster_tests::check(&target, &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    Ok(())
}

async fn by_rows(tables: u32) -> anyhow::Result<()> {
    let site = Site::start(1, tables).await?;
    let options = format!("--members 1 --timeout 120m --postgres 17 --also-database {ICU_DATABASE}");
    let import = format!("cluster import app --logical {options} {}", site.source_options()?);
    let writing = site.source.target("app", "app").connect().await?;
    writing.batch_execute("BEGIN; SELECT txid_current()").await?;
    let misleading = async {
        site.spoil_statistics_of_notes().await?;
        anyhow::Ok(writing.batch_execute("COMMIT").await?)
    };
    tokio::try_join!(site.run(&import), misleading)?;
    site.run("cluster verify app").await?;
    site.promote(&["--timeout", "60m"]).await?;
    site.run("link remove app").await?;
    site.judge("app", "the logical import").await
}

async fn online(tables: u32) -> anyhow::Result<()> {
    let site = Site::start(1, tables).await?;
    let options = format!("--members 1 --database app {}", site.source_options()?);
    site.run(&format!("cluster import app {options}")).await?;
    site.bed.wait_healthy("app", LATER).await?;
    site.promote(&["--stop-source", &site.source.stop_command()]).await?;
    site.run("cluster update app --logical-replication").await?;
    site.run("cluster restart app").await?;
    site.run(&format!("{UPGRADE} --online --reindex")).await?;
    site.judge("app", "the online upgrade").await
}

async fn in_place(tables: u32) -> anyhow::Result<()> {
    let site = Site::start(2, tables).await?;
    let standby = site.source.start_standby().await?;
    let with_standby = format!("@{}:{},", standby.host(), standby.port());
    let file = site.source.address_file(&site.source.uri("app").replace('@', &with_standby))?;
    let adopt = async |server: &ForeignPostgres, node: usize| {
        let (config, data, stop) =
            (site.bed.node(node).config().display().to_string(), server.data(), server.stop_command());
        let line = format!(
            "cluster adopt app --database app --allow-superuser admin --from-file {file} --config {config} --data-dir {data}"
        );
        // The two servers share a machine, and their `wal_level` turns on logical replication.
        let accepted = ["--accept", "port,setting:hot_standby_feedback"];
        let args = Vec::from_iter(line.split(' ').chain(accepted).chain(["--timeout", "30m", "--stop-source", &stop]));
        site.bed.pgstead(&args).await?.output()
    };
    let standby_follows = async {
        let waits = async || match site.source.sql("postgres", WAITING).await {
            Ok(count) if count == "1" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        site.bed.wait_for("the primary's command waits for the standby", LATER, waits).await?;
        adopt(&standby, 2).await
    };
    let streams = async || match site.source.sql("postgres", "SELECT state FROM pg_stat_replication").await {
        Ok(state) if state == "streaming" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    site.bed.wait_for("the old standby streams", LATER, streams).await?;
    let begun = Tick::now();
    tokio::try_join!(adopt(&site.source, 1), standby_follows)?;
    println!("cluster adopt: {:.1?}", Tick::now().since(begun));
    site.bed.wait_healthy("app", LATER).await?;
    site.judge("app", "the adoption").await
}

#[tokio::test]
async fn it_survives_an_import_a_failover_a_fork_a_restore_and_an_upgrade() -> anyhow::Result<()> {
    by_files(200).await
}

#[tokio::test]
async fn it_survives_a_logical_import() -> anyhow::Result<()> {
    by_rows(200).await
}

#[tokio::test]
async fn it_survives_an_online_upgrade() -> anyhow::Result<()> {
    online(200).await
}

#[tokio::test]
async fn it_survives_an_adoption() -> anyhow::Result<()> {
    in_place(200).await
}

mod long {
    #[tokio::test]
    #[ignore = "long"]
    async fn twenty_thousand_tables_survive_the_roads_of_files() -> anyhow::Result<()> {
        super::by_files(20_000).await
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn two_thousand_tables_survive_a_logical_import() -> anyhow::Result<()> {
        super::by_rows(2_000).await
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn twenty_thousand_tables_survive_an_online_upgrade() -> anyhow::Result<()> {
        super::online(20_000).await
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn twenty_thousand_tables_survive_an_adoption() -> anyhow::Result<()> {
        super::in_place(20_000).await
    }
}
