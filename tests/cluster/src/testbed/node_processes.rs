//! Starts, finds, kills and freezes the processes of a testbed's nodes.

use super::Testbed;
use crate::command;
use crate::place::{END_TIME, end_all_below};
use crate::processes::{Process, below_folder, signal_all_below, wait_until_gone};
use anyhow::{Context, bail};
use rustix::process::Signal;
use std::path::Path;

impl Testbed {
    pub fn start_daemon(&mut self, number: usize) -> anyhow::Result<()> {
        self.start_daemon_with(number, &[])
    }

    /// Starts a node's daemon with environment variables in addition to `Setup::env`.
    pub fn start_daemon_with(&mut self, number: usize, env: &[(String, String)]) -> anyhow::Result<()> {
        let orders = [("PGSTEAD_TEST_ORDERS".to_string(), self.node(number).orders_socket().display().to_string())];
        let env = [&orders[..], &self.setup.env, env].concat();
        let launcher = self.launcher(number);
        let node = &mut self.nodes[number - 1];
        let (config, log) = (node.config(), node.log());
        if let Some(mut old) = node.daemon.take()
            && old.try_wait()?.is_none()
        {
            node.daemon = Some(old);
            bail!("the daemon of node {number} runs already");
        }
        node.daemon = Some(command::spawn_daemon(&launcher, &self.binary, &config, &log, &env)?);
        Ok(())
    }

    /// Returns whether the node's daemon runs. It also detects a daemon that has exited or aborted.
    pub fn daemon_runs(&mut self, number: usize) -> bool {
        let daemon = &mut self.nodes[number - 1].daemon;
        daemon.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Sends SIGKILL to the daemon only. The node's guards, Postgres and gateway keep running.
    pub fn kill_daemon(&mut self, number: usize) -> anyhow::Result<()> {
        let Some(mut daemon) = self.nodes[number - 1].daemon.take() else {
            bail!("the daemon of node {number} does not run");
        };
        daemon.kill()?;
        daemon.wait()?;
        Ok(())
    }

    /// Lists every live process of a node: daemon, guards, gateway, postmasters and their descendants.
    pub fn processes(&self, number: usize) -> Vec<Process> {
        below_folder(&self.node(number).folder)
    }

    /// Sends SIGKILL to every process of a node, so that no process can react. Returns the processes after they have all exited.
    pub fn kill_node(&mut self, number: usize) -> anyhow::Result<Vec<Process>> {
        let killed = end_all_below(&self.node(number).folder)?;
        if let Some(mut daemon) = self.nodes[number - 1].daemon.take() {
            daemon.wait()?;
        }
        Ok(killed)
    }

    /// Returns the postmaster of the cluster's member on node `number`, or the monitor of its microVM.
    pub async fn postmaster(&self, cluster: &str, number: usize) -> anyhow::Result<Process> {
        let member = self.member_on(cluster, number).await?;
        let run_dir = self.node(number).data_dir().join("run").join(member.id.short());
        let all = self.processes(number);
        let guard =
            all.iter().find(|one| one.role() == "guard" && one.words.iter().any(|word| Path::new(word) == run_dir));
        let guard = guard.with_context(|| format!("{} has no guard", member.name))?;
        let postmaster = all.iter().find(|one| one.parent == guard.pid && one.role() == "postmaster");
        postmaster.cloned().with_context(|| format!("{} has no postmaster", member.name))
    }

    /// Sends SIGKILL to the postmaster only, as the kernel's OOM killer might.
    pub async fn kill_postmaster(&self, cluster: &str, number: usize) -> anyhow::Result<Process> {
        let postmaster = self.postmaster(cluster, number).await?;
        if !postmaster.signal(Signal::KILL) {
            bail!("the postmaster {postmaster} had ended before it was killed");
        }
        let left = wait_until_gone(std::slice::from_ref(&postmaster), END_TIME);
        if left.is_empty() { Ok(postmaster) } else { bail!("{postmaster} cannot be killed") }
    }

    /// Sends SIGSTOP to every process of a node. Its connections stay open but never answer.
    pub fn freeze_node(&self, number: usize) -> Vec<Process> {
        signal_all_below(&self.node(number).folder, Signal::STOP)
    }
    pub fn thaw_node(&self, number: usize) -> Vec<Process> {
        signal_all_below(&self.node(number).folder, Signal::CONT)
    }
}
