//! Starts a gateway if none runs. Replaces a gateway that has another binary or other settings than this daemon, by a handover.

use super::health::{CONNECT_TIME, GatewayHealth};
use super::table::ProcessTable;
use crate::host::command;
use crate::host::config::GatewayConfig;
use crate::host::files::{DirectoryLock, Layout};
use crate::tasks;
use pgstead_gateway::processes::{Slot, Stage};
use pgstead_replication::proc::ProcessId;
use pgstead_types::{Finding, FindingCode};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A gateway that has lost its connection, but is alive, reconnects within this time.
const RECONNECT_TIME: Duration = Duration::from_millis(500);
/// Longer than the three steps of a handover may take, so a working process has succeeded or exited before it is killed.
const TAKE_OVER_TIME: Duration = Duration::from_secs(20);
/// The pause after a failed handover. It doubles, so that a broken binary does not fill the gateway's log.
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// Each earlier process has its own pools and limits. It stays as long as one client does, so their number needs a bound.
const RETIRED_MAX: usize = 4;

#[derive(PartialEq, Debug)]
enum Upgrade {
    None,
    /// Too many earlier processes run. This is the pid of the oldest.
    WaitFor(i32),
    TakeOver(Slot),
}

/// A gateway that started after `daemon` is never replaced. Its successor would get the same file and settings, again and again.
fn decide_upgrade(
    table: &ProcessTable,
    daemon: ProcessId,
    config: &GatewayConfig,
    runs_another_build: impl FnOnce(ProcessId) -> bool,
) -> Upgrade {
    let Some((process, known)) = table.serving() else { return Upgrade::None };
    let Some(slot) = known.hello.slot.filter(|_| process.start_time < daemon.start_time) else { return Upgrade::None };
    let has_settings = (known.hello.hold_ms, known.hello.connections_max) == (config.hold_ms, config.connections_max);
    if has_settings && !runs_another_build(process) {
        return Upgrade::None;
    }
    // A process that has not reconnected to this daemon yet counts too.
    let earlier: Vec<ProcessId> = table
        .0
        .iter()
        .filter(|(id, known)| **id != process && known.stage() != Stage::Starting)
        .map(|(id, _)| *id)
        .collect();
    match earlier.iter().min_by_key(|process| process.start_time) {
        Some(oldest) if earlier.len() >= RETIRED_MAX => Upgrade::WaitFor(oldest.pid),
        _ => Upgrade::TakeOver(slot),
    }
}

pub struct Starter<'a> {
    pub layout: &'a Layout,
    pub config: &'a GatewayConfig,
    pub health: &'a GatewayHealth,
}

impl Starter<'_> {
    /// Never returns.
    pub async fn run(&self) {
        tokio::join!(self.keep_running(), self.keep_current(), self.forget_exited());
    }

    async fn keep_running(&self) {
        let mut table = self.health.table.subscribe();
        // Without a gateway, clients are refused, so the first look comes at once.
        let mut wait = Duration::ZERO;
        loop {
            if timeout(wait, table.wait_for(|table| table.serving().is_some())).await.is_ok() {
                self.health
                    .start_finding
                    .send_if_modified(|held| held.take_if(|one| one.code == FindingCode::GatewayDown).is_some());
                let _ = table.wait_for(|table| table.serving().is_none()).await;
                wait = RECONNECT_TIME;
                continue;
            }
            // A gateway that holds the lock is alive, and will reconnect.
            if matches!(DirectoryLock::take(&self.layout.gateway().join("gateway.lock")), Ok(None)) {
                wait = RECONNECT_TIME;
                continue;
            }
            if let Err(error) = command::spawn_gateway(self.layout, self.config) {
                let text = format!("this node's gateway cannot be started: {error}");
                self.health.start_finding.send_replace(Some(Finding::error(FindingCode::GatewayDown, text)));
                tracing::error!(%error, "cannot start the gateway");
            }
            wait = CONNECT_TIME;
        }
    }

    async fn keep_current(&self) {
        let (mut table, daemon) = (self.health.table.subscribe(), ProcessId::of_self());
        let decide = |table: &ProcessTable| decide_upgrade(table, daemon, self.config, command::runs_another_build);
        let mut pause = RETRY_FIRST;
        loop {
            let upgrade = decide(&table.borrow_and_update());
            match upgrade {
                Upgrade::None => {
                    self.health
                        .start_finding
                        .send_if_modified(|held| held.take_if(|one| one.code != FindingCode::GatewayDown).is_some());
                }
                Upgrade::WaitFor(pid) => {
                    let text = format!(
                        "the gateway is not replaced yet, because {RETIRED_MAX} earlier gateway processes still have clients. \
                         Make those clients reconnect, or end the oldest process (pid {pid})"
                    );
                    self.health
                        .start_finding
                        .send_replace(Some(Finding::warning(FindingCode::GatewayUpgradeWaits, text)));
                }
                Upgrade::TakeOver(slot) => {
                    if let Err(why) = self.take_over(slot).await {
                        tracing::warn!(why, "cannot replace the gateway; the running one serves on");
                        let text = format!(
                            "the new gateway did not take over: {why}. The running gateway serves on, and pgstead tries again; \
                             see {}",
                            self.layout.gateway().join("gateway.log").display()
                        );
                        self.health
                            .start_finding
                            .send_replace(Some(Finding::warning(FindingCode::GatewayUpgradeFailed, text)));
                        let _ = timeout(pause, table.wait_for(|table| decide(table) == Upgrade::None)).await;
                        pause = (pause * 2).min(RETRY_MAX);
                    }
                    continue;
                }
            }
            let _ = table.changed().await;
        }
    }

    async fn take_over(&self, slot: Slot) -> Result<(), String> {
        tracing::info!("starts a new gateway, because the running one has another binary or other settings");
        let mut child = command::spawn_successor(self.layout, self.config, slot)
            .map_err(|error| format!("it cannot be started: {error}"))?;
        let process = child.id().and_then(|pid| ProcessId::of(pid.try_into().ok()?));
        let mut table = self.health.table.subscribe();
        let has_taken_over = async {
            let took_over = |table: &ProcessTable| {
                process.and_then(|process| table.0.get(&process)).is_some_and(|known| known.stage() != Stage::Starting)
            };
            timeout(TAKE_OVER_TIME, table.wait_for(took_over)).await.is_ok()
        };
        let in_time = tokio::select! {
            in_time = has_taken_over => in_time,
            ended = child.wait() => {
                return Err(format!("it ended with {}", ended.map_or_else(|error| error.to_string(), |status| status.to_string())));
            }
        };
        if !in_time {
            let _ = child.start_kill();
        }
        // The process is this daemon's child, and must not stay as a zombie.
        tasks::spawn(async move { child.wait().await });
        if in_time { Ok(()) } else { Err(format!("it was not ready within {} s", TAKE_OVER_TIME.as_secs())) }
    }

    /// A process without a connection stays in the table while it lives, because it may have clients.
    async fn forget_exited(&self) {
        let mut table = self.health.table.subscribe();
        loop {
            let _ = table.wait_for(|table| table.0.values().any(|known| known.connection.is_none())).await;
            sleep(RECONNECT_TIME).await;
            self.health
                .update(|table| table.0.retain(|process, known| known.connection.is_some() || process.is_alive()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::Known;
    use super::super::table::tests::{known, process, table};
    use super::*;

    fn serving(slot: Option<Slot>) -> Known {
        let (mut known, config) = (known(Stage::Serving, |_| {}), GatewayConfig::default());
        (known.hello.slot, known.hello.hold_ms, known.hello.connections_max) =
            (slot, config.hold_ms, config.connections_max);
        known
    }

    #[test]
    fn another_binary_or_setting_replaces_a_gateway_that_can_hand_over() {
        let (slot, daemon, same) = (Slot::default(), process(100), GatewayConfig::default());
        let (running, other) = (table([serving(Some(slot))]), GatewayConfig { hold_ms: 1, ..same });
        assert_eq!(decide_upgrade(&running, daemon, &same, |_| false), Upgrade::None);
        assert_eq!(decide_upgrade(&running, daemon, &same, |_| true), Upgrade::TakeOver(slot));
        assert_eq!(decide_upgrade(&running, daemon, &other, |_| false), Upgrade::TakeOver(slot));
        assert_eq!(
            decide_upgrade(&table([serving(None)]), daemon, &other, |_| true),
            Upgrade::None,
            "it cannot hand over"
        );
        assert_eq!(decide_upgrade(&running, process(0), &other, |_| true), Upgrade::None, "this daemon started it");
    }

    #[test]
    fn an_upgrade_waits_while_too_many_earlier_processes_run() {
        let with = |retired| {
            let all =
                std::iter::repeat_n(known(Stage::Retired, |_| {}), retired).chain([serving(Some(Slot::default()))]);
            decide_upgrade(&table(all), process(100), &GatewayConfig::default(), |_| true)
        };
        assert_eq!(with(RETIRED_MAX - 1), Upgrade::TakeOver(Slot::default()));
        assert_eq!(with(RETIRED_MAX), Upgrade::WaitFor(1));
        assert!(RETIRED_MAX + 2 <= Slot::all().count());
    }
}
