//! Tests that sessions on both ports live through switchovers and a rolling restart.

use crate::support::{Bed, LOAD, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Target, Writers};
use pgstead_types::Tick;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// A session that runs one prepared statement 50 times a second, with a number that counts up from 0. It never reconnects.
struct Repeating {
    stop: Arc<AtomicBool>,
    task: JoinHandle<anyhow::Result<i32>>,
}

impl Repeating {
    /// `text` must return true.
    async fn start(client: Client, text: &'static str) -> anyhow::Result<Self> {
        let statement = client.prepare(text).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let (mut pace, mut number) = (tokio::time::interval(Duration::from_millis(20)), 0);
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while !stopped.load(Ordering::Relaxed) {
                pace.tick().await;
                let row =
                    client.query_one(&statement, &[&number]).await.with_context(|| format!("{text}, run {number}"))?;
                ensure!(row.get::<_, Option<bool>>(0) == Some(true), "{text} is not true in run {number}");
                number += 1;
            }
            Ok(number)
        });
        Ok(Self { stop, task })
    }

    /// Returns the number of runs, or the session's first error.
    async fn stop(self) -> anyhow::Result<i32> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

const NOTIFY: &str = "select pg_notify('numbers', $1::int::text) is not null";
const READ: &str = "select current_setting('app.tenant') = '7' and $1::int >= 0";

/// Both ports. A login with channel binding succeeds only when the gateways can learn login keys.
async fn ports(bed: &Bed) -> anyhow::Result<(Target, Target)> {
    let (write, read) = (bed.read_write("app").await?, bed.read_only("app").await?);
    let (write, read) = (write.with_channel_binding(), read.with_channel_binding());
    // An automatic ANALYZE in the moment of a switchover would end the listeners.
    let table = "create table written (id bigint primary key, client int) with (autovacuum_enabled = false)";
    session(&write).await?.batch_execute(table).await?;
    Ok((write, read))
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn sessions_on_both_ports_live_through_a_switchover_and_a_rolling_restart() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(3).await?;
        let (write, read) = ports(&bed).await?;
        let writers = Writers::start(&write, LOAD).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        let mut readers = Vec::new();
        for gateway in 0..3 {
            let reader = session(&read.beginning_with(gateway)).await?;
            reader.batch_execute("set app.tenant = '7'").await?;
            readers.push(Repeating::start(reader, READ).await?);
        }
        let (listener, mut payloads) = write.connect_listening().await?;
        listener.batch_execute("listen numbers").await?;
        let notifier = Repeating::start(session(&write.beginning_with(1)).await?, NOTIFY).await?;

        // The switchover waits for an open transaction.
        let slow = session(&write).await?;
        slow.batch_execute("begin; insert into written values (-1, 0)").await?;
        let commit = async {
            let waits = async || match bed.finding("app", "awaiting_sessions").await {
                Ok(text) if text.contains("waits for open transactions") => Ok(()),
                other => Err(format!("{other:?}")),
            };
            bed.wait_for("the switchover waits for the transaction", SOON, waits).await?;
            anyhow::Ok(slow.batch_execute("commit").await?)
        };
        let (switched, committed) = tokio::join!(bed.pgstead(&["cluster", "switchover", "app"]), commit);
        switched?.output()?;
        committed?;
        bed.wait_healthy("app", SOON).await?;
        bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
        writers.all_write_again(Tick::now(), SOON).await?;

        for reader in readers {
            ensure!(reader.stop().await? > 0);
        }
        for number in 0..notifier.stop().await? {
            let payload = tokio::time::timeout(SOON, payloads.recv()).await?.context("the listener has ended")?;
            ensure!(
                payload.as_ref().ok() == Some(&number.to_string()),
                "expected notification {number}, got {payload:?}"
            );
        }
        let written = writers.stop().await;
        ensure!(written.failures == 0, "{:?}", written.errors);

        // With `--now`, the open transaction ends long before the patience, and an idle session goes on.
        bed.pgstead(&["cluster", "update", "app", "--gateway", "switchover_patience=10m"]).await?.output()?;
        bed.wait_healthy("app", SOON).await?;
        let idle = session(&write).await?;
        slow.batch_execute("begin; insert into written values (-2, 0)").await?;
        let ended = async { slow.batch_execute("select pg_sleep(3600)").await.err() };
        let (switched, ended) = tokio::join!(bed.pgstead(&["cluster", "switchover", "app", "--now"]), ended);
        switched?.output()?;
        ensure!(ended.as_ref().and_then(|error| error.code()) == Some(&SqlState::ADMIN_SHUTDOWN), "{ended:?}");
        let rows: i64 = idle.query_one("select count(*) from written", &[]).await?.get(0);
        ensure!(
            rows == written.acknowledged.len() as i64 + 1,
            "{rows} rows for {} commits",
            written.acknowledged.len() + 1
        );
        Ok(())
    }
}

mod long {
    use super::*;
    use pgstead_cluster_tests::Process;
    use rustix::process::Signal;

    #[derive(Clone, Copy, Debug)]
    enum Victim {
        Controller,
        DaemonOfLeader,
        Gateway,
    }

    /// Whether the routes that some gateway has saved name this phase.
    fn is_in(bed: &Bed, phase: &str) -> bool {
        let saved = bed.nodes().iter().map(|node| std::fs::read_to_string(node.data_dir().join("gateway/routes.json")));
        saved.flatten().any(|routes| routes.contains(&format!("\"leader\":\"{phase}\"")))
    }

    /// Whether the phase is seen within 5 s.
    async fn sees(bed: &Bed, phase: &str) -> bool {
        let (mut pace, until) = (tokio::time::interval(Duration::from_millis(1)), Tick::now() + Duration::from_secs(5));
        while Tick::now() < until {
            pace.tick().await;
            if is_in(bed, phase) {
                return true;
            }
        }
        false
    }

    fn gateway_of(bed: &Bed, number: usize) -> anyhow::Result<Process> {
        bed.processes(number).into_iter().find(|process| process.role() == "gateway").context("no gateway")
    }

    /// Kills the victim in one switchover. Returns false if the phase has passed unseen.
    async fn kill_in(bed: &mut Bed, write: &Target, phase: &str, victim: Victim) -> anyhow::Result<bool> {
        let (listener, mut payloads) = write.connect_listening().await?;
        listener.batch_execute("listen numbers").await?;
        let notifier = Repeating::start(session(&write.beginning_with(1)).await?, NOTIFY).await?;
        let client = bed.client_of_any(&[1, 2, 3])?;
        let controller = client.nodes().await?.into_iter().find(|node| node.controller).context("no controller")?;
        let number = match victim {
            Victim::Controller => {
                bed.nodes().iter().find(|node| node.name == controller.name).context("unknown")?.number
            }
            Victim::DaemonOfLeader => bed.leader_node("app").await?,
            Victim::Gateway => 1,
        };
        let gateway = gateway_of(bed, number)?;
        let operation = client.switchover("app", &Default::default(), None).await?.operation;
        let is_seen = sees(bed, phase).await;
        match victim {
            _ if !is_seen => {}
            Victim::Gateway => ensure!(gateway.signal(Signal::KILL)),
            Victim::Controller | Victim::DaemonOfLeader => {
                bed.kill_daemon(number)?;
                bed.start_daemon(number)?;
            }
        }
        let has_ended = async || match client.operation(operation, Duration::ZERO).await.map(|view| view.ended_at) {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for(&format!("the switchover ends without the {victim:?} in {phase}"), SOON, has_ended).await?;
        bed.wait_healthy("app", SOON).await?;
        // A session may have ended. The listener must not have gone on after a gap.
        if let Ok(sent) = notifier.stop().await {
            for number in 0..sent {
                let Some(Ok(payload)) = tokio::time::timeout(SOON, payloads.recv()).await? else { break };
                ensure!(payload == number.to_string(), "{victim:?} in {phase}: notification {payload} for {number}");
            }
        }
        Ok(is_seen)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs at least twelve switchovers, each with a killed process"]
    async fn a_switchover_ends_and_loses_nothing_whichever_process_dies_in_each_phase() -> anyhow::Result<()> {
        let mut bed = Bed::with_cluster(3).await?;
        let (write, _) = ports(&bed).await?;
        let writers = Writers::start(&write, LOAD).await?;
        for phase in ["announced", "parking", "draining", "listeners_first"] {
            for victim in [Victim::Controller, Victim::DaemonOfLeader, Victim::Gateway] {
                let mut attempts = 1;
                while !kill_in(&mut bed, &write, phase, victim).await? {
                    attempts += 1;
                    ensure!(attempts <= 10, "the phase {phase} was never seen");
                }
                writers.all_write_again(Tick::now(), SOON).await?;
            }
        }
        bed.nothing_is_lost(writers).await.map(drop)
    }

    /// The stall stands for a host that gives the gateway no processor for a while.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs a quiet machine, because the stall uses up most of each wait"]
    async fn a_listener_outlives_a_switchover_in_which_its_gateway_stalls() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(3).await?;
        let (write, _) = ports(&bed).await?;
        let (listener, mut payloads) = write.connect_listening().await?;
        listener.batch_execute("listen numbers").await?;
        let notifier = Repeating::start(session(&write.beginning_with(1)).await?, NOTIFY).await?;
        let gateway = gateway_of(&bed, 1)?;
        for (phase, stall_ms) in [("listeners_first", 600), ("draining", 250)] {
            let stall = async {
                ensure!(sees(&bed, phase).await, "the phase {phase} was never seen");
                ensure!(gateway.signal(Signal::STOP));
                tokio::time::sleep(Duration::from_millis(stall_ms)).await;
                ensure!(gateway.signal(Signal::CONT));
                Ok(())
            };
            let (switched, stalled) = tokio::join!(bed.pgstead(&["cluster", "switchover", "app"]), stall);
            switched?.output()?;
            stalled?;
            listener.batch_execute("select").await.with_context(|| format!("after a stall in {phase}"))?;
            bed.wait_healthy("app", SOON).await?;
        }
        for number in 0..notifier.stop().await? {
            let payload = tokio::time::timeout(SOON, payloads.recv()).await?.context("the listener has ended")??;
            ensure!(payload == number.to_string(), "notification {payload} for {number}");
        }
        Ok(())
    }
}
