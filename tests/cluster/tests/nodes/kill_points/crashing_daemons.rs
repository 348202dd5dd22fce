//! Runs daemons that abort once at each kill point of an operation, and restarts them.

use super::{Operation, points};
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, bail};
use pgstead_api::Code;
use pgstead_api::client::ClientError;
use pgstead_api::view::Phase;
use pgstead_cluster_tests::{Testbed, until};
use pgstead_types::{Epoch, Step};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Deadline for all crashes of one operation. Each crash needs a daemon restart, and some operations have dozens.
const CRASHES_TIMEOUT: Duration = Duration::from_secs(900);
/// How often dead daemons are restarted while an API request waits for its answer.
const RESTART_INTERVAL: Duration = Duration::from_millis(100);

/// Daemons that run with kill points and are restarted whenever they abort.
pub struct CrashingDaemons<'a> {
    pub bed: &'a mut Bed,
    operation: Operation,
    nodes: Vec<usize>,
    points: Vec<String>,
    /// The exits of each node's daemon.
    deaths: BTreeMap<usize, usize>,
    /// The last epoch whose sync set was seen to lack a lost leader. The set grows when that member returns.
    growing_epoch: Option<Epoch>,
}

impl<'a> CrashingDaemons<'a> {
    /// Restarts the nodes' daemons with the kill points of `operation`, and waits until the controller reaches them.
    pub async fn begin(bed: &'a mut Bed, operation: Operation, nodes: &[usize]) -> anyhow::Result<Self> {
        for number in nodes {
            bed.kill_daemon(*number)?;
        }
        let mut daemons = Self::begin_with(bed, operation, nodes)?;
        // Restarting the daemons may cause an election in which they already abort at their kill points. So keep restarting dead daemons
        // until all nodes are reachable.
        let reachable = until(SOON, async || {
            daemons.restart_dead().map_err(|error| format!("{error:#}"))?;
            daemons.bed.are_reachable(nodes.len()).await
        });
        if let Err((passed, seen)) = reachable.await {
            bail!("after {passed:?} not all nodes are reachable: {seen}\n{}", daemons.bed.describe().await);
        }
        Ok(daemons)
    }

    /// Starts the daemons of `nodes` so that they abort at the steps of `operation`. Does not wait until the controller reaches them.
    pub fn begin_with(bed: &'a mut Bed, operation: Operation, nodes: &[usize]) -> anyhow::Result<Self> {
        let points = points(operation);
        let mut daemons =
            Self { bed, operation, nodes: Vec::new(), points, deaths: BTreeMap::new(), growing_epoch: None };
        nodes.iter().try_for_each(|number| daemons.add(*number))?;
        Ok(daemons)
    }

    /// Resets the kill points of a node whose daemon is stopped, and starts the daemon with them.
    pub fn add(&mut self, number: usize) -> anyhow::Result<()> {
        for path in self.marks(number)? {
            fs::remove_file(path)?;
        }
        self.nodes.push(number);
        self.start(number)
    }

    fn start(&mut self, number: usize) -> anyhow::Result<()> {
        let env = [("PGSTEAD_TEST_ABORT".to_string(), self.points.join(","))];
        self.bed.start_daemon_with(number, &env)
    }

    /// Lists the marker files in which a node has recorded the kill points that its daemon hit.
    fn marks(&self, number: usize) -> anyhow::Result<Vec<std::path::PathBuf>> {
        let notes = fs::read_dir(self.bed.node(number).data_dir().join("members"))?;
        let all: Vec<_> = notes.collect::<Result<_, _>>()?;
        Ok(all.iter().filter(|entry| mark_of(&entry.path()).is_some()).map(fs::DirEntry::path).collect())
    }

    /// Restarts dead daemons until every kill point was hit on some node and `settled` succeeds.
    pub async fn until_all_died_and(
        mut self,
        mut settled: impl AsyncFnMut(&Testbed) -> Result<(), String>,
    ) -> anyhow::Result<()> {
        let outcome = until(CRASHES_TIMEOUT, async || {
            self.restart_dead().map_err(|error| format!("{error:#}"))?;
            let marks = self.all_marks().map_err(|error| format!("{error:#}"))?;
            let missing: Vec<&String> = self.points.iter().filter(|point| !marks.contains(point)).collect();
            let state = settled(self.bed).await;
            let (asked, seen) = (marks.len(), self.deaths.values().sum::<usize>());
            match state {
                // A daemon writes a marker file when it aborts at a kill point. More exits than marker files mean that a daemon crashed,
                // which is a bug.
                Ok(()) if missing.is_empty() && asked == seen => Ok(()),
                // Request another switchover if some kill points were not hit. A daemon that restarts slowly counts as lost, and the
                // resulting election ends a switchover before its later steps.
                Ok(()) if !missing.is_empty() && self.operation == Operation::Switchover => {
                    let client = self.bed.client().map_err(|error| error.to_string())?;
                    let asked = client.switchover("app", &Default::default(), None).await.map(|_| ());
                    Err(format!("nobody died at {missing:?}; another switchover was asked for: {asked:?}"))
                }
                // An election after the old leader's return begins with a full sync set, which then needs no update.
                Ok(()) if !missing.is_empty() && self.operation == Operation::Failover => {
                    let missed = format!("nobody died at {missing:?}");
                    if self.is_update_due(&missing).await? {
                        return Err(format!("{missed}; the leader has yet to load the grown sync set"));
                    }
                    Err(format!("{missed}; another failover was made: {:?}", self.fail_over_again().await))
                }
                state => {
                    Err(format!("nobody died at {missing:?}; {asked} deaths asked for, {seen} seen; it is {state:?}"))
                }
            }
        });
        let outcome = outcome.await;
        if let Err((passed, seen)) = outcome {
            bail!("after {passed:?} and the deaths {:?}: {seen}\n{}", self.deaths, self.bed.describe().await);
        }
        for number in &self.nodes {
            self.bed.kill_daemon(*number)?;
            self.bed.start_daemon(*number)?;
        }
        let client = self.bed.client()?;
        let answers = async || client.clusters().await.map(|_| ()).map_err(|error| error.to_string());
        self.bed.wait_for("a node answers", SOON, answers).await
    }

    /// Whether the present leader will reach one of the `missing` kill points by itself. A cluster is healthy as soon as its grown sync
    /// set is recorded. The leader loads the set afterwards, and a failover at once would prevent that each time on a slow machine.
    async fn is_update_due(&self, missing: &[&String]) -> Result<bool, String> {
        let client = self.bed.client().map_err(|error| error.to_string())?;
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let step = Step::UpdateSyncSet.to_string();
        Ok(self.growing_epoch == Some(view.epoch) && missing.iter().any(|point| point.ends_with(&step)))
    }

    /// Kills the leader's node until another member leads. The node keeps its marker files.
    async fn fail_over_again(&mut self) -> anyhow::Result<()> {
        let leader = self.bed.leader_node("app").await?;
        self.restart_dead()?;
        self.bed.kill_node(leader)?;
        // Its daemon may have reached a kill point just before, and that exit would never be seen.
        let asked = self.marks(leader)?.len();
        let seen = self.deaths.entry(leader).or_default();
        *seen = asked.max(*seen);
        self.nodes.retain(|number| *number != leader);
        let replaced = self.until_another_leads(leader).await;
        self.nodes.push(leader);
        self.start(leader).and(replaced)
    }

    /// Repeats an API request until it is accepted. A crash may lose the response, so the error codes in `accepted` also count as success.
    /// Dead daemons are restarted meanwhile, because the remaining daemons may lack a quorum.
    pub async fn ask<T>(
        &mut self,
        what: &str,
        accepted: &[Code],
        mut request: impl AsyncFnMut() -> Result<T, ClientError>,
    ) -> anyhow::Result<()> {
        let asked = until(SOON, async || {
            // The API client retries for a while when no node answers, so restart dead daemons while the request is pending.
            let mut request = std::pin::pin!(request());
            let answer = loop {
                self.restart_dead().map_err(|error| format!("{error:#}"))?;
                if let Ok(answer) = tokio::time::timeout(RESTART_INTERVAL, &mut request).await {
                    break answer;
                }
            };
            match answer {
                Ok(_) => Ok(()),
                Err(error) if error.code().is_some_and(|code| accepted.contains(&code)) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        });
        match asked.await {
            Ok(()) => Ok(()),
            Err((passed, seen)) => {
                bail!("waited {passed:?} in vain until {what}: {seen}\n{}", self.bed.describe().await)
            }
        }
    }

    /// Joins a node and starts its daemon. The recorded join may make all daemons abort before one answers, so they are restarted meanwhile.
    pub async fn join(&mut self, number: usize, token: &str) -> anyhow::Result<()> {
        let (binary, config) = (self.bed.binary().to_path_buf(), self.bed.node(number).config().display().to_string());
        let (args, env) = (["node", "join", "--config", &config], [("PGSTEAD_JOIN_TOKEN", token)]);
        let mut joining = std::pin::pin!(pgstead_cluster_tests::run(&binary, &args, &env));
        let said = loop {
            self.restart_dead()?;
            if let Ok(said) = tokio::time::timeout(RESTART_INTERVAL, &mut joining).await {
                break said?;
            }
        };
        said.output().with_context(|| format!("node {number} joins"))?;
        self.bed.start_daemon(number)
    }

    pub async fn until_another_leads(&mut self, lost: usize) -> anyhow::Result<()> {
        let name = self.bed.node(lost).name.clone();
        let outcome = until(LATER, async || {
            self.restart_dead().map_err(|error| format!("{error:#}"))?;
            let client = self.bed.client().map_err(|error| error.to_string())?;
            let view = client.cluster("app").await.map_err(|error| error.to_string())?;
            let leader = view.leader.as_ref().filter(|_| view.phase == Phase::Confirmed);
            let leads = view.members.iter().find(|member| leader.is_some_and(|leader| leader.id == member.id));
            match leads {
                Some(member) if member.node.name != name => {
                    let lacks_lost = view.members.iter().any(|member| member.node.name == name && !member.in_sync_set);
                    self.growing_epoch = lacks_lost.then_some(view.epoch);
                    Ok(())
                }
                _ => Err(view.why),
            }
        });
        let outcome = outcome.await;
        match outcome {
            Ok(()) => Ok(()),
            Err((passed, seen)) => bail!("after {passed:?} nobody else leads: {seen}\n{}", self.bed.describe().await),
        }
    }

    pub fn restart_dead(&mut self) -> anyhow::Result<()> {
        for number in self.nodes.clone() {
            if !self.bed.daemon_runs(number) {
                *self.deaths.entry(number).or_default() += 1;
                self.start(number)?;
            }
        }
        Ok(())
    }

    /// Returns the kill points that were hit, with one entry per node and point.
    fn all_marks(&self) -> anyhow::Result<Vec<String>> {
        let mut all = Vec::new();
        for number in &self.nodes {
            all.extend(self.marks(*number)?.iter().filter_map(|path| mark_of(path)));
        }
        Ok(all)
    }
}

pub fn mark_of(path: &Path) -> Option<String> {
    Some(path.file_name()?.to_str()?.strip_prefix("aborted-")?.to_string())
}
