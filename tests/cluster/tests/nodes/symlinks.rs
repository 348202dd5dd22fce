//! Tests that a restarted daemon does not follow a symlink that a Postgres superuser has put into a member's run directory.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use std::fs;
use std::os::unix::fs::MetadataExt;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_daemon_reports_a_symlink_and_leaves_its_target_alone() -> anyhow::Result<()> {
    let canary = tempfile::tempdir()?;
    if fs::metadata(canary.path())?.uid() != 0 {
        eprintln!("not run: it needs root");
        return Ok(());
    }
    let mut bed = Bed::with_cluster(1).await?;
    let run = bed.node(1).data_dir().join("run").join(bed.member_on("app", 1).await?.id.short());
    let (tls, aside) = (run.join("tls"), run.join("tls.old"));
    fs::rename(&tls, &aside)?;
    std::os::unix::fs::symlink(canary.path(), &tls)?;
    bed.kill_daemon(1)?;
    bed.start_daemon(1)?;
    ensure!(bed.finding("app", "link_refused").await?.contains("/tls"));
    ensure!(fs::metadata(canary.path())?.uid() == 0 && fs::read_dir(canary.path())?.next().is_none());

    fs::remove_file(&tls)?;
    fs::rename(&aside, &tls)?;
    let client = bed.client()?;
    let gone = async || {
        let findings = client.cluster("app").await.map_err(|error| error.to_string())?.findings;
        let is_reported = findings.iter().any(|finding| finding.code == "link_refused");
        if is_reported { Err(format!("{findings:?}")) } else { Ok(()) }
    };
    bed.wait_for("the finding goes with the link", SOON, gone).await?;
    session(&bed.read_write("app").await?).await.map(drop)
}
