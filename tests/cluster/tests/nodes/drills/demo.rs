//! Tests `pgstead demo`, which runs on the throwaway nodes of drills.

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, Error, ensure};
use pgstead_cluster_tests::{Said, run, spawn_piped};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout};

/// A running demo. Dropping it kills the demo, and its keepers then end the nodes.
struct Demo {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    said: String,
}

impl Demo {
    fn start(bed: &Bed, option: &str) -> anyhow::Result<Self> {
        let (within, binary) = (format!("TMPDIR={}", bed.folder().display()), bed.binary().display().to_string());
        let mut process = spawn_piped(Path::new("env"), &["--chdir=/", &within, &binary, "demo", option])?;
        let lines = BufReader::new(process.stdout.take().context("it is piped")?).lines();
        Ok(Self { process, lines, said: String::new() })
    }

    /// Returns the next line that has `text`. Each step of the demo has a deadline, so the output always ends.
    fn read_until(&mut self, text: &str) -> anyhow::Result<String> {
        for line in self.lines.by_ref().map_while(Result::ok) {
            self.said += &format!("{line}\n");
            if line.contains(text) {
                return Ok(line);
            }
        }
        let errors = std::io::read_to_string(self.process.stderr.take().context("it is piped")?)?;
        anyhow::bail!("the demo ended without {text:?}:\n{}{errors}", self.said)
    }

    fn interrupt(&mut self) -> anyhow::Result<Option<i32>> {
        kill_process(Pid::from_child(&self.process), Signal::INT)?;
        Ok(self.process.wait()?.code())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn a_demo_that_is_interrupted_or_killed_leaves_nothing() -> anyhow::Result<()> {
    let bed = Bed::empty().await?;
    let mut demo = Demo::start(&bed, "--no-keep")?;
    demo.read_until("pgstead node run")?;
    ensure!(demo.interrupt()? == Some(130), "{}", demo.said);
    bed.has_nothing_left().map_err(Error::msg)?;

    let mut demo = Demo::start(&bed, "--no-keep")?;
    demo.read_until("Watch it in a browser")?;
    ensure!(bed.has_nothing_left().is_err(), "the demo runs elsewhere");
    drop(demo);
    bed.wait_for("nothing is left", SOON, async || bed.has_nothing_left()).await
}

#[tokio::test]
async fn the_demo_refuses_what_it_cannot_do_before_it_starts_a_node() -> anyhow::Result<()> {
    let binary = pgstead_cluster_tests::pgstead_binary()?;
    for (option, status, remedy) in
        [("--postgres-bin=/nonexistent", 4, "/nonexistent is no directory"), ("--output=json", 2, "drill run")]
    {
        let said = run(&binary, &["demo", option], &[]).await?;
        ensure!(said.code == Some(status) && said.stderr.contains(remedy) && said.stdout.is_empty(), "{said:?}");
    }
    Ok(())
}

mod quick {
    use super::*;

    #[tokio::test]
    async fn the_demo_loses_no_row_and_keeps_its_nodes_until_it_is_interrupted() -> anyhow::Result<()> {
        let bed = Bed::empty().await?;
        let mut demo = Demo::start(&bed, "--keep")?;
        let link = demo.read_until("Watch it in a browser: http://127.0.0.1:")?;
        for step in ["It is the same connection", "finds none of them left", "finds the table again"] {
            demo.read_until(step)?;
        }
        let result = demo.read_until("demo: failover in ")?;
        ensure!(result.ends_with(" rows acknowledged, 0 lost"), "{}", demo.said);
        let acknowledged: u64 = result.split(' ').nth(5).context("a number of rows")?.parse()?;

        let export = demo.read_until("export PATH=")?;
        let count = format!("{export}; pgstead psql app -- -XAtc 'select count(*) from written'");
        let counts = async || match run(Path::new("sh"), &["-c", &count], &[]).await.and_then(Said::output) {
            Ok(rows) => rows.trim().parse::<u64>().map_err(|_| rows),
            Err(error) => Err(error.to_string()),
        };
        let rows = bed.wait_for("the printed commands reach the cluster", LATER, counts).await?;
        ensure!(acknowledged > 0 && rows >= acknowledged, "{rows} rows after {result}");

        demo.process.stdin.as_mut().context("it is piped")?.write_all(b"\n")?;
        ensure!(demo.read_until("Watch it in a browser")? != link, "a link logs only one browser in");
        ensure!(demo.interrupt()? == Some(0), "Ctrl-C after the last step is no failure");
        bed.has_nothing_left().map_err(Error::msg)
    }
}
