//! Loads the objects of a replayed temporary copy into the running cluster, exactly once. It runs on the copy's node.
//!
//! The record allows each commit before it is sent. A commit with an unknown outcome is settled before anything else is tried.

use super::carrier::{self, Login, Recovery};
use super::peer_requests::Nodes;
use super::restore_upgraded::FindVersion;
use crate::network::calls::{Call, CallError};
use crate::network::peers::PeerAddress;
use http::StatusCode;
use pgstead_replication::instance::{LoadOrder, Loaded, settle_load};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::backups::{LeftOut, Objects, RecoveryReport};
use pgstead_types::record::{ClusterRecord, Record, Recovers, RecoveryStage, RecoveryStep};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{Bytes, Epoch, Tick};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks the controller to record a step, if there is one.
pub const TELL: Call<(Recovery, Option<RecoveryStep>), Standing> =
    Call::new("/internal/table-recovery/step", Duration::from_secs(15));

/// A load is given up when it has failed this often, and for this long. Failures without a leader do not count for the time.
const FAILURES_MAX: u32 = 3;
const PATIENCE: Duration = Duration::from_secs(60);
const AGAIN: Duration = Duration::from_millis(500);

#[derive(Serialize, Deserialize)]
pub struct Standing {
    pub stage: RecoveryStage,
    /// The least space that a member's pool can spare.
    pub room: Option<Bytes>,
    /// The report of a load whose commit is allowed.
    #[serde(default)]
    pub report: Option<RecoveryReport>,
}

pub struct Carrying<'a> {
    pub nodes: &'a Nodes,
    pub instance: &'a AnyInstance,
    pub copy: &'a ClusterRecord,
    pub asked: &'a Recovers,
    pub find_version: FindVersion<'a>,
    pub say: &'a (dyn Fn(String) + Send + Sync),
}

impl Carrying<'_> {
    /// Ends the recovery. It returns only if a copy that `is_partial` lacks a file. Otherwise the copy's deletion drops this future.
    pub async fn run(&self, is_partial: bool) -> anyhow::Error {
        let (mut failures, mut waited, mut blocked) = (0, Duration::ZERO, None);
        loop {
            let begun = Tick::now();
            let Err(error) = self.attempt(blocked.take()).await else { continue };
            if is_partial && error.downcast_ref().is_some_and(InstanceError::lacks_file_of_copy) {
                return error;
            }
            let why = format!("{error:#}");
            tracing::warn!(cluster = %self.copy.spec.name, %why, "the load of a table recovery has failed");
            failures += 1;
            if failures >= FAILURES_MAX && waited >= PATIENCE {
                self.end(RecoveryReport { obstacles: vec![why], ..RecoveryReport::default() }).await;
            }
            // Other messages of Postgres may quote data, and every viewer reads this text.
            blocked = match error.downcast_ref() {
                Some(InstanceError::Blocked { why }) => Some(why.clone()),
                _ => None,
            };
            (self.say)(blocked.clone().unwrap_or_else(|| "the load has failed, and begins again".into()));
            tokio::time::sleep(AGAIN * failures.min(10)).await;
            if self.nodes.cluster(self.asked.into).is_ok_and(|cluster| cluster.is_confirmed()) {
                waited += Tick::now().since(begun);
            }
        }
    }

    /// Finds the outcome of a commit that the record has allowed, and ends the recovery if it was applied.
    pub async fn settle(&self) -> anyhow::Result<Standing> {
        let standing = self.tell(None).await?;
        let RecoveryStage::Committing { proof } = standing.stage.clone() else { return Ok(standing) };
        (self.say)("waiting for the leader to confirm the commit".into());
        let is_applied = loop {
            let settled = async {
                let (into, epoch) = self.log_in().await?;
                self.in_epoch(epoch, settle_load(&into, &proof)).await
            };
            match settled.await {
                Ok(is_applied) => break is_applied,
                Err(why) => {
                    tracing::warn!(cluster = %self.copy.spec.name, why = format!("{why:#}"), "the outcome of a table recovery is unknown")
                }
            }
            tokio::time::sleep(4 * AGAIN).await;
        };
        if is_applied {
            let mut report = standing.report;
            if let Some(report) = &mut report {
                report.left_out.append(&mut self.compare().await);
            }
            self.finish(RecoveryStep::End { failure: None, report: report.map(RecoveryReport::bounded) }).await;
        }
        self.tell(Some(RecoveryStep::Repeat { proof })).await
    }

    /// Lists what still differs after the commit. A comparison that cannot be made is listed too.
    async fn compare(&self) -> Vec<LeftOut> {
        (self.say)("comparing the definitions".into());
        let mut failures = 0;
        loop {
            let compared = async {
                let (into, epoch) = self.log_in().await?;
                let major = self.nodes.cluster(self.asked.into)?.postgres_major;
                if major == self.instance.config().major {
                    return self.in_epoch(epoch, self.instance.compare_objects(&into)).await;
                }
                let new = (self.find_version)(self.asked.into, major)?;
                self.in_epoch(epoch, self.instance.on_host()?.compare_upgraded_objects(&into, &new)).await
            };
            match compared.await {
                Ok(differences) => return differences,
                Err(why) if failures == FAILURES_MAX => {
                    let name = format!("of the definitions (it could not be made: {why:#})");
                    return vec![LeftOut { kind: "comparison".into(), name, sql: String::new() }];
                }
                Err(_) => failures += 1,
            }
            tokio::time::sleep(AGAIN * failures).await;
        }
    }

    /// The record goes to every node, so it gets no rows of a cluster whose data must stay in some regions.
    fn for_record(&self, mut report: RecoveryReport) -> RecoveryReport {
        let is_confined = self.nodes.cluster(self.asked.into).map_or(true, |into| !into.spec.members_in.is_empty());
        if is_confined && !std::mem::take(&mut report.samples).is_empty() {
            let name = "of rows (none are shown, because the cluster's data stays in its regions)".into();
            report.notes.push(LeftOut { kind: "samples".into(), name, sql: String::new() });
        }
        report.bounded()
    }

    /// `Ok` means that a commit was sent. The next attempt settles it. `blocked` names the session that has stopped the last attempt.
    async fn attempt(&self, blocked: Option<String>) -> anyhow::Result<()> {
        let say = |text: String| (self.say)(blocked.as_ref().map_or(text, |why| format!("trying again: {why}")));
        let room = self.settle().await?.room;
        let (wanted, dry_run) = (self.asked.wanted.clone(), self.asked.dry_run);
        let (into, epoch) = self.log_in().await?;
        let is_undo = matches!(wanted.objects, Objects::Accident(_));
        let mut order = LoadOrder { wanted, into, dry_run: true, room };
        say("reading the definitions".into());
        // If the whole copy would fit, the objects need not be measured first.
        let may_lack_room = self.copy.restored.as_ref().is_some_and(|from| lack_of_room(from.room(), room).is_some());
        if dry_run || (may_lack_room && !is_undo) {
            let mut report = self.in_epoch(epoch, self.instance.load_objects(&order, &|_| {})).await?.report;
            report.obstacles.extend(lack_of_room(report.size, room));
            if dry_run || !report.obstacles.is_empty() {
                self.end(report).await;
                return Ok(());
            }
        }
        order.dry_run = false;
        let progress = |percent: u8| say(format!("loading into the running cluster: {percent} %"));
        match self.in_epoch(epoch, self.instance.load_objects(&order, &progress)).await? {
            Loaded { report, proof: None } => self.end(report).await,
            Loaded { report, proof: Some(proof) } => {
                self.tell(Some(RecoveryStep::Commit { proof, report: self.for_record(report) })).await?;
                self.in_epoch(epoch, self.instance.commit_objects()).await?;
            }
        }
        Ok(())
    }

    /// Ends the work when the cluster leaves the epoch, because it may wait for a dead leader.
    async fn in_epoch<T>(
        &self,
        epoch: Epoch,
        work: impl Future<Output = Result<T, InstanceError>>,
    ) -> anyhow::Result<T> {
        let (id, mut records) = (self.asked.into, self.nodes.consensus.watch_record());
        tokio::select! {
            done = work => Ok(done?),
            _ = records.wait_until(|record| record.clusters.get(&id).is_none_or(|held| held.epoch != epoch)) => {
                Err(anyhow::anyhow!("the cluster's leader has changed"))
            }
        }
    }

    /// Ends a recovery that has committed nothing, and never returns.
    async fn end(&self, report: RecoveryReport) {
        // Viewers read an operation's failure, and Postgres' messages may quote data. Only owners read the report.
        let name = self.nodes.cluster(self.asked.into).map(|into| into.spec.name).unwrap_or_default();
        let failure = (!self.asked.dry_run || !report.obstacles.is_empty())
            .then(|| format!("nothing was brought back; `pgstead cluster recover {name}` shows why"));
        self.finish(RecoveryStep::End { failure, report: Some(self.for_record(report)) }).await
    }

    /// Never returns.
    async fn finish(&self, step: RecoveryStep) {
        // A refusal means that the recovery has ended already.
        let _ = self.tell(Some(step)).await;
        std::future::pending().await
    }

    fn recovery(&self) -> Recovery {
        Recovery { cluster: self.asked.into, operation: self.asked.operation }
    }

    /// Waits for a confirmed leader, and returns the address with which the load reaches it, and its epoch.
    async fn log_in(&self) -> anyhow::Result<(ServerAddress, Epoch)> {
        let id = self.asked.into;
        let is_led = |record: &Record| record.clusters.get(&id).is_some_and(ClusterRecord::is_confirmed);
        if !is_led(&self.nodes.consensus.record()) {
            (self.say)("waiting for the cluster to have a leader".into());
            self.nodes.consensus.watch_record().wait_until(|record| is_led(record)).await?;
        }
        let cluster = self.nodes.cluster(id)?;
        self.recovery().ensure(self.nodes, Login::Created).await?;
        let members = self.nodes.consensus.record().address_of_members(&cluster);
        Ok((carrier::of_copy(self.copy, self.asked.operation).at(&members), cluster.epoch))
    }

    /// Repeats the request until a controller has taken or refused it. Every step may be repeated.
    async fn tell(&self, step: Option<RecoveryStep>) -> anyhow::Result<Standing> {
        let request = (self.recovery(), step);
        loop {
            let controller = self.nodes.consensus.leadership().leader;
            let to = controller.and_then(|id| self.nodes.consensus.record().nodes.get(&id).map(PeerAddress::from));
            if let Some(to) = to {
                match self.nodes.peers.ask(&to, TELL, &request).await {
                    Ok(standing) => return Ok(standing),
                    Err(CallError::Declined(it)) if it.status == StatusCode::CONFLICT => anyhow::bail!(it.why),
                    Err(why) => tracing::debug!(%why, "the controller has not taken a step of a table recovery"),
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// The obstacle for objects that do not fit. They are written twice: as files, and as WAL.
fn lack_of_room(size: Bytes, room: Option<Bytes>) -> Option<String> {
    let needed = Bytes(size.0.saturating_mul(2));
    let free = room.filter(|free| *free < needed)?;
    Some(format!("the load needs {needed} with its WAL, and a member's pool can spare only {free}; make room first"))
}

#[cfg(test)]
mod tests {
    use super::{Bytes, lack_of_room};

    #[test]
    fn a_load_needs_room_for_the_objects_and_their_wal() {
        let size = Bytes(1 << 30);
        assert_eq!(
            lack_of_room(size, Some(Bytes(3 << 29))).unwrap(),
            "the load needs 2.0 GiB with its WAL, and a member's pool can spare only 1.5 GiB; make room first"
        );
        assert!(lack_of_room(size, Some(Bytes((2 << 30) - 1))).is_some());
        assert!(lack_of_room(Bytes(u64::MAX), Some(size)).is_some());
        assert_eq!(lack_of_room(size, Some(Bytes(2 << 30))), None);
        assert_eq!(lack_of_room(size, None), None);
    }
}
