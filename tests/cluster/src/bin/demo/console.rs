//! Runs `pgstead console` beside the demo, and prints its links.

use crate::screen::Screen;
use anyhow::Context;
use pgstead_cluster_tests::{Testbed, spawn_piped};
use std::io::{BufRead, BufReader, Read};
use std::process::Child;
use std::time::Duration;
use tokio::sync::oneshot;

/// The console's process. Dropping it ends the process.
pub struct Console(Child);

impl Console {
    /// Returns when the first link is printed.
    pub async fn start(bed: &Testbed, screen: &Screen, patience: Duration) -> anyhow::Result<Self> {
        screen.typed("pgstead console --no-browser &");
        let profile = bed.profile().display().to_string();
        let mut console = Self(spawn_piped(bed.binary(), &["console", "--no-browser", "--profile", &profile])?);
        let links = BufReader::new(console.0.stdout.take().context("its output is piped")?).lines();
        let (printed, first_link) = oneshot::channel();
        std::thread::spawn(move || {
            let mut printed = Some(printed);
            for link in links.map_while(Result::ok) {
                Screen::new().good(&format!("Watch it in a browser: {link}"));
                if let Some(printed) = printed.take() {
                    let _ = printed.send(());
                }
            }
        });
        if tokio::time::timeout(patience, first_link).await.context("pgstead console printed no link")?.is_err() {
            let mut errors = String::new();
            console.0.stderr.take().context("its errors are piped")?.read_to_string(&mut errors)?;
            anyhow::bail!("pgstead console has ended: {errors}");
        }
        Ok(console)
    }

    /// Lets each Enter print a new link, because a link logs only one browser in. Returns whether the input can be read.
    pub fn pass_input(&mut self) -> bool {
        // A job in the background of a shell is stopped if it reads the terminal.
        let is_in_background =
            rustix::termios::tcgetpgrp(std::io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
        let Some(mut input) = self.0.stdin.take().filter(|_| !is_in_background) else { return false };
        std::thread::spawn(move || std::io::copy(&mut std::io::stdin(), &mut input));
        true
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
