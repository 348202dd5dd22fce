//! Tests `pgstead drill random` with rounds that need no root.

use crate::support::Bed;
use anyhow::{Context, Error, ensure};
use pgstead_cluster_tests::{Said, run};
use serde_json::Value;

/// A busy machine must fail no round.
const ANY_SPEED: &str = "--expect=outage=2m --expect=false_healthy=2m --expect=recovery=5m";

impl Bed {
    async fn drill_at_random(&self, line: &str, status: i32) -> anyhow::Result<Said> {
        let report = format!("--report={}", self.folder().join("report").display());
        let words = ["drill", "random", "--seed=1", "--skip-unsupported", &report];
        let words: Vec<&str> = words.into_iter().chain(line.split(' ')).collect();
        let said = run(self.binary(), &words, &[("TMPDIR", &self.folder().display().to_string())]).await?;
        ensure!(said.code == Some(status), "{line}: {said:?}");
        self.has_nothing_left().map_err(Error::msg)?;
        Ok(said)
    }
}

#[tokio::test]
async fn rounds_share_a_cluster_and_are_added_up_by_kind() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let line = format!("--only=all-hosts,switchover --rounds=2 --output=json {ANY_SPEED}");
    let said = bed.drill_at_random(&line, 0).await?;
    let summary: Value = serde_json::from_str(&said.stdout)?;
    ensure!(
        summary["rows_acknowledged"].as_u64() > Some(0) && summary["failures"] == serde_json::json!([]),
        "{summary}"
    );
    let all_hosts = &summary["kinds"]["all-hosts"];
    ensure!(all_hosts["rounds"] == 1 && summary["kinds"]["switchover"]["rounds"] == 1, "{summary}");
    // The hosts are down for a second at least. That time is a write gap, but no outage that pgstead could avoid.
    let [gap_ms, outage_ms] = ["write_gap", "outage"].map(|measure| all_hosts["longest"][measure]["ms"].as_u64());
    ensure!(gap_ms > Some(1000) && outage_ms.is_some() && outage_ms < gap_ms, "{summary}");
    ensure!(said.stderr.matches("starting 3 nodes").count() == 1, "{said:?}");
    Ok(())
}

#[tokio::test]
async fn a_failed_round_prints_a_drill_file_that_fails_again() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    // No cluster is whole a millisecond after all of its hosts have returned.
    let line = "--only=all-hosts --expect=outage=2m --expect=false_healthy=2m --expect=recovery=1ms";
    let said = bed.drill_at_random(line, 1).await?;
    ensure!(said.stdout.contains("1 rounds, 1 failed"), "{said:?}");
    let path = said.stdout.lines().find_map(|line| line.strip_prefix("# Repeat it with: pgstead drill run "));
    let path = path.with_context(|| format!("no drill file is named: {said:?}"))?;
    ensure!(said.stdout.contains(&std::fs::read_to_string(path)?), "{said:?}");
    let logs = format!("report/logs-{}/n1-daemon.log", bed.verdict()?["name"].as_str().unwrap_or_default());
    ensure!(bed.folder().join(logs).exists(), "the logs were not saved");
    let said = bed.drill(path, &[], 1).await?;
    ensure!(said.stderr.contains("kill-host on n1, n2, n3"), "{said:?}");
    Ok(())
}
