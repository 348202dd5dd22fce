//! Runs root's lifecycle hooks, `role-change` and `pre-stop`, in a task of their own. No member's task ever waits for this one.
//! See `docs/decisions/0099-hooks-run-beside-the-member.md`.

mod files;
mod input;
mod process;
mod schedule;

use crate::member_state::latest_reports::Reports;
use crate::stop_signal::stopped;
use crate::tasks;
use files::HookFile;
use input::{Hook, Input};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::hooks::HooksSeen;
use pgstead_types::record::{CONSOLE, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId, Tick};
use process::Failure;
use schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

/// A new or changed file is noticed within this time. Without hooks, this look is the task's only work.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const REPORT_POLL: Duration = Duration::from_millis(100);
/// How long a failure stays a finding if no later run of the hook is to be expected.
const FAILURE_SHOWN: Duration = Duration::from_secs(3600);

#[derive(Clone)]
pub struct Hooks {
    directory: PathBuf,
    node: NodeId,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<Hook, HookFile>,
    ended_stops: BTreeSet<(ClusterId, u64)>,
    failures: BTreeMap<(Hook, MemberId), Failed>,
}

struct Failed {
    cluster: ClusterId,
    text: String,
    at: Tick,
}

fn observe_all(directory: &Path) -> BTreeMap<Hook, HookFile> {
    Hook::ALL.map(|hook| (hook, files::observe(&directory.join(hook.file_name())))).into()
}

impl Hooks {
    /// Looks at the directory at once. A first report without the hook would let an announced stop go ahead.
    pub fn new(directory: &Path, node: NodeId) -> Self {
        let state = State { files: observe_all(directory), ..State::default() };
        Self { directory: directory.to_path_buf(), node, state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The hooks' part of the node's report. It adds their findings to `findings`.
    pub fn report(&self, record: &Record, findings: &mut Vec<Finding>) -> HooksSeen {
        let (mut state, now) = (self.state(), Tick::now());
        for (hook, file) in &state.files {
            if let HookFile::Refused { why } = file {
                let text = format!("the hook {} is not run: {why}", self.directory.join(hook.file_name()).display());
                findings.push(Finding::warning(FindingCode::HookRefused, text).on_node(self.node));
            }
        }
        state.failures.retain(|(hook, member), failed| {
            let is_member = record.clusters.get(&failed.cluster).is_some_and(|held| held.members.contains_key(member));
            let finding = Finding::warning(FindingCode::HookFailed, failed.text.clone()).on_node(self.node);
            findings.push(if is_member { finding.on_cluster(failed.cluster).on_member(*member) } else { finding });
            (is_member && *hook == Hook::RoleChange) || now.since(failed.at) < FAILURE_SHOWN
        });
        // An older controller would ignore the field, and an older voter would stop at the announcement.
        let has_pre_stop =
            record.has_format(CONSOLE) && state.files.get(&Hook::PreStop).is_some_and(HookFile::is_usable);
        HooksSeen { has_pre_stop, ended: state.ended_stops.clone() }
    }

    /// Runs the hooks until `stop`, and then kills those that still run.
    pub async fn run(self, consensus: Consensus<TokioRuntime>, reports: Reports, mut stop: watch::Receiver<bool>) {
        let files_changed = Notify::new();
        tokio::select! {
            () = stopped(&mut stop) => {}
            () = self.watch_files(&files_changed) => {}
            () = self.run_hooks(&consensus, &reports, &files_changed) => {}
        }
    }

    async fn watch_files(&self, changed: &Notify) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let directory = self.directory.clone();
            let Ok(files) = tasks::spawn_blocking(move || observe_all(&directory)).await else { return };
            let mut state = self.state();
            if state.files != files {
                let before = std::mem::replace(&mut state.files, files.clone());
                state.failures.retain(|(hook, _), _| before.get(hook) == files.get(hook));
                changed.notify_one();
            }
        }
    }

    async fn run_hooks(&self, consensus: &Consensus<TokioRuntime>, reports: &Reports, files_changed: &Notify) {
        let (mut record, mut schedule, mut known) = (consensus.watch_record(), Schedule::default(), BTreeMap::new());
        let mut runs: JoinSet<(Input, Result<(), Failure>)> = JoinSet::new();
        let mut pre_stops: BTreeMap<MemberId, AbortHandle> = BTreeMap::new();
        loop {
            let files = self.state().files.clone();
            if files.get(&Hook::RoleChange) != known.get(&Hook::RoleChange) {
                schedule.repeat_all();
            }
            let usable: BTreeSet<Hook> =
                files.iter().filter(|(_, file)| file.is_usable()).map(|(hook, _)| *hook).collect();
            known = files;
            let orders = schedule.decide(&record.get(), self.node, &|member| reports.get(member), &usable);
            orders.kill.iter().filter_map(|member| pre_stops.remove(member)).for_each(|run| run.abort());
            for input in orders.start {
                let (hook, member) = (input.hook, input.member_id);
                let run = runs.spawn(run_one(self.directory.join(hook.file_name()), input));
                if hook == Hook::PreStop {
                    pre_stops.insert(member, run);
                }
            }
            let ended_stops = schedule.ended_stops();
            if std::mem::replace(&mut self.state().ended_stops, ended_stops.clone()) != ended_stops {
                reports.changed.notify_one();
            }
            tokio::select! {
                () = files_changed.notified() => {}
                changed = record.changed(), if !usable.is_empty() => if changed.is_err() { return },
                () = tokio::time::sleep(REPORT_POLL), if orders.awaits_report => {}
                Some(joined) = runs.join_next_with_id() => {
                    let Ok((task, (input, result))) = joined else { continue };
                    // A run may have ended just before it was killed. It says nothing about the member's next stop.
                    let is_current = pre_stops.get(&input.member_id).is_some_and(|run| run.id() == task);
                    if is_current {
                        pre_stops.remove(&input.member_id);
                    }
                    if is_current || input.hook == Hook::RoleChange {
                        schedule.on_ended(input.hook, input.member_id);
                    }
                    self.note_result(&input, result);
                }
            }
        }
    }

    fn note_result(&self, input: &Input, result: Result<(), Failure>) {
        let (key, hook) = ((input.hook, input.member_id), input.hook.file_name());
        let Err(Failure { why, stderr }) = result else {
            tracing::info!(cluster = %input.cluster, member = %input.member, role = ?input.role, "the hook {hook} has run");
            self.state().failures.remove(&key);
            return;
        };
        tracing::warn!(cluster = %input.cluster, member = %input.member, ?stderr, "the hook {hook} {why}");
        let text =
            format!("the hook {hook} for {} {why}; the daemon's log on {} has its output", input.member, input.node);
        self.state().failures.insert(key, Failed { cluster: input.cluster_id, text, at: Tick::now() });
    }
}

async fn run_one(path: PathBuf, input: Input) -> (Input, Result<(), Failure>) {
    let line = format!("{}\n", serde_json::json!(input));
    let result = process::run(path, input.environment(), line, input.hook.time_max()).await;
    (input, result)
}
