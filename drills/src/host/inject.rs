//! Holds one fault on this node for as long as the runner is heard. Every fault is a value that takes it back when dropped.

use super::cut::{Cut, Rules};
use super::hidden_memory::HiddenMemory;
use super::lifeline::Lifeline;
use super::order::{ANSWER_TIME, HELD, Order, READY, SILENCE_MAX};
use super::processes::{LocalNode, Signalled, Stopped};
use super::tracer::{Effect, Tracer};
use crate::command;
use crate::drill::parts::Action;
use crate::drill::signals::Process;
use crate::wait::until;
use anyhow::{Context, anyhow, bail, ensure};
use pgstead_proc::{self as proc, ProcessId, Stat};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::process::{ChildStdin, Stdio};
use std::time::Duration;
use tokio::time::timeout;

/// An earlier fault of the group may have ended the process, and its successor is about to start.
const START_TIME: Duration = Duration::from_secs(20);

pub fn inject(node: &LocalNode) -> anyhow::Result<()> {
    Lifeline::with(async |runner| {
        let line = runner.next().await.context("no order came; --via must pass standard input on")?;
        let order: Order =
            serde_json::from_str(&line).context("the order cannot be read; use the same version of pgstead here")?;
        check(node, &order)?;
        runner.say(READY);
        if timeout(ANSWER_TIME, runner.next()).await.context("the runner is silent")?.is_none() {
            return Ok(());
        }
        let nothing = || Ok(());
        match order.action {
            Action::KillPostmaster => hold(runner, node.postmaster(order.member)?.signal(Signal::KILL)?, nothing).await,
            Action::KillDaemon => hold(runner, keep_down(node, LocalNode::daemons).await?, nothing).await,
            Action::KillHost => hold(runner, keep_down(node, LocalNode::everything).await?, nothing).await,
            Action::FreezeHost => hold(runner, freeze(node)?, nothing).await,
            action if action.is_traced() => {
                let tracer = trace(node, &order).await?;
                hold(runner, &tracer, || tracer.is_in_force()).await
            }
            Action::Signal => {
                let sent = order.signal.context("the order names no signal")?;
                let process = Signalled(running(node, &order, sent.process).await?);
                process.0.signal(sent.name.signal())?;
                hold(runner, process, nothing).await
            }
            Action::RefuseLogins => {
                let postmaster = running(node, &order, Process::Postmaster).await?;
                hold(runner, HiddenMemory::of(postmaster)?, nothing).await
            }
            Action::CutOff | Action::CutInbound | Action::CutOutbound | Action::LineCut => {
                let cut = Cut(Rules::checked(&order)?);
                hold(runner, &cut, || cut.renew()).await
            }
            other => bail!("{other} is not done on a node"),
        }
    })
}

/// Whatever can be known before any node of a zone is hit.
fn check(node: &LocalNode, order: &Order) -> anyhow::Result<()> {
    ensure!(
        order.node == node.id,
        "this is node {}, not {}; --via must lead to the node that it is given",
        node.id,
        order.node
    );
    ensure!(!node.daemons()?.is_empty(), "the node's daemon is not seen; run this beside it, as its user");
    match order.action {
        action if action.is_traced() => Tracer::check(),
        action if action.is_cut() => Rules::checked(order).map(drop),
        _ => Ok(()),
    }
}

async fn running(node: &LocalNode, order: &Order, kind: Process) -> anyhow::Result<ProcessId> {
    let found = until(START_TIME, async || node.process(kind, order.member).map_err(|error| error.to_string()));
    found.await.map_err(|(_, why)| anyhow!(why))
}

async fn trace(node: &LocalNode, order: &Order) -> anyhow::Result<Tracer> {
    let delay = Duration::from_millis(order.delay_ms);
    let effect = match order.action {
        Action::SlowReplay => {
            let startup = running(node, order, Process::Startup).await?;
            return Tracer::begin(startup, BTreeSet::new(), Effect::SlowReads(delay)).await;
        }
        Action::HangDisk => Effect::Hang,
        Action::FailDisk => Effect::Fail,
        _ => Effect::SlowFlushes(delay),
    };
    let postmaster = running(node, order, Process::Postmaster).await?;
    let mut others = proc::children_of(postmaster.pid)?;
    if order.whole_host {
        others.extend(node.daemons()?);
        others.push(node.guard(order.member)?);
    }
    Tracer::begin(postmaster, others.iter().map(|process| process.pid).collect(), effect).await
}

async fn hold<T>(runner: &mut Lifeline, _fault: T, renew: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    renew()?;
    runner.say(HELD);
    let silent = |_| anyhow!("the runner was silent for {SILENCE_MAX:?}, so the fault was taken back");
    while timeout(SILENCE_MAX, runner.next()).await.map_err(silent)?.is_some() {
        renew()?;
    }
    Ok(())
}

/// A second process is told of each one before it is stopped, and lets them go on if this one is killed.
fn freeze(node: &LocalNode) -> anyhow::Result<(Stopped, ChildStdin)> {
    let mut keeper = command::of(&[&command::own_binary()?, "drill", "keep", "stopped"]);
    let mut keeper = keeper.stdin(Stdio::piped()).spawn()?.stdin.expect("it is piped");
    let stopped = Stopped::all(|| {
        let all = node.everything()?;
        all.iter().try_for_each(|process| writeln!(keeper, "{}", serde_json::to_string(&process.id())?))?;
        Ok(all)
    });
    Ok((stopped?, keeper))
}

/// Kills, and takes the daemon's lock. The service manager keeps starting the daemon, which succeeds once the lock is dropped.
async fn keep_down(node: &LocalNode, find: fn(&LocalNode) -> io::Result<Vec<Stat>>) -> anyhow::Result<File> {
    let lock = File::open(&node.lock)?;
    let locked = until(ANSWER_TIME / 2, async || {
        // Stopped first, so that none of them can tell of another's death.
        Stopped::all(|| find(node)).and_then(Stopped::kill).map_err(|error| error.to_string())?;
        lock.try_lock().map_err(|error| error.to_string())
    });
    locked.await.map_err(|(_, why)| anyhow!("the daemon cannot be kept down: {why}"))?;
    Ok(lock)
}
