//! The running nodes of the demo, and the commands that it types for them.

use super::narrator::Narrator;
use crate::command;
use crate::drill::parts::CLUSTER;
use crate::stage::deployment::{Deployment, STEP_TIME, member_on, wait_for};
use crate::stage::throwaway::Throwaway;
use anyhow::{Context, ensure};
use pgstead_api::view::{NodeView, Role};
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe;

pub struct Scene<'a> {
    pub nodes: &'a Throwaway,
    pub deployment: &'a Deployment,
    pub narrator: &'a mut Narrator,
}

impl Scene<'_> {
    /// A path in the demo's directory.
    pub fn file(&self, name: &str) -> String {
        self.nodes.scratch.path.join(name).display().to_string()
    }

    /// Runs a `pgstead` command, and prints it and its output as a terminal would show them.
    pub async fn run(&self, words: &[&str]) -> anyhow::Result<()> {
        self.narrator.typed(&format!("pgstead {}", words.join(" ")));
        self.execute(words, None).await
    }

    /// Runs a `pgstead` command with its output in a file of the demo's directory. Returns the path of that file.
    pub async fn run_into(&self, words: &[&str], name: &str) -> anyhow::Result<String> {
        let path = self.file(name);
        self.narrator.typed(&format!("pgstead {} > {path}", words.join(" ")));
        let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        self.execute(words, Some(file.into())).await?;
        Ok(path)
    }

    async fn execute(&self, words: &[&str], output: Option<Stdio>) -> anyhow::Result<()> {
        // One pipe for output and errors keeps their order.
        let (reader, writer) = std::io::pipe()?;
        let mut child =
            tokio::process::Command::from(command::of(&[&[self.nodes.scratch.binary.as_str()], words].concat()))
                .env("PGSTEAD_PROFILE", self.nodes.profile())
                .stdout(output.unwrap_or(writer.try_clone()?.into()))
                .stderr(writer)
                .kill_on_drop(true)
                .spawn()?;
        let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).lines();
        while let Some(line) = lines.next_line().await? {
            self.narrator.answer(&line);
        }
        let status = child.wait().await?;
        ensure!(status.success(), "`pgstead {}` failed ({status}); its output is above", words.join(" "));
        Ok(())
    }

    /// Waits until both standbys acknowledge commits, no member has work left, and the controller stays where it is.
    pub async fn wait_healthy(&self) -> anyhow::Result<()> {
        let is_at_rest = async || {
            let members = self.deployment.healthy_scene().await?.cluster.members;
            let is_busy =
                members.iter().filter_map(|member| member.observed.as_ref()).any(|seen| seen.working.is_some());
            let all_count = members.iter().all(|member| member.in_sync_set || member.role == Role::Leader);
            (all_count && !is_busy).then_some(()).ok_or("a standby is not ready yet".to_string())
        };
        wait_for("the cluster is healthy", STEP_TIME, is_at_rest).await?;
        self.deployment.let_controller_settle().await;
        Ok(())
    }

    pub async fn leader_node(&self) -> anyhow::Result<NodeView> {
        let scene = self.deployment.scene().await?;
        let leads = |node: &NodeView| member_on(&scene.cluster, node).is_some_and(|member| member.role == Role::Leader);
        scene.nodes.iter().find(|node| leads(node)).cloned().with_context(|| format!("{CLUSTER} has no leader"))
    }
}
