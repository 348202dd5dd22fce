//! Waits for a long operation and shows its progress. The operation continues if the command stops waiting.

use crate::exit::{Exit, Failure};
use crate::plain::one_line;
use crate::render::describe_steps;
use crate::screen::Screen;
use indicatif::{ProgressBar, ProgressStyle};
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::view::{
    ArchiveView, ClusterView, FindingView, Health, JobView, MemberView, NodeServiceView, NodeView, OperationStateView,
    OperationView,
};
use pgstead_types::record::OperationKind;
use pgstead_types::{BackupId, FindingCode, OperationId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// The interval for polling progress. A user sees it move, and a hundred waiting commands do not load the controller.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// An election or a restarted daemon is over by then; longer, and the watcher should know.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Within this time, every reachable node has applied the entries that the controller has recorded.
const NEWS_PATIENCE: Duration = Duration::from_secs(3);
const NEWS_AGAIN: Duration = Duration::from_millis(200);
/// Within this time, a gateway has tried its port again, and a failed login has been tested again.
const LOGINS_PATIENCE: Duration = Duration::from_secs(10);

/// Findings that hold an operation up.
const OBSTACLES: &[FindingCode] = &[
    FindingCode::MinorUpgrade,
    FindingCode::NotStreaming,
    FindingCode::PromiseMissing,
    FindingCode::PromotionWaits,
    FindingCode::SourceUnavailable,
    FindingCode::AwaitingConfirmation,
    FindingCode::MemberLeaving,
    FindingCode::MemberOperationWaits,
    FindingCode::MemberNotReplaced,
    FindingCode::MembersNotMoved,
    FindingCode::DrainBlocked,
    FindingCode::RestartWaits,
    FindingCode::SwitchoverWaits,
    FindingCode::PlaceNotTakenYet,
];
/// Progress is one line.
const OBSTACLES_SHOWN: usize = 3;
/// A step's first failures often pass. After this many, its node waits longer than `LOOK_EVERY` to retry, so a poll sees the error.
const ATTEMPTS_UNTIL_WARNING: u32 = 4;

/// The end of a command's work. A creation has ended only when clients can log in to the cluster.
pub async fn for_end(
    client: &Client,
    id: OperationId,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<OperationView, Failure> {
    let began = Tick::now();
    let operation = for_operation(client, id, timeout, screen).await?;
    if operation.exact_kind() == OperationKind::CreateCluster {
        let patience = timeout.saturating_sub(Tick::now().since(began)).min(LOGINS_PATIENCE);
        for_logins(client, &operation.cluster.id.to_string(), patience).await?;
    }
    Ok(operation)
}

async fn for_logins(client: &Client, cluster: &str, patience: Duration) -> Result<(), Failure> {
    let began = Tick::now();
    // The creation has succeeded, whether or not its cluster can be read.
    while let Some(view) = client.cluster(cluster).await.ok().filter(|view| view.health == Health::WritesWait) {
        let Some(finding) = keeps_clients_out(&view) else { break };
        if Tick::now().since(began) >= patience {
            return Err(Failure::failed(format!(
                "cluster {0} is created, but its connection string does not work: {1}. Do not create it again; \
                 `pgstead cluster show {0}` shows when it serves",
                view.name, finding.message
            )));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

fn keeps_clients_out(cluster: &ClusterView) -> Option<&FindingView> {
    let with = |codes: [FindingCode; 2]| cluster.findings.iter().filter(move |finding| codes.contains(&finding.code));
    let gateway_down = |member: &MemberView| {
        with([FindingCode::GatewayDown, FindingCode::PortTaken]).find(|it| it.node.as_ref() == Some(&member.node.name))
    };
    let all_down = || cluster.members.iter().map(gateway_down).collect::<Option<Vec<_>>>()?.pop();
    with([FindingCode::LoginFails, FindingCode::LoginsWait]).next().or_else(all_down)
}

/// The operation's end. Work that failed is a failure, work that goes on at the end of `timeout` another one.
pub async fn for_operation(
    client: &Client,
    id: OperationId,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<OperationView, Failure> {
    let mut progress = Progress::begin(screen);
    let ended = tokio::select! {
        ended = watch(client, id, timeout, &mut progress) => ended,
        // If the Ctrl-C handler cannot be installed, the signal simply ends the process, which is harmless.
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(
            Exit::Interrupted,
            format!("interrupted; the work goes on: follow it with `pgstead operation wait {id}`"),
        )),
    };
    progress.end();
    let operation = ended?;
    match operation.state {
        _ if operation.cancelled => Err(Failure::failed(format!("operation {id} was cancelled"))),
        OperationStateView::Failed => {
            let why = operation.failure.as_deref().unwrap_or("no reason was recorded");
            Err(Failure::failed(format!("operation {id} failed: {why}")))
        }
        OperationStateView::Running | OperationStateView::Succeeded => Ok(operation),
    }
}

async fn watch(
    client: &Client,
    id: OperationId,
    timeout: Duration,
    progress: &mut Progress<'_, '_>,
) -> Result<OperationView, Failure> {
    let began = Tick::now();
    let mut heard = began;
    let mut warned = BTreeSet::new();
    loop {
        let left = timeout.saturating_sub(Tick::now().since(began));
        match client.operation(id, LOOK_EVERY.min(left)).await {
            Ok(operation) if operation.ended() => return Ok(operation),
            Ok(operation) => {
                heard = Tick::now();
                let steps = match client.cluster(&working_cluster(client, &operation).await).await {
                    Ok(cluster) => {
                        warn_of_failing_steps(&cluster, &mut warned, progress)?;
                        describe_obstacles(&cluster)
                    }
                    // The cluster may be gone already; the operation tells the rest.
                    Err(_) => String::new(),
                };
                let said = operation.progress.as_deref().unwrap_or("under way");
                let joint = if steps.is_empty() { "" } else { "; " };
                progress.say(&format!("{said}{joint}{steps}"))?;
            }
            // The operation was just accepted, and the answering node has not applied it yet.
            Err(ClientError::Problem(problem))
                if problem.code == Code::NotFound && Tick::now().since(began) < NEWS_PATIENCE.min(timeout) =>
            {
                tokio::time::sleep(NEWS_AGAIN).await;
            }
            Err(error) if is_passing(&error) && Tick::now().since(heard) < SILENCE_MAX => {
                progress.say("no server is reachable; still trying")?;
                tokio::time::sleep(LOOK_EVERY.min(left)).await;
            }
            Err(error) if is_passing(&error) => {
                let mut failure = Failure::from(error);
                failure.message =
                    format!("{}; the work goes on: follow it with `pgstead operation wait {id}`", failure.message);
                return Err(failure);
            }
            Err(error) => return Err(error.into()),
        }
        if Tick::now().since(began) >= timeout {
            return Err(Failure::new(
                Exit::InVain,
                format!(
                    "operation {id} has not finished within {} s{} and goes on in the background; follow it with \
                     `pgstead operation wait {id}`",
                    timeout.as_secs(),
                    progress.last_in_brackets()
                ),
            ));
        }
    }
}

/// The id of the cluster whose members do the operation's work. An upgrade and a table recovery work on a copy.
async fn working_cluster(client: &Client, operation: &OperationView) -> String {
    let id = operation.cluster.id.to_string();
    if operation.recovers_tables {
        return client.table_recovery(&id).await.map_or(id, |view| view.copy.to_string());
    }
    if operation.kind != OperationKind::UpgradeCluster {
        return id;
    }
    client.last_upgrade(&id).await.ok().and_then(|view| view.copy).map_or(id, |copy| copy.id.to_string())
}

/// Warns once for each member and step. The progress line has the error only between two attempts, and a terminal cuts that line.
fn warn_of_failing_steps(
    cluster: &ClusterView,
    warned: &mut BTreeSet<(String, String)>,
    progress: &mut Progress<'_, '_>,
) -> Result<(), Failure> {
    for member in &cluster.members {
        if let Some(working) = member.observed.as_ref().and_then(|seen| seen.working.as_ref())
            && let Some(error) = &working.error
            && working.attempt >= ATTEMPTS_UNTIL_WARNING
            && warned.insert((member.name.clone(), working.step.clone()))
        {
            let step = working.step.replace('_', " ");
            progress.note(&format!("warning: the step \"{step}\" of {} keeps failing: {error}", member.name))?;
        }
    }
    Ok(())
}

/// The members' current steps. While no member is working, the findings tell what the operation waits for.
fn describe_obstacles(cluster: &ClusterView) -> String {
    let steps = describe_steps(cluster);
    if !steps.is_empty() {
        return steps;
    }
    let obstacles = cluster.findings.iter().filter(|finding| OBSTACLES.contains(&finding.code));
    obstacles.take(OBSTACLES_SHOWN).map(|finding| finding.message.as_str()).collect::<Vec<_>>().join("; ")
}

/// The answer to a request that takes as long as a copy of the cluster's data where storage takes no snapshot at once; how far that is
/// meanwhile.
pub async fn for_answer<T>(
    client: &Client,
    cluster: &str,
    asked: impl Future<Output = Result<T, ClientError>>,
    screen: &mut Screen<'_>,
) -> Result<T, Failure> {
    let mut progress = Progress::begin(screen);
    let answer = tokio::select! {
        answer = asked => answer.map_err(Failure::from),
        Err(failure) = watch_copies(client, cluster, &mut progress) => Err(failure),
    };
    progress.end();
    answer
}

async fn watch_copies(client: &Client, cluster: &str, progress: &mut Progress<'_, '_>) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        // Ignore a failed poll, because the request's own answer reports any problem.
        let Ok(seen) = client.cluster(cluster).await else { continue };
        for finding in seen.findings.iter().filter(|finding| finding.code == FindingCode::Copying) {
            let member = finding.member.as_deref().unwrap_or(cluster);
            progress.say(&format!("{member}: {}", finding.message))?;
        }
    }
}

/// The end of a backup or a verification. `ask` begins it without an id, and follows it with one.
pub async fn for_job(
    ask: impl AsyncFn(Option<BackupId>) -> Result<JobView, ClientError>,
    screen: &mut Screen<'_>,
) -> Result<(BackupId, ArchiveView), Failure> {
    let mut progress = Progress::begin(screen);
    let follow = async {
        let (mut job, mut heard) = (ask(None).await?, Tick::now());
        loop {
            if let Some(result) = job.result {
                return Ok((job.id, result));
            }
            progress.say(&job.progress)?;
            match ask(Some(job.id)).await {
                Err(error) if is_passing(&error) && Tick::now().since(heard) < SILENCE_MAX => {
                    tokio::time::sleep(LOOK_EVERY).await
                }
                answer => (job, heard) = (answer?, Tick::now()),
            }
        }
    };
    let ended = tokio::select! {
        ended = follow => ended,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new(Exit::Interrupted, "interrupted; the work goes on, and `pgstead backup list` shows its result"))
        }
    };
    progress.end();
    ended
}

/// Polls until `look` has a result, and shows its text meanwhile. `afterwards` tells the user how to follow the work after giving up.
pub async fn until<T>(
    look: impl AsyncFn() -> Result<std::ops::ControlFlow<T, String>, ClientError>,
    timeout: Duration,
    afterwards: &str,
    screen: &mut Screen<'_>,
) -> Result<T, Failure> {
    let (mut progress, begun) = (Progress::begin(screen), Tick::now());
    let follow = async {
        let mut heard = begun;
        while Tick::now().since(begun) < timeout {
            match look().await {
                Ok(std::ops::ControlFlow::Break(result)) => return Ok(result),
                Ok(std::ops::ControlFlow::Continue(text)) => {
                    heard = Tick::now();
                    progress.say(&one_line(&text))?;
                }
                Err(error) if is_passing(&error) && Tick::now().since(heard) < SILENCE_MAX => {}
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep((Tick::now().since(begun) / 10).clamp(NEWS_AGAIN, LOOK_EVERY)).await;
        }
        Err(Failure::new(Exit::InVain, format!("the work goes on; {afterwards}")))
    };
    let ended = tokio::select! {
        ended = follow => ended,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(Exit::Interrupted, format!("interrupted; the work goes on, and {afterwards}"))),
    };
    progress.end();
    ended
}

/// The node when it has no members any more.
pub async fn for_empty(
    client: &Client,
    node: &str,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<NodeView, Failure> {
    let mut progress = Progress::begin(screen);
    let goes_on = |text: String| {
        format!(
            "{text}; it goes on draining: follow it with `pgstead node show {node}`, or cancel it with `pgstead \
             node uncordon {node}`"
        )
    };
    let emptied = tokio::select! {
        emptied = watch_node(client, node, timeout, &mut progress) => emptied,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::new(Exit::Interrupted, goes_on("interrupted".to_string()))),
    };
    progress.end();
    match emptied? {
        Some(node) => Ok(node),
        None => {
            let text = format!("{node} is not empty after {} s{}", timeout.as_secs(), progress.last_in_brackets());
            Err(Failure::new(Exit::InVain, goes_on(text)))
        }
    }
}

/// `None`: the time is over.
async fn watch_node(
    client: &Client,
    node: &str,
    timeout: Duration,
    progress: &mut Progress<'_, '_>,
) -> Result<Option<NodeView>, Failure> {
    let began = Tick::now();
    let mut heard = began;
    while Tick::now().since(began) < timeout {
        match client.node(node).await {
            Ok(view) if view.is_drained() => return Ok(Some(view)),
            Ok(view) if view.service != NodeServiceView::Draining => {
                return Err(Failure::failed(format!(
                    "{node} is not being drained any more: somebody cancelled the drain"
                )));
            }
            Ok(view) => {
                heard = Tick::now();
                let names: Vec<&str> = view.members.iter().map(|held| held.member.name.as_str()).collect();
                let blocked = view
                    .findings
                    .iter()
                    .filter(|finding| matches!(finding.code, FindingCode::DrainBlocked | FindingCode::DrainWaits));
                let blocked: Vec<&str> = blocked.map(|finding| finding.message.as_str()).collect();
                let joint = if blocked.is_empty() { "" } else { "; " };
                progress.say(&format!("still there: {}{joint}{}", names.join(", "), blocked.join("; ")))?;
            }
            Err(error) if is_passing(&error) && Tick::now().since(heard) < SILENCE_MAX => {
                progress.say("no server is reachable; still trying")?;
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(None)
}

pub(crate) fn is_passing(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { .. } | ClientError::Lost { .. } => true,
        ClientError::Problem(problem) => {
            matches!(problem.code, Code::NoController | Code::ControllerUnreachable | Code::OutcomeUnknown)
        }
        ClientError::Server(_) | ClientError::Ca(_) | ClientError::BadAnswer { .. } => false,
    }
}

/// A line that turns on a terminal, a line per change elsewhere.
pub(crate) struct Progress<'a, 'b> {
    screen: &'a mut Screen<'b>,
    bar: Option<ProgressBar>,
    last: String,
}

impl<'a, 'b> Progress<'a, 'b> {
    pub(crate) fn begin(screen: &'a mut Screen<'b>) -> Self {
        let bar = screen.draws.then(|| {
            let style = ProgressStyle::with_template("{spinner} {elapsed} {wide_msg}");
            let bar = ProgressBar::new_spinner().with_style(style.expect("the template is a constant"));
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        });
        Self { screen, bar, last: String::new() }
    }
    pub(crate) fn say(&mut self, text: &str) -> Result<(), Failure> {
        if text == self.last {
            return Ok(());
        }
        self.last = text.to_string();
        match &self.bar {
            Some(bar) => bar.set_message(one_line(text)),
            None => self.screen.note(text)?,
        }
        Ok(())
    }
    /// Prints a remark that stays above the progress line.
    fn note(&mut self, text: &str) -> Result<(), Failure> {
        let screen = &mut *self.screen;
        match &self.bar {
            Some(bar) => bar.suspend(|| screen.note(text)),
            None => screen.note(text),
        }
    }
    /// For the error of a timeout. With `--output json` no progress was shown.
    pub(crate) fn last_in_brackets(&self) -> String {
        if self.last.is_empty() { String::new() } else { format!(" ({})", self.last) }
    }
    pub(crate) fn end(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
