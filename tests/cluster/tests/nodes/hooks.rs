//! The hooks `role-change` and `pre-stop` on real nodes. They fail or hang, and no restart, switchover or failover depends on them.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, Setup};
use pgstead_types::spec::ClusterSpec;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// Logs its input with the pid of a child. While the file `hang` exists, it waits for that child. Otherwise only `pre-stop` fails.
const SCRIPT: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 9
hangs=false
[ -e hang ] && hangs=true
sleep 900 &
echo "{\"child\": $!, \"input\": $(cat)}" >> runs
"$hangs" && wait
[ -z "$PGSTEAD_HOOK_REASON" ] || exit 3
"#;

/// One directory of hooks for all nodes.
struct Hooks(tempfile::TempDir);

impl Hooks {
    /// Starts three nodes with the hooks, and the cluster `app`.
    async fn start() -> anyhow::Result<(Self, Bed)> {
        let directory = tempfile::tempdir()?;
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
        for name in ["role-change", "pre-stop"] {
            fs::write(directory.path().join(name), SCRIPT)?;
            fs::set_permissions(directory.path().join(name), fs::Permissions::from_mode(0o755))?;
        }
        let config = format!("[hooks]\ndirectory = {:?}", directory.path());
        let bed = Bed::start_with(Setup { nodes: 3, config, ..Setup::default() }.with_short_waits()).await?;
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        Ok((Self(directory), bed))
    }

    fn runs(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.0.path().join("runs")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn hang(&self) -> anyhow::Result<()> {
        Ok(fs::write(self.0.path().join("hang"), "")?)
    }

    /// Waits for a run on a node, from the index `from` on, whose input has all these fields.
    async fn ran(&self, bed: &Bed, from: usize, node: usize, fields: &[(&str, &str)]) -> anyhow::Result<Value> {
        let matches = |run: &Value| {
            run["input"]["node"] == format!("n{node}")
                && fields.iter().all(|(name, value)| run["input"][*name] == *value)
        };
        let found = async || {
            let runs = self.runs();
            runs.iter().skip(from).find(|run| matches(run)).cloned().ok_or_else(|| format!("{runs:?}"))
        };
        bed.wait_for(&format!("a hook runs on node {node} with {fields:?}"), SOON, found).await
    }
}

fn child_of(run: &Value) -> Option<Process> {
    Process::read(i32::try_from(run["child"].as_i64()?).ok()?).filter(|child| child.is_alive())
}

async fn wait_until_killed(bed: &Bed, child: &Process) -> anyhow::Result<()> {
    let gone = async || if child.is_alive() { Err(format!("{child} runs")) } else { Ok(()) };
    bed.wait_for("the hook's child is killed", SOON, gone).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_hook_is_no_veto_and_a_leader_that_dies_during_pre_stop_is_replaced() -> anyhow::Result<()> {
    let (hooks, mut bed) = Hooks::start().await?;
    let first = bed.leader_node("app").await?;
    for node in 1..=3 {
        let role = if node == first { "leader" } else { "standby" };
        hooks.ran(&bed, 0, node, &[("hook", "role-change"), ("cluster", "app"), ("role", role)]).await?;
    }

    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    for node in 1..=3 {
        hooks.ran(&bed, 0, node, &[("hook", "pre-stop"), ("reason", "restart")]).await?;
    }
    ensure!(bed.finding("app", "hook_failed").await?.contains("exit status: 3"));
    let epoch = bed.wait_healthy("app", LATER).await?.epoch;
    let leader = bed.leader_node("app").await?;
    let settled = async || {
        let runs = hooks.runs();
        let told = runs.iter().filter(|run| run["input"]["epoch"] == serde_json::json!(epoch)).count();
        if told >= 3 && runs.iter().all(|run| child_of(run).is_none()) {
            Ok(runs.len())
        } else {
            Err(format!("{runs:?}"))
        }
    };
    let from =
        bed.wait_for("every member is told of the new epoch, and no hook has left a process", SOON, settled).await?;

    hooks.hang()?;
    bed.pgstead(&["cluster", "switchover", "app", "--no-wait"]).await?.output()?;
    let pre_stop = hooks.ran(&bed, from, leader, &[("hook", "pre-stop"), ("reason", "switchover")]).await?;
    let child = child_of(&pre_stop).context("pre-stop does not hang")?;
    bed.finding("app", "awaiting_hook").await?;
    session(&bed.read_write("app").await?).await?.batch_execute("create table during_pre_stop ()").await?;
    bed.kill_postmaster("app", leader).await?;
    let next = bed.leader_after("app", epoch).await?;
    wait_until_killed(&bed, &child).await?;
    let log = fs::read_to_string(bed.node(leader).log())?;
    ensure!(!log.contains("was killed after"), "the time limit has ended pre-stop, and not the new epoch");
    session(&bed.read_write("app").await?).await?.batch_execute("insert into during_pre_stop default values").await?;

    let promoted = hooks.ran(&bed, from, next, &[("hook", "role-change"), ("role", "leader")]).await?;
    let (child, from) = (child_of(&promoted).context("role-change does not hang")?, hooks.runs().len());
    bed.kill_daemon(next)?;
    wait_until_killed(&bed, &child).await?;
    bed.start_daemon(next)?;
    let again = hooks.ran(&bed, from, next, &[("hook", "role-change")]).await?;
    ensure!(again["input"]["previous_role"].is_null(), "{again}");
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "waits out the time limit of pre-stop"]
    async fn a_removal_runs_both_hooks_and_a_switchover_outlasts_a_hanging_one() -> anyhow::Result<()> {
        let (hooks, bed) = Hooks::start().await?;
        bed.pgstead(&["cluster", "update", "app", "--members", "2", "--yes"]).await?.output()?;
        let members = bed.wait_healthy("app", LATER).await?.members;
        let left = (1..=3).find(|node| members.iter().all(|member| member.node.name != format!("n{node}")));
        let left = left.context("no member has left")?;
        hooks.ran(&bed, 0, left, &[("hook", "pre-stop"), ("reason", "removal")]).await?;
        hooks.ran(&bed, 0, left, &[("hook", "role-change"), ("role", "removed")]).await?;

        let leader = bed.leader_node("app").await?;
        hooks.hang()?;
        bed.pgstead(&["cluster", "switchover", "app"]).await?.output()?;
        ensure!(bed.leader_node("app").await? != leader);
        ensure!(bed.finding_on("app", leader, "hook_failed").await?.contains("was killed after 30 s"));
        Ok(())
    }
}
