//! Decides whether the leader is lost: its Postgres has exited or hangs, its node is disconnected or silent, or its standbys cannot
//! reach it. Only an exit that its own node reports needs no standby as a witness.

use super::patience::{self, Proof};
use super::{leader_isolation, lease, service};
use crate::memory::Memory;
use crate::observed::{Observed, Presence, witnesses};
use crate::timeouts::Policy;
use pgstead_types::patience::Wait;
use pgstead_types::record::{ClusterRecord, EpochReason, MemberRecord};
use pgstead_types::report::{PostgresSeen, PrimarySeen};
use pgstead_types::text::counted;
use pgstead_types::{Finding, FindingCode, MemberId, Tick, Trouble};

/// The controller's conclusion about the leader of a promoted or confirmed epoch.
pub(crate) enum LeaderSeen<'a> {
    /// A fresh report shows the leader as the primary of this epoch.
    Runs(&'a PrimarySeen),
    /// There is not enough evidence yet to treat the leader as lost. The controller decides again at `until`.
    Unsure {
        until: Option<Tick>,
        finding: Finding,
    },
    Lost {
        reason: EpochReason,
        finding: Finding,
    },
}

/// The cluster's leader, if an inquiry may end the wait for its silent host. Promises must fence it: a leader that commits alone is
/// waited for by fixed times. A microVM answers a probe too slowly for its silence to mean anything.
pub fn leader_replaceable_early(cluster: &ClusterRecord) -> Option<&MemberRecord> {
    let is_fenced = !lease::is_asynchronous(cluster) && cluster.config()?.sync_set.needed > 0;
    cluster.leader().filter(|_| is_fenced && cluster.is_confirmed() && !cluster.spec.is_in_vm())
}

pub(crate) fn leader_seen<'a>(
    cluster: &ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> LeaderSeen<'a> {
    let Some(member) = cluster.members.get(&leader) else {
        return LeaderSeen::Unsure {
            until: None,
            finding: Finding::error(FindingCode::NoLeaderMember, "the leader is no member"),
        };
    };
    let name = &member.name;
    let standbys = witnesses(cluster, observed, policy, leader);
    let about = |finding: Finding| finding.on_cluster(cluster.id).on_member(leader).on_node(member.node);
    let is_found_silent = observed.silence_of(member.node).is_some();
    let is_unheard = standbys.connected == 0 && standbys.disconnected > 0;
    let ends_wait = is_found_silent && is_unheard && leader_replaceable_early(cluster).is_some();
    let presence = match observed.presence_by_reports(member.node, policy) {
        Presence::Fresh | Presence::Doubtful { .. } if ends_wait => observed.presence(member.node, policy),
        Presence::Fresh if is_found_silent => {
            let left = policy.suspicion.saturating_sub(observed.report_age(cluster, leader));
            Presence::Doubtful { until: (observed.now + left).max(observed.since + policy.suspicion) }
        }
        // The leader's host may have fallen silent together with the last controller. Its standbys know.
        Presence::Doubtful { .. } if !observed.nodes.contains_key(&member.node) => {
            let until = match observed.predecessor.filter(|(node, _)| *node == member.node && is_unheard) {
                Some((_, heard)) => (heard + policy.suspicion).min(observed.since + policy.first_report),
                None => observed.since + policy.first_report,
            };
            if observed.now >= until {
                Presence::Silent { since: observed.since }
            } else {
                Presence::Doubtful { until }
            }
        }
        presence => presence,
    };
    if presence != Presence::Fresh {
        memory.cut = None;
    }
    match presence {
        Presence::Fresh => {}
        Presence::Doubtful { until } => {
            let finding = Finding::info(
                FindingCode::LeaderDoubtful,
                format!("the node of leader {name} has not been heard for a moment"),
            );
            return LeaderSeen::Unsure { until: Some(until), finding: about(finding) };
        }
        Presence::Gone | Presence::Silent { .. } => {
            let (reason, what) = match presence {
                Presence::Silent { .. } => (EpochReason::NodeSilent, "is silent"),
                _ => (EpochReason::NodeLost, "has closed its connections"),
            };
            if standbys.connected > 0 && !only_neighbours_are_connected(cluster, observed, policy, leader) {
                let text = format!(
                    "the node of leader {name} {what}, but {} of its standbys hear its Postgres: no failover; look at its daemon, and at its network path to the controller",
                    standbys.connected
                );
                let until = standbys.next.map(|left| observed.now + left);
                return LeaderSeen::Unsure {
                    until,
                    finding: about(Finding::warning(FindingCode::DaemonUnreachable, text)),
                };
            }
            if standbys.disconnected == 0 {
                let consequence = match cluster.members.len() {
                    1 => "the cluster has no other member to take over",
                    _ => "no standby is here to say whether its Postgres runs",
                };
                let text = format!("the node of leader {name} {what}, and {consequence}");
                return LeaderSeen::Unsure {
                    until: None,
                    finding: about(Finding::error(FindingCode::NoWitness, text)),
                };
            }
            let proof = if ends_wait { Proof::Inquiry } else { Proof::Reports };
            if let Some(until) = patience::awaited_until(observed, policy, member.node, proof) {
                let wait = Wait::of(policy.patience.unwrap_or_default());
                let text = format!("the node of leader {name} is silent; it may have paused, and gets {wait}");
                return LeaderSeen::Unsure {
                    until: Some(until),
                    finding: about(Finding::info(FindingCode::LeaderDoubtful, text)),
                };
            }
            let text = format!(
                "the node of leader {name} {what}, and {} nothing of its Postgres",
                counted(standbys.disconnected, "standby hears", "standbys hear")
            );
            return LeaderSeen::Lost { reason, finding: about(Finding::error(FindingCode::LeaderLost, text)) };
        }
    }
    let Some(report) = observed.last(cluster, leader) else {
        let text = format!("the node of leader {name} reports no such member");
        return LeaderSeen::Unsure {
            until: None,
            finding: about(Finding::warning(FindingCode::MemberUnreported, text)),
        };
    };
    match &report.postgres {
        PostgresSeen::Primary(primary) if primary.epoch == Some(cluster.epoch) => {
            memory.hung = None;
            lease::note_flushed(cluster, primary, memory);
            check_isolation(cluster, observed, policy, memory, leader, primary)
        }
        PostgresSeen::Primary(_) | PostgresSeen::Standby(_) | PostgresSeen::Down { .. } | PostgresSeen::Starting => {
            let text = format!("the Postgres of leader {name} has ended");
            LeaderSeen::Lost {
                reason: EpochReason::PostgresEnded,
                finding: about(Finding::error(FindingCode::LeaderEnded, text)),
            }
        }
        PostgresSeen::Unresponsive { why } if standbys.connected == 0 && standbys.disconnected > 0 => {
            let text = format!("the Postgres of leader {name} does not answer ({why}) and no standby hears from it");
            let until = *memory.hung.get_or_insert(observed.now) + policy.mute_patience;
            if observed.now < until {
                let finding = about(Finding::warning(FindingCode::LeaderUnresponsive, text));
                return LeaderSeen::Unsure { until: Some(until), finding };
            }
            LeaderSeen::Lost {
                reason: EpochReason::PostgresEnded,
                finding: about(Finding::error(FindingCode::LeaderEnded, text)),
            }
        }
        // The standbys replay the lock, and a failover would only end the sessions that still work.
        PostgresSeen::Unresponsive { .. }
            if let Some(finding) = service::lock_finding(cluster, member, &report.service) =>
        {
            memory.hung = None;
            LeaderSeen::Unsure { until: standbys.next.map(|left| observed.now + left), finding }
        }
        // A daemon that restarts has no session left, and cannot open one. No successor could be promoted without a login either.
        PostgresSeen::Unresponsive { why } if service::all_refuse_logins(cluster, observed, policy, leader) => {
            memory.hung = None;
            let text = format!(
                "the node of leader {name} cannot log in ({why}). The standbys refuse logins too, so no failover follows"
            );
            let finding = about(Finding::warning(FindingCode::LeaderUnresponsive, text));
            LeaderSeen::Unsure { until: standbys.next.map(|left| observed.now + left), finding }
        }
        // WAL senders keep running while backends hang on a disk or a lock. A standby that still receives messages therefore does not
        // prove that commits work.
        PostgresSeen::Unresponsive { why } => {
            let since = *memory.hung.get_or_insert(observed.now);
            let until = since + policy.hung_patience;
            let text = format!("the Postgres of leader {name} does not answer its node: {why}");
            // Any reachable standby is enough to replace a hung leader, even a cascaded one that is no witness.
            // Without any, the leader is restarted. Its node waits longer before it calls Postgres hung.
            let is_alone = || {
                let runs = |other: MemberId| {
                    let report = observed.fresh(cluster, other, policy);
                    report.is_some_and(|report| !matches!(report.postgres, PostgresSeen::Down { .. }))
                };
                report.troubles.iter().any(|trouble| matches!(trouble, Trouble::Hung { .. }))
                    && !cluster.members.keys().any(|other| *other != leader && runs(*other))
            };
            if observed.now >= until && (standbys.connected + standbys.inconclusive > 0 || is_alone()) {
                let finding = about(Finding::error(FindingCode::LeaderHung, text));
                return LeaderSeen::Lost { reason: EpochReason::PostgresHung, finding };
            }
            // Once the unresponsive leader's timeout has passed and no standby is in contact, only a new report can show that the leader is
            // lost. The controller then needs no timer.
            let patience = (until > observed.now).then_some(until);
            let next = standbys.next.map(|left| observed.now + left).into_iter().chain(patience).min();
            LeaderSeen::Unsure { until: next, finding: about(Finding::warning(FindingCode::LeaderUnresponsive, text)) }
        }
    }
}

/// Whether the whole sync set has lost contact with a leader that has neighbours (standbys in its own zone or region). Their contact does
/// not help, because they acknowledge no commits.
fn only_neighbours_are_connected(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> bool {
    let set = cluster.config().map(|config| &config.sync_set).filter(|set| set.needed > 0);
    !observed.neighbours(cluster, leader).is_empty()
        && set.is_some_and(|set| {
            leader_isolation::disconnected_standbys(cluster, observed, policy, leader, set).count() == set.members.len()
        })
}

/// Treats a running leader as lost if its reachable standbys cannot connect to it. A failover is preferred to degraded durability.
fn check_isolation<'a>(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    primary: &'a PrimarySeen,
) -> LeaderSeen<'a> {
    // Until the epoch is confirmed, disconnected standbys need not mean that the leader is isolated. The `promotion` module handles that
    // case.
    if !cluster.is_confirmed() {
        return LeaderSeen::Runs(primary);
    }
    let Some(set) = leader_isolation::loaded_sync_set(cluster, primary) else { return LeaderSeen::Runs(primary) };
    // A standby that asks for removed WAL cannot stream from this leader, however good the line is. It waits for its rebuild.
    let disconnected: Vec<_> = leader_isolation::disconnected_standbys(cluster, observed, policy, leader, set)
        .filter(|member| super::health::lacks_wal(cluster, observed, policy, member.id).is_none())
        .filter(|member| !service::receiver_awaits_disk(cluster, observed, policy, member.id))
        .collect();
    // With `n` standbys in the sync set, commits stop only when `n - k + 1` are disconnected. With fewer, the leader is not replaced.
    if set.needed == 0 || disconnected.len() < set.promises_needed() {
        memory.cut = None;
        return LeaderSeen::Runs(primary);
    }
    let since = *memory.cut.get_or_insert(observed.now)
        + leader_isolation::time_on_disk(cluster, observed, policy, &disconnected);
    // Meanwhile the controller goes on with its other work, which may bring a sound standby back.
    if observed.now < since {
        return LeaderSeen::Runs(primary);
    }
    let until = since + policy.cut_patience;
    // If no other member can be elected, a new epoch would only stop the replication that still works.
    if observed.now >= until && !leader_isolation::another_could_lead(cluster, observed, policy, leader) {
        return LeaderSeen::Runs(primary);
    }
    // Reports of different nodes are not from the same instant. The leader's may confirm the epoch before a standby's shows its new
    // connection, and a standby's may show a crash before the leader's does. The error waits until each node has reported again.
    let shown = until.min(since + policy.suspicion + policy.first_stream);
    if observed.now < shown {
        let text = "the standbys have reported no connection to the leader for a moment";
        let finding = Finding::info(FindingCode::LeaderDoubtful, text).on_cluster(cluster.id).on_member(leader);
        return LeaderSeen::Unsure { until: Some(shown), finding };
    }
    let finding = leader_isolation::finding(cluster, leader);
    if observed.now >= until {
        LeaderSeen::Lost { reason: EpochReason::CutFromStandbys, finding }
    } else {
        LeaderSeen::Unsure { until: Some(until), finding }
    }
}
