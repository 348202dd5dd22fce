//! Gives the watch of the lines this node's own directory, after every change of the record.

use super::lines::LineWatch;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::network::directory::{Directory, DirectoryVersion, IssuedDirectory};
use pgstead_types::record::Record;
use std::sync::Arc;
use tokio::sync::watch;

pub async fn follow(consensus: Consensus<TokioRuntime>, lines: LineWatch, mut stop: watch::Receiver<bool>) {
    let mut changes = consensus.watch_record();
    let (mut record, mut directory) = (Arc::<Record>::default(), Directory::default());
    loop {
        let before = std::mem::replace(&mut record, changes.get());
        directory = record.directory_after(&before, &directory);
        drop(before);
        let version = DirectoryVersion { recovery: consensus.recovery(), revision: record.revision };
        lines.set_directory(IssuedDirectory { version, by: consensus.node(), directory: directory.clone() });
        // A new keeper may get the full record at the revision of its excerpt.
        let is_other =
            |next: &Arc<Record>| (next.revision, next.is_excerpt()) != (record.revision, record.is_excerpt());
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = changes.wait_until(is_other) => if changed.is_err() { return },
        }
    }
}
