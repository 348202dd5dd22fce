//! Begins the record's format for kept sessions, once every daemon and every running gateway knows it. Runs on the controller.

use super::handle::ControllerHandle;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::Command;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Ends when the record has that format.
pub async fn run(consensus: Consensus<TokioRuntime>, controller: ControllerHandle, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    loop {
        let record = changes.get();
        if record.knows_sessions() {
            return;
        }
        if controller.view().is_some_and(|view| pgstead_core::may_keep_sessions(&record, &view.observed))
            && let Err(why) = consensus.propose(Command::KeepSessions { at: WallTime::now() }, PROPOSE_TIMEOUT).await
        {
            tracing::info!(%why, "the format for kept sessions is not recorded yet");
        }
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = changes.wait_until(|next| next.form != record.form) => if changed.is_err() { return },
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
    }
}
