//! The JSON and CSV logs of this node's members, for auditors. Postgres' collector writes them, and never waits for anything here.
//!
//! `archive` takes each file out of the run directory, and deletes old ones. `syslog` sends the lines from there.

mod archive;
mod syslog;

use crate::tasks;
use archive::{About, Archive};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode, MemberId, NodeId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The delay of a line on its way to syslog.
const TEND_EVERY: Duration = Duration::from_secs(1);
/// While only the files of former members are left.
const TEND_FORMER_EVERY: Duration = Duration::from_secs(60);

/// Clones share the findings.
#[derive(Clone, Default)]
pub struct ServerLogs {
    findings: Arc<Mutex<Vec<Finding>>>,
}

impl ServerLogs {
    pub fn findings(&self) -> Vec<Finding> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// `run` holds the members' run directories, and `kept` their archives. Without a log to keep, it sets no timer.
    pub async fn run(
        self,
        consensus: Consensus<TokioRuntime>,
        run: PathBuf,
        kept: PathBuf,
        mut stop: watch::Receiver<bool>,
    ) {
        let (node, mut changes, mut archives) = (consensus.node(), consensus.watch_record(), None);
        let is_used = move |record: &Record| record.held_on(node).any(|(cluster, _)| cluster.spec.log.format.is_some());
        loop {
            let (record, run, kept) = (changes.get(), run.clone(), kept.clone());
            let was_used = is_used(&record);
            let round = tasks::spawn_blocking(move || {
                let mut all = archives.unwrap_or_else(|| Archive::find_all(&kept));
                let findings = tend_all(&mut all, &record, node, &run, &kept);
                (all, findings)
            });
            let Ok((all, findings)) = round.await else { return };
            *self.findings.lock().unwrap_or_else(PoisonError::into_inner) = findings;
            let (has_files, pause) = (!all.is_empty(), if was_used { TEND_EVERY } else { TEND_FORMER_EVERY });
            archives = Some(all);
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(pause), if was_used || has_files => {}
                used = changes.wait_until(move |record| is_used(record)), if !was_used => if used.is_err() { return },
            }
        }
    }
}

fn tend_all(
    all: &mut BTreeMap<MemberId, Archive>,
    record: &Record,
    node: NodeId,
    run: &Path,
    kept: &Path,
) -> Vec<Finding> {
    let node_name = record.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.clone());
    let mut present = BTreeMap::new();
    for (cluster, member) in record.held_on(node) {
        let log = &cluster.spec.log;
        present.insert(member.id, (cluster.id, log.format.is_some()));
        let about = || About { node: node_name.clone(), member: member.name.clone(), log: log.clone() };
        if log.format.is_some() {
            all.entry(member.id).or_insert_with(|| Archive::new(kept, member.id, about())).set_about(about());
        } else if let Some(archive) = all.get_mut(&member.id) {
            archive.end_sending();
        }
    }
    let mut findings = Vec::new();
    all.retain(|id, archive| {
        let held = present.get(id);
        let is_written = held.is_some_and(|(_, is_written)| *is_written);
        let has_files = archive.tend(held.map(|_| run.join(id.short())).as_deref(), is_written);
        let unsent = archive.why_unsent().map(|text| Finding::warning(FindingCode::SyslogUnreachable, text));
        let unkept = archive.why_not_kept().map(|text| Finding::warning(FindingCode::ServerLogNotKept, text));
        findings.extend(unsent.into_iter().chain(unkept).map(|finding| match held {
            Some((cluster, _)) => finding.on_cluster(*cluster).on_member(*id).on_node(node),
            None => finding.on_node(node),
        }));
        has_files
    });
    findings
}
