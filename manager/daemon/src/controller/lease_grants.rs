//! Grants leases on the controller. Before a grant, a Raft quorum must confirm that this node still leads, in a round that began after the
//! request arrived. One round serves all requests that arrived before it began.

use super::state::State;
use std::time::Duration;

/// A confirmation round fails if the Raft quorum takes longer than this. The waiting nodes then ask for their leases again.
const ROUND_TIME_MAX: Duration = Duration::from_secs(2);
/// The pause between two rounds is one millisecond for this many nodes. A thousand nodes would otherwise cause 500 rounds a second.
const NODES_PER_PAUSE_MS: u64 = 16;
const PAUSE_MAX: Duration = Duration::from_millis(60);

pub(super) async fn run(state: &State) {
    loop {
        state.lease_wanted.notified().await;
        run_round(state).await;
        let pause = Duration::from_millis(state.consensus.record().nodes.len() as u64 / NODES_PER_PAUSE_MS);
        if !pause.is_zero() {
            tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        }
    }
}

async fn run_round(state: &State) {
    let taken = state.with_term(|term, _| (term.number, std::mem::take(&mut term.lease_requests)));
    let Some((asked_in, requests)) = taken.filter(|(_, requests)| !requests.is_empty()) else { return };
    if state.consensus.confirm_leadership(ROUND_TIME_MAX).await.is_err() {
        return;
    }
    state.with_term(|term, now| {
        if term.number != asked_in {
            return;
        }
        // The record is read under the lock, so no decision saw a newer one.
        let record = state.consensus.record();
        for (node, answer) in requests {
            // Note the lease before the answer. If the node has stopped waiting, the controller counts an unused lease, which is safe.
            let _ = answer.send(term.agenda.grant(&record, node, now));
        }
    });
}
