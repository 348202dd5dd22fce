//! Begins the newest format of the record that every daemon and every running gateway knows. Runs on the controller.

use super::handle::ControllerHandle;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::Command;
use std::time::Duration;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Does nothing if the record has the newest format that the hosts allow.
pub async fn try_begin(consensus: &Consensus<TokioRuntime>, controller: &ControllerHandle) {
    let (record, at) = (consensus.record(), WallTime::now());
    let Some(view) = controller.view() else { return };
    let next = pgstead_core::formats::next(&record, &view.observed);
    let Some(command) = next.and_then(|form| Command::begin_format(form, at)) else { return };
    if let Err(why) = consensus.propose(command, PROPOSE_TIMEOUT).await {
        tracing::info!(%why, "the newer format of the record is not recorded yet");
    }
}
