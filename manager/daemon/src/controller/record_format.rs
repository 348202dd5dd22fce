//! Begins the newest format of the record that every daemon and every running gateway knows. Runs on the controller.

use super::handle::ControllerHandle;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Command;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Ends when the record has this build's format.
pub async fn run(consensus: Consensus<TokioRuntime>, controller: ControllerHandle, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    loop {
        let record = changes.get();
        if record.knows_rights() {
            return;
        }
        try_begin(&consensus, &controller).await;
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = changes.wait_until(|next| next.form != record.form) => if changed.is_err() { return },
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}

/// Does nothing if the record has the newest format that the hosts allow.
pub async fn try_begin(consensus: &Consensus<TokioRuntime>, controller: &ControllerHandle) {
    let (record, at) = (consensus.record(), WallTime::now());
    let Some(view) = controller.view() else { return };
    let command = if pgstead_core::may_begin_rights(&record, &view.observed) {
        Command::BeginRights { at }
    } else if pgstead_core::may_begin_runtimes(&record, &view.observed) {
        Command::BeginRuntimes { at }
    } else if pgstead_core::may_begin_fleet(&record, &view.observed) {
        Command::BeginFleet { at }
    } else if pgstead_core::may_begin_moving(&record, &view.observed) {
        Command::BeginMoving { at }
    } else if pgstead_core::may_begin_console(&record, &view.observed) {
        Command::BeginConsole { at }
    } else if pgstead_core::may_begin_regions(&record, &view.observed) {
        Command::Network { at, change: NetworkChange::Begin }
    } else if pgstead_core::may_keep_sessions(&record, &view.observed) {
        Command::KeepSessions { at }
    } else {
        return;
    };
    if let Err(why) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::info!(%why, "the newer format of the record is not recorded yet");
    }
}
