//! Tests point-in-time restores after random sequences of writes, backups, failovers, switchovers and forks.
//! The test saves the table contents at several LSNs. A restore to such an LSN must have the same rows, also after further writes.
//!
//! `HISTORY_SEED` chooses another sequence, and `HISTORY_ROUNDS` makes it longer.

use crate::support::{Bed, LATER, Random, newer_postgres};
use anyhow::{Context, ensure};

const SETUP: &str = "create table if not exists h (id int primary key, v int, pad text); create index if not exists by_v on h (v); \
    create index if not exists by_pad on h using hash (pad); create table if not exists small (id int)";

/// Statements that change pages, extend and truncate relations, and replace relation files. `#` stands for a random number.
const CHANGES: [&[&str]; 7] = [
    &["insert into h select n, #, md5(n::text) from generate_series(1, 5000 + #) n on conflict do nothing"],
    &["update h set v = v + # where id % 997 = # % 997"],
    &["delete from h where id > 2000 + # / 2", "vacuum (freeze) h"],
    &["begin; update h set v = 0 where id < #; rollback"],
    &["begin; savepoint s; truncate small; insert into small select generate_series(1, #); commit"],
    &["alter table small set unlogged", "insert into small values (#)", "alter table small set logged"],
    &["vacuum full small", "reindex index by_v"],
];

/// Computes checksums of the test tables, by reading the heap and by reading two indexes.
const STATE: &str = "set enable_seqscan = off; select concat_ws(' ', (select sum(hashtext(h::text)) from h), (select sum(id) from small), \
    (select sum(v) from h where v >= 0), (select count(*) from generate_series(1, 9000, 7) n where exists (select from h where pad = md5(n::text) offset 0)))";

struct Sample {
    position: String,
    state: String,
}

async fn change(bed: &Bed, statements: &[&str], random: &mut Random) -> anyhow::Result<Sample> {
    for statement in statements {
        bed.sql("app", &statement.replace('#', &random.below(4000).to_string())).await?;
    }
    // Commit a row before reading the LSN that will be a restore target. The WAL up to that LSN is then acknowledged, and no failover can
    // abandon it.
    bed.sql("app", "insert into t select count(*) from t").await?;
    let position = bed.sql("app", "select pg_current_wal_flush_lsn()").await?;
    bed.sql("app", "insert into t select count(*) from t").await?;
    Ok(Sample { position, state: bed.sql("app", STATE).await? })
}

async fn compare(bed: &Bed, sample: &Sample) -> anyhow::Result<()> {
    bed.run_command(&format!("cluster restore app copy --position {}", sample.position)).await?;
    // Compare the restored tables again after further writes. If the restore wrongly included pages from after its target, their rows
    // become visible only when new transactions reuse their transaction ids.
    for write in [
        "select 1",
        "do $$ begin set synchronous_commit = off; for n in 1..100 loop update h set v = v where id % 100 = n; commit; end loop; end $$",
    ] {
        bed.sql("copy", write).await?;
        let found = bed.sql("copy", STATE).await?;
        ensure!(
            found == sample.state,
            "at {} after {write:?}: expected {}, found {found}",
            sample.position,
            sample.state
        );
    }
    bed.run_command("cluster delete copy --now --yes").await.map(drop)
}

async fn run_history(bed: Bed, seed: u64) -> anyhow::Result<()> {
    let chosen = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>()).context(name);
    let (mut random, mut samples, mut cheap_backups) = (Random(chosen("HISTORY_SEED", seed)?), Vec::new(), 0);
    let (rounds, first_event) = (chosen("HISTORY_ROUNDS", 3)?, random.below(3));
    bed.sql("app", SETUP).await?;
    for round in 0..rounds {
        samples.push(change(&bed, CHANGES[0], &mut random).await?);
        bed.wait_healthy("app", LATER).await?;
        match (first_event + round) % 3 {
            0 => bed.crash_leader("app").await.map(drop)?,
            1 => bed.lead_from(bed.standbys("app").await?[0]).await?,
            _ => {
                // The fork and its source send different WAL with the same LSNs to the same backup repository.
                bed.run_command("cluster fork app side").await?;
                bed.run_command("cluster update side --repository near").await?;
                bed.sql("side", "update h set v = 7").await?;
                bed.wait_protected("side").await?;
                bed.run_command("cluster delete side --now --yes").await?;
            }
        }
        for _ in 0..5 {
            samples.push(change(&bed, CHANGES[random.below(CHANGES.len() as u64) as usize], &mut random).await?);
        }
        bed.wait_healthy("app", LATER).await?;
        let backup = bed.take_backup().await?;
        cheap_backups += u64::from(backup.read_bytes < backup.size_bytes / 2);
    }
    ensure!(
        cheap_backups * 2 > rounds,
        "only {cheap_backups} of {rounds} backups have read less than half of the files"
    );
    let last = change(&bed, CHANGES[1], &mut random).await?;
    compare(&bed, &last).await?;
    for _ in 1..rounds {
        compare(&bed, &samples[random.below(samples.len() as u64) as usize]).await?;
    }
    bed.run_command(&format!("backup drill app --position {}", last.position)).await?;
    let findings = bed.client()?.cluster("app").await?.findings;
    ensure!(
        findings.iter().all(|finding| !["wal_gap", "unlogged_change"].contains(&finding.code.as_str())),
        "{findings:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_random_history_restores_to_random_positions() -> anyhow::Result<()> {
    run_history(Bed::with_backups(3, "", "--set wal_compression=off").await?, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_random_history_with_compressed_logical_wal_restores_on_a_newer_postgres() -> anyhow::Result<()> {
    let config = format!("postgres_bin = [{:?}]", newer_postgres()?);
    run_history(Bed::with_backups(3, &config, "--set wal_compression=pglz --logical-replication").await?, 2).await
}
