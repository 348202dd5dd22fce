//! Passes the node's lease to the guard of a leader, which stops Postgres when the lease expires. If the lease is about to expire because
//! no controller is reachable, asks the other members to refuse elections for a limited time.

use super::Leases;
use crate::member_state::latest_reports::Reports;
use crate::network::calls::Call;
use crate::network::peers::{PeerAddress, Peers};
use futures::future::join_all;
use pgstead_agent::grants::HeldLease;
use pgstead_agent::lease::{Refusals, leads_under_lease, may_forget_lease, refusals_needed, renews_lease};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::LeaseEnforcement;
use pgstead_types::lease::{LeaseTimes, RefusalAnswer, RefusalRequest};
use pgstead_types::record::{ClusterRecord, EpochConfig, Record};
use pgstead_types::report::MemberReport;
use pgstead_types::report::service::STALLED_FLUSH;
use pgstead_types::{ClusterId, MemberId, Tick, Trouble};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the lease is checked without an event. Postgres may have started after the grant, or the lease may be about to expire.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long the leader waits for a member to agree to refuse elections. A slower member is busy or unreachable.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(1500);
/// A leader that cannot reach a controller asks a member to refuse elections for a limited time.
pub const REFUSE_ELECTIONS: Call<RefusalRequest, RefusalAnswer> = Call::new("/internal/refusal", ANSWER_TIME_MAX);

pub struct LeaseKeeper {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub consensus: Consensus<TokioRuntime>,
    pub instance: Arc<AnyInstance>,
    pub reports: Reports,
    pub peers: Peers,
    pub leases: Leases,
}

/// The conditions that have already been logged, so that each is logged only once.
#[derive(Default)]
struct Logged {
    not_enforced: Option<String>,
    alone: bool,
}

impl LeaseKeeper {
    /// Runs until the member leaves the record, or until `stop`.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut held = self.leases.watch();
        let mut record = self.consensus.watch_record();
        let mut logged = Logged::default();
        let mut asked_at: Option<Tick> = None;
        loop {
            let now = record.get();
            let Some(cluster) = now.clusters.get(&self.cluster).filter(|c| c.members.contains_key(&self.member)) else {
                return;
            };
            let lease = held.borrow_and_update().usable_at(now.revision);
            self.keep(&now, cluster, lease, &mut logged, &mut asked_at).await;
            let revision = now.revision;
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = held.changed() => if changed.is_err() { return },
                changed = record.wait_until(|next| next.revision != revision) => if changed.is_err() { return },
                () = crate::host::pace::next_beat(CHECK_EVERY) => {}
            }
        }
    }

    async fn keep(
        &self,
        record: &Record,
        cluster: &ClusterRecord,
        held: HeldLease,
        logged: &mut Logged,
        asked_at: &mut Option<Tick>,
    ) {
        let seen = self.reports.get(self.member);
        if leads_under_lease(cluster, self.member).is_none() {
            *logged = Logged::default();
            if seen.as_ref().is_some_and(|seen| may_forget_lease(cluster, seen)) {
                if let Err(error) = self.instance.forget_lease().await {
                    tracing::debug!(%error, member = %self.member, "the guard could not be told to forget a lease");
                }
                return;
            }
            if !renews_lease(cluster, self.member, self.instance.lease_end().is_some()) {
                return;
            }
        }
        let alone = cluster.config().is_some_and(EpochConfig::commits_without_standby);
        let counted = self.instance.lease_end();
        // Ignore a grant for a newer record than this node has: in that record, the member may no longer be the leader.
        if held.revision <= record.revision && held.end > Tick::now() && counted.is_none_or(|end| end < held.end) {
            self.count(cluster, held.end, alone, logged).await;
        }
        let times = record.base_lease();
        let Some(end) = self.instance.lease_end() else { return };
        let now = Tick::now();
        if end.since(now) > times.running_out() {
            *asked_at = None;
            logged.alone = false;
            return;
        }
        // While the leader's lease is about to expire, ask the other members to refuse elections, but only about once per second.
        if asked_at.is_some_and(|at| now.since(at) < times.refusal() / 6) {
            return;
        }
        *asked_at = Some(now);
        self.extend_by_refusals(record, cluster, seen, times, end, logged).await;
    }

    async fn count(&self, cluster: &ClusterRecord, end: Tick, alone: bool, logged: &mut Logged) {
        match self.instance.set_lease(end, alone).await {
            Ok(LeaseEnforcement::Enforced) => {
                if logged.not_enforced.take().is_some() {
                    tracing::info!(cluster = %cluster.spec.name, member = %self.member, "the guard is enforcing its lease");
                }
                self.reports.look_again(self.member);
            }
            Ok(LeaseEnforcement::NotEnforced { why }) => {
                if logged.not_enforced.as_ref() != Some(&why) {
                    tracing::debug!(cluster = %cluster.spec.name, member = %self.member, %why, "the guard is not enforcing a lease");
                    logged.not_enforced = Some(why);
                }
            }
            Err(error) => {
                tracing::warn!(cluster = %cluster.spec.name, member = %self.member, %error, "the guard could not be given a lease");
            }
        }
    }

    /// Extends the lease when no controller has answered for most of it. The leader may continue as long as enough members refuse
    /// elections, because no other leader can be elected then.
    async fn extend_by_refusals(
        &self,
        record: &Record,
        cluster: &ClusterRecord,
        seen: Option<MemberReport>,
        times: LeaseTimes,
        end: Tick,
        logged: &mut Logged,
    ) {
        // A node whose disk hangs may not even learn of a new controller. That one sees only standbys that hear their leader, and waits.
        if cluster.members.len() > 1 && cluster.may_act_unasked() && seen.as_ref().is_some_and(has_hung_disk) {
            return tracing::warn!(
                cluster = %cluster.spec.name, member = %self.member,
                "no controller is reachable and the disk hangs: the guard stops Postgres at the end of the lease"
            );
        }
        let Some(needed) = seen.and_then(|seen| refusals_needed(cluster, &seen)) else { return };
        let asked = Tick::now();
        let answers = needed.ask.iter().map(|member| self.ask(record, cluster, *member, &needed, times));
        let until: BTreeMap<MemberId, Tick> =
            join_all(answers).await.into_iter().flatten().map(|member| (member, asked + times.refusal())).collect();
        match needed.extended(&until).filter(|until| *until > end) {
            Some(until) => {
                if !logged.alone {
                    logged.alone = true;
                    tracing::warn!(
                        cluster = %cluster.spec.name, member = %self.member, epoch = %needed.epoch,
                        "no controller is reachable; continuing because enough members have promised to refuse \
                         elections"
                    );
                }
                let alone = cluster.config().is_some_and(EpochConfig::commits_without_standby);
                self.count(cluster, until, alone, logged).await;
            }
            None => tracing::warn!(
                cluster = %cluster.spec.name, member = %self.member, epoch = %needed.epoch,
                refuse = until.len(), needed = needed.enough, left_ms = end.since(Tick::now()).as_millis() as u64,
                "no controller is reachable and too few members refuse elections: the guard stops Postgres at the \
                 end of the lease"
            ),
        }
    }

    /// Asks one member to refuse elections. Returns its id if it agrees.
    async fn ask(
        &self,
        record: &Record,
        cluster: &ClusterRecord,
        member: MemberId,
        needed: &Refusals,
        times: LeaseTimes,
    ) -> Option<MemberId> {
        let to = PeerAddress::from(record.nodes.get(&cluster.members.get(&member)?.node)?);
        match self.peers.ask(&to, REFUSE_ELECTIONS, &needed.request(cluster, member, times)).await {
            Ok(RefusalAnswer::Refuses) => Some(member),
            Ok(RefusalAnswer::DoesNot { why }) => {
                tracing::info!(cluster = %cluster.spec.name, %member, %why, "a member does not refuse elections");
                None
            }
            Err(error) => {
                tracing::info!(cluster = %cluster.spec.name, %member, %error, "a member could not be asked to refuse elections");
                None
            }
        }
    }
}

/// False for a disk that is only full or slow: its Postgres still serves.
fn has_hung_disk(seen: &MemberReport) -> bool {
    seen.service.flushes_slower_than(STALLED_FLUSH)
        && seen.troubles.iter().any(|it| matches!(it, Trouble::Unwritable { .. }))
}
