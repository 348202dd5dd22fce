//! Gives the watch of the lines this node's own directory, after every change of the record.

use super::lines::LineWatch;
use pgstead_consensus::{Consensus, TokioRuntime};
use tokio::sync::watch;

pub async fn follow(consensus: Consensus<TokioRuntime>, lines: LineWatch, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    loop {
        let record = changes.get();
        lines.set_directory(record.issue_directory(consensus.recovery(), consensus.node()));
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = changes.wait_until(|next| next.revision != record.revision) => if changed.is_err() { return },
        }
    }
}
