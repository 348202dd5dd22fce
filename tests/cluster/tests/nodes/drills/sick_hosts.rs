//! Runs the built-in drills with bad disks, damaged WAL and sick members. Their members must be plain processes.

use super::{has_root, measured};
use crate::support::Bed;
use anyhow::{Error, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use serde_json::Value;

/// Loose enough for a busy machine. Without a reaction, each of these outages lasts for ever or for minutes.
const ANY_SPEED: &str = "--expect=outage=2m --expect=false_healthy=1m --expect=recovery=5m";

async fn passes(name: &str, leader_changes_min: u64) -> anyhow::Result<()> {
    let (bed, name) = (Bed::empty().await?, name.replace('_', "-"));
    let listed: Value =
        serde_json::from_str(&bed.pgstead(&["drill", "show", &name, "--output=json"]).await?.output()?)?;
    if listed["needs_root"] == true && !has_root()? {
        return Ok(());
    }
    bed.drill(&format!("{name} {ANY_SPEED}"), &[], 0).await?;
    let verdict = bed.verdict()?;
    ensure!(verdict["outcome"] == "passed" && verdict["rows_acknowledged"].as_u64() > Some(0), "{verdict}");
    ensure!(measured(&verdict, "leader_changes") >= Some(leader_changes_min), "the fault had no effect: {verdict}");
    bed.has_nothing_left().map_err(Error::msg)
}

macro_rules! library {
    ($($name:ident: $leader_changes_min:expr,)*) => {
        pub const TESTED: &[&str] = &[$(stringify!($name)),*];
        $(#[tokio::test]
        async fn $name() -> anyhow::Result<()> {
            passes(stringify!($name), $leader_changes_min).await
        })*
    };
}

library! {
    leader_wal_damaged: 1,
    standby_wal_damaged: 2,
    host_restored: 1,
    disk_hung: 1,
    disk_crawling: 1,
    logins_refused: 1,
    postmaster_stopping: 1,
    catalog_locked: 0,
    replay_blocked: 2,
    replay_behind: 2,
}

/// Runs faults that a wrong reaction would not survive within the drill's patience.
async fn loses_its_leader_and_no_row(faults: &str, options: &[&str]) -> anyhow::Result<()> {
    if !has_root()? {
        return Ok(());
    }
    let bed = Bed::empty().await?;
    let file = bed.drill_file(&format!("give_up_after = '10s'\n{faults}"))?;
    bed.drill(&format!("{file} {ANY_SPEED}"), options, 0).await?;
    let verdict = bed.verdict()?;
    ensure!(measured(&verdict, "leader_changes") >= Some(1) && measured(&verdict, "rows_lost") == Some(0), "{verdict}");
    bed.has_nothing_left().map_err(Error::msg)
}

/// This replay takes far longer than the drill waits.
const BACKLOG: &str = "[[fault]]\ndo = 'slow-replay'\non = 'other-standby'\ndelay = '200ms'\nfor = '30s'\n\
    [[fault]]\ndo = 'large-transaction'\nsize_mb = 90\nafter = '0s'\n";

/// The cut leaves the old leader with WAL that no standby has.
#[tokio::test]
async fn a_diverged_old_leader_ends_the_wait_for_a_slow_replay() -> anyhow::Result<()> {
    let faults = "[[fault]]\ndo = 'cut-off'\non = 'leader'\nfor = '3s'\nafter = '1s'\n\
        [[fault]]\ndo = 'kill-host'\non = 'leader'\nfor = '3s'\nafter = '1s'";
    loses_its_leader_and_no_row(&format!("{BACKLOG}{faults}"), &[]).await
}

/// The cut leaves the last commits on the slow standby alone.
#[tokio::test]
async fn a_current_standby_leads_although_one_with_a_slow_replay_has_more_wal() -> anyhow::Result<()> {
    let faults = "[[fault]]\ndo = 'cut-off'\non = 'standby'\nfor = '1s'\nafter = '3s'\n\
        [[fault]]\ndo = 'kill-host'\non = 'leader'\nfor = '20s'\nafter = '1s'";
    loses_its_leader_and_no_row(&format!("{BACKLOG}{faults}"), &[]).await
}

/// On Postgres 18, the standby's first WAL receiver for the new leader dies in its start, and no other follows.
#[tokio::test]
async fn a_standby_that_starts_no_wal_receiver_is_restarted_for_its_new_leader() -> anyhow::Result<()> {
    let faults = "[[fault]]\ndo = 'refuse-logins'\non = 'other-standby'\nfor = '9s'\n\
        [[fault]]\ndo = 'cut-inbound'\non = 'leader'\nfor = '8s'\nafter = '4s'";
    loses_its_leader_and_no_row(faults, &[&format!("--postgres-bin={}", Pinned::V18.bin()?.display())]).await
}
