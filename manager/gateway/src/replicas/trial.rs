//! Tries a standby with an open breaker until it answers. The gateway makes these attempts itself, so that no client waits for them.

use super::breaker::Breaker;
use super::ledger::{Ledger, Routes, target_of};
use super::sample_query::{SampleError, SampleSession};
use crate::connections::member::{self, Member};
use crate::routing_table::Cluster;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{MemberId, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// A member on another continent answers after five round trips of 300 ms.
const TRIAL_DEADLINE: Duration = Duration::from_secs(2);

/// Notes that an attempt failed or is too slow. If that opens the breaker, the trials begin.
pub fn note_fault(ledger: &Arc<Ledger>, routes: &Routes, cluster: &Cluster, member: MemberId, began: Tick) {
    let mut state = ledger.state();
    if !state.member(member).breaker.on_fault(began, Tick::now()) {
        return;
    }
    state.breakers_opened += 1;
    tracing::warn!(cluster = cluster.route.name, %member, "a standby does not answer, and gets no new sessions until it does");
    if !std::mem::replace(&mut state.member(member).has_trials, true) {
        tokio::spawn(try_until_closed(ledger.clone(), routes.clone(), member));
    }
}

async fn try_until_closed(ledger: Arc<Ledger>, routes: Routes, member: MemberId) {
    while let Some(pause) = next_pause(&ledger, member) {
        tokio::time::sleep(pause).await;
        let listed = ledger.routed(&routes).filter(|_| routes.has_changed().is_ok()).and_then(|cluster| {
            let endpoint = cluster.route.replicas.iter().find(|standby| standby.member == member)?;
            Some((target_of(&cluster, endpoint, None)?, cluster))
        });
        let Some((target, cluster)) = listed else {
            // The daemon lists a standby again only when it streams.
            ledger.state().member(member).breaker = Breaker::default();
            continue;
        };
        let began = Tick::now();
        if tokio::time::timeout(TRIAL_DEADLINE, answers(&cluster, &target.member)).await == Ok(true) {
            ledger.state().member(member).breaker.on_answer(began, Tick::now());
            tracing::info!(cluster = cluster.route.name, %member, "a standby answers again");
        }
    }
}

/// `None` ends the trials.
fn next_pause(ledger: &Ledger, member: MemberId) -> Option<Duration> {
    let mut state = ledger.state();
    let state = state.member(member);
    state.has_trials = state.breaker.is_open();
    state.has_trials.then(|| state.breaker.next_pause())
}

/// A login also shows that the member can read its disk. Members that do not know the gateway's role yet only get a TLS handshake.
async fn answers(cluster: &Cluster, member: &Member) -> bool {
    let Some(signer) = cluster.signer_from(TrustStage::BothTrusted) else {
        let Ok(mut stream) = member::connect(member).await else { return false };
        return stream.shutdown().await.is_ok();
    };
    match SampleSession::open(member, signer).await {
        Ok(session) => {
            session.close().await;
            true
        }
        Err(why) => matches!(why, SampleError::Refused(_)),
    }
}
