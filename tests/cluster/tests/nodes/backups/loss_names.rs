//! Tests the names and counts of `backup find` where the catalogs are hard to follow, and that the index of the WAL changes no result.

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::{DataLossView, DataLossesView};
use pgstead_cluster_tests::fixtures::Pinned;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio_postgres::Client;

const ROWS: &str = "as select generate_series(1, 3000) as id";
/// Enough WAL for one object of the index.
const MUCH_WAL: &str =
    "do $$ begin for n in 1..9 loop perform pg_logical_emit_message(false, '', ''), pg_switch_wal(); end loop; end $$";

async fn start(version: Pinned, compression: &str) -> anyhow::Result<Bed> {
    let major = &version.0[..2];
    let options = format!("--postgres {major} --set wal_compression={compression} --set max_prepared_transactions=4");
    Bed::with_backups(1, &Pinned::node_config(&[version])?, &options).await
}

/// Each line is sent by itself.
async fn run(session: &Client, script: &str) -> anyhow::Result<()> {
    for line in script.lines() {
        session.batch_execute(&line.replace("{rows}", ROWS)).await.context(line.to_string())?;
    }
    Ok(())
}

async fn find(bed: &Bed, options: &str) -> anyhow::Result<DataLossesView> {
    Ok(serde_json::from_str(&bed.run_command(&format!("backup find app --output json {options}")).await?)?)
}

/// `expected` has a line for each loss, oldest first.
async fn expect(bed: &Bed, options: &str, expected: &str) -> anyhow::Result<()> {
    let found = find(bed, options).await?;
    let line = |loss: &DataLossView| {
        let objects = loss.objects.iter().map(|it| {
            // An estimate depends on when autovacuum has run.
            let rows = Some(it.rows_text()).filter(|rows| !rows.starts_with('~'));
            format!("{} {}:{} {}", it.kind, it.database, it.name(), rows.as_deref().unwrap_or("-"))
        });
        Vec::from_iter(objects).join(", ")
    };
    let listed = Vec::from_iter(found.losses.iter().rev().map(line));
    let is_right = listed.iter().eq(expected.lines().map(str::trim)) && found.warnings.is_empty();
    ensure!(is_right, "find {options} lists {listed:#?} with {:?}, expected\n{expected}", found.warnings);
    Ok(())
}

/// In the order of the WAL.
async fn objects(bed: &Bed, folder: &str) -> anyhow::Result<Vec<PathBuf>> {
    let cluster = bed.client()?.cluster("app").await?.id;
    let entries = std::fs::read_dir(bed.folder().join(format!("near/clusters/{cluster}/{folder}")))?;
    let mut paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    paths.sort();
    Ok(paths)
}

async fn follow_catalogs(version: Pinned, compression: &str) -> anyhow::Result<()> {
    let bed = start(version, compression).await?;
    let app = bed.superuser("app", "app").await?;
    run(&app, "create database model").await?;
    let model = bed.superuser("app", "model").await?;
    let rewritten = "create schema s; create table s.a {rows}; create table s.b {rows}
        vacuum full pg_class, pg_namespace, pg_inherits, pg_index, pg_database";
    run(&model, rewritten).await?;
    drop(model);

    // These transactions are open during the backup, so only its pages have their changes.
    let open = "create table gone {rows}; create table kept {rows}; create table moved {rows}
        begin; drop table gone; prepare transaction 'gone'
        begin; drop table kept; prepare transaction 'kept'
        begin; create table fresh {rows}; alter table fresh rename to late; alter table moved rename to there; prepare transaction 'late'";
    run(&app, open).await?;
    bed.take_backup().await?;
    let since = format!("--since {}", bed.insert(1).await?);

    let later = "commit prepared 'gone'
        rollback prepared 'kept'
        commit prepared 'late'
        begin; truncate late; alter table late alter id type bigint; commit
        begin; alter table there alter id type bigint; delete from there where id <= 1001; commit
        do $$ begin for n in 1..1200 loop begin delete from kept where id = n; perform 1 / (n % 12); exception when others then end; end loop; end $$
        create table parts (id int) partition by list ((id % 2)); create table even partition of parts for values in (0); create table odd partition of parts default
        insert into parts select generate_series(1, 3000)
        analyze parts
        update parts set id = id + 1 where id <= 1200
        update parts set id = id where id > 2900
        create database logged template model strategy wal_log
        create database copied template model strategy file_copy";
    run(&app, later).await?;
    run(&bed.superuser("app", "logged").await?, "drop table s.a; alter schema s rename to z\ntruncate z.b").await?;
    run(&bed.superuser("app", "copied").await?, "vacuum full pg_class\ndrop schema s cascade").await?;
    run(&app, "alter database logged rename to other\nvacuum full pg_database\ndrop database other").await?;

    let all = "drop table app:public.gone -
        truncate app:public.late -
        delete app:public.there 1001, rewrite app:public.there -
        delete app:public.kept 1100
        update app:public.even 600, update app:public.odd 600
        drop table logged:s.a -
        truncate logged:z.b -
        drop schema copied:s -, drop table copied:s.a -, drop table copied:s.b -
        drop database other:other -";
    for is_indexed in [false, true] {
        if is_indexed {
            run(&app, MUCH_WAL).await?;
            bed.insert(2).await?;
        }
        expect(&bed, "", all).await?;
        expect(&bed, &since, all).await?;
    }
    ensure!(!objects(&bed, "index").await?.is_empty(), "the WAL has no index");
    expect(&bed, "--table moved", "delete app:public.there 1001, rewrite app:public.there -").await?;
    expect(&bed, "--table parts", "update app:public.even 600, update app:public.odd 600").await?;
    expect(&bed, "--database logged --table s.b", "truncate logged:z.b -\ndrop database other:other -").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_follow_rewritten_catalogs_and_copied_databases() -> anyhow::Result<()> {
    follow_catalogs(Pinned::V17, "lz4").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_needs_either_the_index_or_the_wal() -> anyhow::Result<()> {
    let bed = start(Pinned::V17, "off").await?;
    let (long, short) = (bed.superuser("app", "app").await?, bed.superuser("app", "app").await?);
    run(&short, "create table a {rows}; create table b {rows}\ncheckpoint").await?;
    run(&long, "begin; delete from a where id <= 999").await?;
    run(&short, &format!("{MUCH_WAL}\ndrop table b")).await?;
    run(&long, "delete from a where id = 1000").await?;
    run(&short, "select pg_switch_wal()").await?;
    bed.insert(1).await?;
    bed.wait_protected("app").await?;
    // The piece with this commit has none of its rows.
    run(&long, "commit").await?;
    run(&short, MUCH_WAL).await?;
    bed.insert(2).await?;
    let both = "drop table app:public.b -\ndelete app:public.a 1000";
    expect(&bed, "", both).await?;

    let (index, wal) = (objects(&bed, "index").await?, objects(&bed, "wal").await?);
    ensure!(index.len() >= 2, "the index is {index:?}");
    let dropped = find(&bed, "--table b").await?.losses.first().context("the drop is listed")?.id;
    let ends_before = format!("{:016X}", dropped.0.lsn.0 + 1);
    let piece = wal.iter().find(|path| path.file_name().and_then(|name| name.to_str()) > Some(ends_before.as_str()));
    let piece = piece.context("no piece has the drop")?;
    let intact = std::fs::read(piece)?;
    std::fs::write(piece, b"damaged")?;
    expect(&bed, "", both).await?;

    for object in &index {
        std::fs::write(object, b"damaged")?;
    }
    let found = find(&bed, "").await?;
    ensure!(found.losses.is_empty() && found.warnings.iter().any(|why| why.contains("is damaged")), "{found:?}");
    std::fs::write(piece, intact)?;
    expect(&bed, "", both).await
}

async fn change_catalogs_during_backups() -> anyhow::Result<()> {
    let bed = start(Pinned::V17, "off").await?;
    let (app, mut made) = (bed.superuser("app", "app").await?, 0_usize);
    for round in 0..4 {
        let (first, is_taken) = (made, AtomicBool::new(false));
        let backup = async { bed.take_backup().await.map(|_| is_taken.store(true, Relaxed)) };
        let changes = async {
            while !is_taken.load(Relaxed) {
                let upkeep = ["vacuum pg_class", "vacuum full pg_class", "", "vacuum full pg_namespace", "checkpoint"];
                let script = format!(
                    "create schema s{made}; create table s{made}.new (id int primary key)
                    alter table s{made}.new rename to t
                    begin; drop schema s{made} cascade; rollback
                    {}",
                    if made % 4 == 0 { upkeep[(made / 4 + round) % 5] } else { "" }
                );
                run(&app, &script).await?;
                made += 1;
            }
            anyhow::Ok(())
        };
        tokio::try_join!(backup, changes)?;
        let since = format!("--limit 1000 --since {}", bed.insert(1).await?);
        let mut expected = Vec::new();
        for number in (first..made).step_by((made - first).div_ceil(200).max(1)) {
            run(&app, &format!("drop table s{number}.t")).await?;
            expected.push(format!("drop table app:s{number}.t -"));
        }
        expect(&bed, &since, &expected.join("\n")).await.with_context(|| format!("round {round}"))?;
    }
    Ok(())
}

mod long {
    use super::{Pinned, follow_catalogs};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "several backups under load"]
    async fn names_are_right_after_backups_of_changing_catalogs() -> anyhow::Result<()> {
        super::change_catalogs_during_backups().await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "three more versions of Postgres"]
    async fn names_follow_the_catalogs_of_each_version() -> anyhow::Result<()> {
        for (version, compression) in [(Pinned::V15, "off"), (Pinned::V16, "pglz"), (Pinned::V18, "zstd")] {
            follow_catalogs(version, compression).await.map_err(|error| error.context(version.0))?;
        }
        Ok(())
    }
}
