//! Tests that a drill can fail: deployments that are broken on purpose must miss each kind of expectation.

use super::{has_root, measured};
use crate::support::Bed;
use anyhow::ensure;

fn misses(bed: &Bed, measures: &[&str]) -> anyhow::Result<()> {
    let (verdict, xml) = (bed.verdict()?, std::fs::read_to_string(bed.folder().join("report/junit.xml"))?);
    ensure!(verdict["outcome"] == "failed", "{verdict}");
    for measure in measures {
        ensure!(
            measured(&verdict, measure) > Some(0) && xml.contains(&format!("<failure message=\"{measure} ")),
            "{measure}: {xml}"
        );
    }
    ensure!(bed.folder().join("report/logs-mine/n1-daemon.log").exists(), "the logs were not saved");
    Ok(())
}

#[tokio::test]
async fn a_timeout_of_seven_seconds_fails_the_drill_and_the_application() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    // Make the failover take longer than the 5 s that the drill `host-frozen` allows: a silent node is suspected only after 7 s.
    let file = bed.drill_file(
        "[timing]\nsuspicion_ms = 7000\n\
         [[fault]]\ndo = 'freeze-host'\n[expect]\nwrite_gap = '5s'\nclient_gap = '5s'\nerrors = 1\nrecovery = '1ms'",
    )?;
    // The drill's `--command` plays an application that fails as soon as its connection reaches a different server than the first time.
    let server = "timeout 30 psql -XAtc 'select inet_server_addr() from pg_sleep(0.5)'";
    let (setup, command) = (format!("{server} >$TMPDIR/first"), format!("{server} | cmp $TMPDIR/first"));
    bed.drill(&file, &["--setup", &setup, "--command", &command, "--repeat"], 1).await?;
    misses(&bed, &["write_gap", "client_gap", "errors", "recovery", "command_failures"])
}

/// The drill's `--command` connects through the gateway of the first host. That host is frozen, as the only host in the leader's zone.
#[tokio::test]
async fn an_application_cannot_pass_by_starting_late_or_by_waiting_for_a_frozen_host() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let file = bed.drill_file("[[fault]]\ndo = 'freeze-host'\non = 'leader-zone'")?;
    // The drill's `--command` connects only after the built-in load has passed its warm-up. The command succeeds however its session ends,
    // unless the session hangs. It sorts the hosts, because their order follows the placement of the members.
    let command = "PGHOST=$(echo $PGHOST | tr , '\\n' | sort | paste -sd,); \
                   until [ \"$(psql -XAtc 'select sum(cardinality(list)) > 1500 from lists, pg_sleep(0.2)' pgstead_drill)\" = t ]; do :; done; \
                   echo connecting with $PGPASSWORD >/dev/stderr; timeout 25 psql -Xc 'select pg_sleep(600)'; [ $? != 124 ]";
    let said = bed.drill(&file, &["--command", command], 1).await?;
    let (before, _) = said.stderr.split_once("freeze-host").unwrap_or_default();
    ensure!(before.contains("connecting"), "{said:?}");
    let page = std::fs::read_to_string(bed.folder().join("report/report.html"))?;
    ensure!(page.contains("<code>PGHOST=") && page.contains("connecting with ********"), "{page}");
    misses(&bed, &["command_failures"])
}

#[tokio::test]
async fn a_client_cannot_pass_by_waiting_for_a_frozen_host() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    bed.drill(&bed.drill_file("[[fault]]\ndo = 'freeze-host'\n[expect]\nclient_gap = '7s'")?, &[], 1).await?;
    misses(&bed, &["client_gap"])
}

/// With `synchronous_commit = local`, the partitioned leader acknowledges commits that no standby has.
#[tokio::test]
async fn commits_that_wait_for_no_standby_are_found_lost() -> anyhow::Result<()> {
    if !has_root()? {
        return Ok(());
    }
    let bed = Bed::empty().await?;
    let file = bed.drill_file("[[fault]]\ndo = 'cut-off'")?;
    bed.drill(&file, &["--setup", "psql -Xc 'alter role app set synchronous_commit = local'"], 1).await?;
    misses(&bed, &["rows_lost", "anomalies"])
}

#[tokio::test]
async fn a_needless_change_of_leader_and_a_slow_restore_fail_and_are_a_regression() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let file = bed.drill_file("[[fault]]\ndo = 'restore'\n[expect]\nleader_changes = 0\nrestore = '1ms'")?;
    // Cause a change of leader that the restore drill does not expect. The drill's `--command` waits until the drill has deleted its
    // restored cluster, restarts the original cluster, and waits until the drill's clients write to the new leader.
    let command = "rows() { psql -XAtc 'select sum(cardinality(list)) from lists' pgstead_drill; }; \
                   until \"$PGSTEAD_BIN\" operation list | grep -q 'delete.*succeeded'; do psql -Xqc 'select pg_sleep(0.2)'; done; \
                   \"$PGSTEAD_BIN\" cluster restart \"$PGSTEAD_CLUSTER\"; \
                   before=$(rows); while [ \"$(rows)\" = \"$before\" ]; do :; done";
    bed.drill(&file, &["--command", command], 1).await?;
    misses(&bed, &["leader_changes", "restore"])?;

    let [old, new] = ["old.json", "report/drill.json"].map(|name| bed.folder().join(name).display().to_string());
    std::fs::write(&old, std::fs::read_to_string(&new)?.replace("\"failed\"", "\"passed\""))?;
    let compared = bed.pgstead(&["drill", "compare", &old, &new]).await?;
    ensure!(compared.code == Some(1) && compared.stdout.contains("REGRESSION"), "{compared:?}");
    bed.pgstead(&["drill", "compare", &new, &old]).await?.output().map(drop)
}
