//! A failover of `orders` in a healthy invented deployment, one phase at a time. The console's tests use it too.

use pgstead_api::Backend;
use pgstead_api::fake::Fake;
use pgstead_api::view::Phase;
use pgstead_types::record::event_data::Evidence;
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, EpochReason, MemberRecord, PossibleLoss};
use pgstead_types::report::{PostgresSeen, Upstream};
use pgstead_types::{Epoch, Finding, FindingCode, Lsn, Position, Timeline, WallTime};

const EPOCH: Epoch = Epoch(2);
const END_OF_WAL: Lsn = Lsn(0x16_B374_D848);

/// The host of `orders-1` falls silent, and `orders-2` takes over 2 s later.
pub struct Failover {
    pub silent_since: WallTime,
    pub possible_loss: Option<PossibleLoss>,
}

impl Failover {
    /// Records one phase. The phases must come in their order.
    pub fn enter(&self, fake: &Fake, phase: Phase) {
        let record = fake.record();
        let cluster = record.cluster_named("orders").expect("the deployment has two clusters or more");
        let members = Vec::from_iter(cluster.members.values());
        let position = |behind: u64| Position { timeline: Timeline(2), lsn: Lsn(END_OF_WAL.0 - behind) };
        let mut evidence = Evidence::default();
        let (after_ms, change) = match phase {
            Phase::Electing => {
                evidence.last_report_at = Some(self.silent_since);
                evidence.outage.last_served_at = Some(self.silent_since);
                let reason = EpochReason::NodeSilent;
                (1610, ClusterChange::BeginEpoch { epoch: EPOCH, reason, preferred: None, shutdown_checkpoint: None })
            }
            Phase::Chosen => {
                let promises = members.iter().skip(1).zip([0, 160, 51_200]);
                evidence.promises = promises.map(|(member, behind)| (member.id, position(behind))).collect();
                let (leader, mut sync_set) = (members[1].current(), cluster.configs[0].sync_set.clone());
                sync_set.members.remove(&leader);
                let (start, rebuild, possible_loss) = (position(0), Vec::new(), self.possible_loss);
                let timeline = Timeline(3);
                (
                    1690,
                    ClusterChange::Choose { epoch: EPOCH, leader, timeline, start, sync_set, rebuild, possible_loss },
                )
            }
            Phase::Promoted => {
                let (timeline, parent, system_identifier) = (Timeline(3), Timeline(2), "7411".into());
                let (epoch, fork_lsn, end_of_recovery) = (EPOCH, END_OF_WAL, END_OF_WAL);
                (
                    1840,
                    ClusterChange::NotePromotion {
                        epoch,
                        timeline,
                        parent,
                        fork_lsn,
                        end_of_recovery,
                        system_identifier,
                    },
                )
            }
            Phase::Confirmed => (2000, ClusterChange::Confirm { epoch: EPOCH }),
        };
        let (at, revision) = (WallTime(self.silent_since.0 + after_ms), cluster.revision);
        let command = Command::ChangeLeader { at, cluster: cluster.id, revision, change, evidence };
        fake.apply(&command).expect("the phases come in their order");
        report(fake, &fake.record().clusters[&cluster.id], &members, phase);
    }
}

fn report(fake: &Fake, cluster: &ClusterRecord, members: &[&MemberRecord], phase: Phase) {
    let mut state = fake.state();
    let Some(observed) = &mut state.observed else { return };
    let (old, new) = (members[0], members[1]);
    if phase == Phase::Electing {
        observed.nodes.entry(old.node).and_modify(|seen| (seen.reachable, seen.silent_ms) = (false, Some(1900)));
        observed.members.entry(old.id).and_modify(|seen| (seen.reachable, seen.age_ms) = (false, 1900));
        let message = format!("{} is not streaming: its node does not report", old.name);
        observed
            .findings
            .push(Finding::warning(FindingCode::NotStreaming, message).on_cluster(cluster.id).on_member(old.id));
    }
    let mut promoted = observed.members[&old.id].report.postgres.clone();
    if let PostgresSeen::Primary(primary) = &mut promoted {
        (primary.epoch, primary.timeline) = (Some(EPOCH), Timeline(3));
        primary.sync_set = cluster.config().map(|config| config.sync_set.clone());
        primary.senders.retain(|sender| sender.incarnation != Some(new.current()));
    }
    for (index, member) in members.iter().enumerate().skip(1) {
        let Some(seen) = observed.members.get_mut(&member.id) else { continue };
        seen.report.promised = EPOCH;
        match (&mut seen.report.postgres, phase, index) {
            (postgres, Phase::Promoted, 1) => *postgres = promoted.clone(),
            (PostgresSeen::Standby(standby), Phase::Promoted, 2)
            | (PostgresSeen::Standby(standby), Phase::Confirmed, _) => {
                standby.upstream = Some(Upstream::of(new.id, EPOCH));
            }
            _ => {}
        }
    }
}
