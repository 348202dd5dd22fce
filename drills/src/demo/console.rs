//! Runs `pgstead console` beside the demo, and prints its links.

use super::narrator::Narrator;
use super::scene::Scene;
use crate::command;
use crate::stage::helper::Helper;
use anyhow::Context;
use std::process::Stdio;

/// The keeper of the console's process.
pub struct Console(Helper);

impl Console {
    /// Returns when the first link is printed.
    pub async fn start(scene: &Scene<'_>) -> anyhow::Result<Self> {
        scene.narrator.typed("pgstead console --no-browser &");
        let words = [&scene.nodes.scratch.binary, "drill", "keep", "console", &scene.nodes.profile()];
        let mut console = Self(Helper::start(command::of(&words), Stdio::piped())?);
        console.print_link(scene.narrator).await?;
        Ok(console)
    }

    /// Prints a new link for each Enter, because a link logs only one browser in. It returns only with an error.
    pub async fn give_links(&mut self, narrator: &Narrator) -> anyhow::Result<()> {
        // A job in the background of a shell is stopped if it reads the terminal.
        let is_in_background =
            rustix::termios::tcgetpgrp(std::io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
        if !is_in_background {
            narrator.plain("Enter prints a new link to the console.");
            let mut enters = crate::host::lifeline::input_lines();
            while enters.recv().await.is_some() {
                self.0.tell("").await;
                // The nodes are of use without the console, so they keep running.
                if let Err(error) = self.print_link(narrator).await {
                    narrator.plain(&format!("{error:#}; run `pgstead console` in another terminal"));
                    break;
                }
            }
        }
        std::future::pending().await
    }

    async fn print_link(&mut self, narrator: &Narrator) -> anyhow::Result<()> {
        let link = self.0.hear().await.context("the console printed no link")?;
        narrator.good(&format!("Watch it in a browser: {link}"));
        Ok(())
    }

    pub async fn end(mut self) {
        // A console that failed has said so when it was asked for a link.
        let _ = self.0.end().await;
    }
}
