//! Begins the newest format of the record that every daemon and every running gateway knows. Runs on the controller.

use super::handle::ControllerHandle;
use pgstead_consensus::{Consensus, TokioRuntime};
use std::time::Duration;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Does nothing if the record has the newest format that the hosts allow.
pub async fn try_begin(consensus: &Consensus<TokioRuntime>, controller: &ControllerHandle) {
    let record = consensus.record();
    let Some(view) = controller.view() else { return };
    let Some(command) = pgstead_core::formats::begin_next(&record, &view.observed) else { return };
    if let Err(why) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::info!(%why, "the newer format of the record is not recorded yet");
    }
}
