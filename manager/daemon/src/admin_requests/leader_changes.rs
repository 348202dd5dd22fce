//! Switchovers and forced failovers that an operator requests. Each is checked against the controller's view, and started by one proposal.

use super::node_backend::NodeBackend;
use crate::network::calls::Call;
use pgstead_api::backend::{Accepted, FailoverChecked, Rejected, SwitchoverAsked, SwitchoverChecked};
use pgstead_core::{Overrule, SwitchoverCheck, check_forced, check_switchover, slots_just_made};
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord, ScheduledSwitchover};
use pgstead_types::sessions::{LONG_TRANSACTION_MS, SessionsSeen};
use pgstead_types::text::counted;
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, OperationId, Severity, Tick, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// The time limit for the leader's node to report its client sessions.
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(4);
pub const SESSIONS: Call<(), SessionsSeen> = Call::new("/internal/members/{member}/sessions", SESSIONS_TIMEOUT);
/// How long a switchover waits for an obstacle that may pass, such as a standby that has just begun to stream or a late report.
/// It is well below the client's timeout.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Who asks for a switchover. Only an operator's choice of a leader overrides `leader_regions`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AskedBy {
    Operator,
    Drain,
}

impl NodeBackend {
    /// Returns the controller's view, with its clocks set to now.
    pub(crate) fn observed_now(&self) -> Result<pgstead_core::Observed, Rejected> {
        let mut observed = self.controller.view().ok_or(Rejected::NotController)?.observed.clone();
        observed.now = Tick::now();
        observed.wall = WallTime::now();
        Ok(observed)
    }

    /// Adds findings about the leader's sessions and logical slots to a switchover check.
    async fn with_sessions(&self, cluster: &ClusterRecord, mut check: SwitchoverCheck) -> SwitchoverCheck {
        if let Some(leader) =
            check.from.and_then(|leader| cluster.members.get(&leader)).filter(|_| !check.leaves_sick_leader())
        {
            let seen = self.sessions_on(leader).await;
            if let (Ok(seen), Ok(observed)) = (&seen, self.observed_now()) {
                check.findings.extend(slots_just_made(cluster, &observed, &self.policy, &seen.logical_slots));
            }
            check.findings.extend(session_findings(seen).into_iter().map(|finding| finding.on_cluster(cluster.id)));
        }
        check
    }

    /// Checks a switchover, and repeats the check for a few seconds while the obstacle may pass.
    async fn check_patiently(
        &self,
        cluster: ClusterId,
        to: Option<MemberId>,
        overrule: Overrule,
    ) -> Result<SwitchoverCheck, Rejected> {
        let until = Tick::now() + OBSTACLE_TIMEOUT;
        loop {
            let record = self.cluster(cluster)?;
            let mut check = check_switchover(&record, &self.observed_now()?, &self.policy, to);
            let is_last = Tick::now() >= until;
            if check.is_clear(overrule) || !check.may_pass(overrule) || is_last {
                check = self.with_sessions(&record, check).await;
                if check.is_clear(overrule) || !check.may_pass(overrule) || is_last {
                    return Ok(check);
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn sessions_on(&self, leader: &MemberRecord) -> Result<SessionsSeen, String> {
        if leader.node == self.consensus.node() {
            return self.instances.sessions(leader.id).await;
        }
        let to = self.address_of(leader.node).map_err(|why| why.to_string())?;
        self.peers.ask(&to, SESSIONS.of(leader.id), &()).await.map_err(|why| why.to_string())
    }

    pub(crate) async fn checked_switchover(
        &self,
        cluster: ClusterId,
        to: Option<MemberId>,
    ) -> Result<SwitchoverChecked, Rejected> {
        let check = self.check_patiently(cluster, to, Overrule::Nothing).await?;
        let SwitchoverCheck { from, to, lag, findings } = check;
        Ok(SwitchoverChecked { from, to, lag, findings })
    }

    pub(crate) async fn begin_switchover(
        &self,
        cluster: ClusterId,
        asked: SwitchoverAsked,
        by: AskedBy,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        let operation = OperationId::from_uuid(Uuid::now_v7());
        if let Some((not_before, not_after)) = asked.when {
            let scheduled = ScheduledSwitchover { operation, to: asked.to, not_before, not_after };
            self.change(cluster, revision, ClusterChange::ScheduleSwitchover { scheduled }).await?;
            return Ok(Accepted { operation, cluster });
        }
        let overrule = if asked.overrule { Overrule::Warnings } else { Overrule::Nothing };
        let check = self.check_patiently(cluster, asked.to, overrule).await?;
        let (true, Some(to)) = (check.is_clear(overrule), check.to) else {
            return Err(Rejected::Conflict { why: blocked(&check.findings) });
        };
        let change = match by == AskedBy::Operator && asked.to.is_some() {
            true => self.cluster(cluster)?.chosen_switchover(operation, to),
            false => ClusterChange::RequestSwitchover { operation, to },
        };
        self.change(cluster, revision, change).await?;
        Ok(Accepted { operation, cluster })
    }

    pub(crate) fn checked_failover(&self, cluster: &ClusterRecord, to: MemberId) -> Result<FailoverChecked, Rejected> {
        let check = check_forced(cluster, &self.observed_now()?, &self.policy, to);
        Ok(FailoverChecked {
            epoch: check.epoch,
            loss: check.loss,
            members: check.members.into_iter().map(|seen| (seen.member, seen.here, seen.reaches)).collect(),
            refused: check.refused,
        })
    }

    pub(crate) async fn begin_forced(
        &self,
        cluster: ClusterId,
        to: MemberId,
        by: String,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        let held = self.cluster(cluster)?;
        let checked = self.checked_failover(&held, to)?;
        if !checked.refused.is_empty() {
            return Err(Rejected::Conflict { why: sentences(checked.refused.iter()) });
        }
        let operation = OperationId::from_uuid(Uuid::now_v7());
        let FailoverChecked { epoch, loss, .. } = checked;
        let change = ClusterChange::ForceEpoch { at: WallTime::now(), epoch, operation, to, by, loss };
        // Require the revision that was checked. Any later change may have made the forced failover unnecessary.
        self.change(cluster, Some(revision.unwrap_or(held.revision)), change).await?;
        Ok(Accepted { operation, cluster })
    }
}

fn sentences<'a>(findings: impl Iterator<Item = &'a Finding>) -> String {
    findings.map(|finding| finding.message.as_str()).collect::<Vec<_>>().join("; ")
}

fn blocked(findings: &[Finding]) -> String {
    let hard = findings.iter().any(|finding| finding.severity == Severity::Error);
    let reasons = sentences(findings.iter().filter(|finding| finding.severity >= Severity::Warning));
    let way = if hard { "" } else { " (with `--accept-loss` it goes on anyway)" };
    format!("a switchover is blocked: {reasons}{way}")
}

/// Returns findings about the effects of a clean stop of the leader on its clients.
fn session_findings(seen: Result<SessionsSeen, String>) -> Vec<Finding> {
    let seen = match seen {
        Ok(seen) => seen,
        Err(why) => {
            let text = format!("the leader's sessions could not be checked: {why}");
            return vec![Finding::warning(FindingCode::SessionsUnknown, text)];
        }
    };
    let mut findings = Vec::new();
    if seen.long_transactions > 0 {
        let text = format!(
            "{} been open for more than {} s, the oldest for {} s; they would be \
             aborted, unless they end within gateway.switchover_patience",
            counted(seen.long_transactions, "transaction on the leader has", "transactions on the leader have"),
            LONG_TRANSACTION_MS / 1000,
            seen.oldest_ms / 1000
        );
        findings.push(Finding::warning(FindingCode::LongTransactions, text));
    }
    if seen.prepared > 0 {
        let text = format!(
            "{} prepared transactions keep their locks across the switchover: {}",
            seen.prepared,
            seen.prepared_names.join(", ")
        );
        findings.push(Finding::warning(FindingCode::PreparedTransactions, text));
    }
    if seen.unlogged_tables > 0 {
        let text = format!(
            "{} unlogged tables with about {} rows will be empty afterwards: Postgres keeps them neither on standbys nor over a restart; \
             save what is needed, or make them ordinary ones first (`ALTER TABLE … SET LOGGED`)",
            seen.unlogged_tables, seen.unlogged_rows
        );
        findings.push(Finding::info(FindingCode::UnloggedTables, text));
    }
    if seen.unchecked_databases > 0 {
        let text = format!(
            "{} could not be checked for unlogged tables in time; any such table will be empty afterwards",
            counted(seen.unchecked_databases, "database", "databases")
        );
        findings.push(Finding::info(FindingCode::UnloggedUnknown, text));
    }
    if !seen.async_commits.is_empty() {
        let text = format!(
            "synchronous_commit is weaker than `on` for {}: a switchover keeps their commits, but a failover can lose the last ones",
            seen.async_commits.join(", ")
        );
        findings.push(Finding::info(FindingCode::AsyncCommits, text));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_transactions_are_warnings_that_can_be_overruled() {
        let seen = SessionsSeen {
            sessions: 3,
            long_transactions: 1,
            oldest_ms: 90_000,
            prepared: 1,
            prepared_names: vec!["order-7".into()],
            ..SessionsSeen::default()
        };
        let findings = session_findings(Ok(seen));
        assert!(blocked(&findings).contains("order-7") && blocked(&findings).contains("--accept-loss"));
        assert!(findings.iter().all(|finding| finding.severity == Severity::Warning));
        assert_eq!(session_findings(Ok(SessionsSeen::default())), []);
        assert_eq!(session_findings(Err("gone".into())).len(), 1);
    }

    #[test]
    fn unlogged_tables_are_reported_with_their_rows_and_block_nothing() {
        let seen = SessionsSeen { unlogged_tables: 2, unlogged_rows: 1000, ..SessionsSeen::default() };
        let findings = session_findings(Ok(seen));
        let [found] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!((found.code.as_str(), found.severity), ("unlogged_tables", Severity::Info));
        assert!(found.message.contains("2 unlogged tables with about 1000 rows"), "{found}");
    }
}
