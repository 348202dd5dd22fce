//! Simulates the members of every cluster but the first: the forks, copies and drills that operations make. The real agent decides for
//! them, and their hosts' faults hit them. They have no clients, so their Postgres is simple: `member` has it.

mod member;

use crate::wal::{Wal, WalContent};
use crate::world::{CLUSTER, Event, World, node_id};
use member::{Feeder, Member};
use pgstead_agent::Action;
use pgstead_types::backups::{BackupsSeen, RestoreEnd};
use pgstead_types::objects::ObjectsSeen;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::following::SourceProblem;
use pgstead_types::report::{CleanStop, ClientAccess, MemberReport, PostgresSeen, ReceiverSeen, SenderSeen};
use pgstead_types::settings::SettingsSeen;
use pgstead_types::upgrades::{Handover, UpgradeStage};
use pgstead_types::{ClusterId, Incarnation, MemberId};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Others {
    members: BTreeMap<MemberId, Member>,
    /// The WAL of each snapshot, by the member that starts from it.
    snapshots: BTreeMap<MemberId, Wal>,
    ids: u128,
}

impl Others {
    /// An id for a cluster, a member or a volume. Like real ones, they sort by time.
    pub fn next_id(&mut self) -> u128 {
        self.ids += 1;
        (1 << 64) + self.ids
    }

    pub fn keep_snapshot(&mut self, first: MemberId, wal: Wal) {
        self.snapshots.insert(first, wal);
    }

    pub fn crash_on(&mut self, machine: usize) {
        self.members.values_mut().filter(|member| member.machine == machine).for_each(Member::crash);
    }

    pub fn wal_of(&self, member: MemberId) -> Option<&Wal> {
        self.members.get(&member)?.wal.as_ref()
    }

    /// Whether a primary of the cluster admits clients, and has the standbys that a commit needs.
    pub fn commits_in(&self, cluster: ClusterId) -> bool {
        let members = self.members.values().filter(|member| member.seen.cluster == cluster);
        members.filter_map(|member| member.seen.as_primary()).any(|primary| {
            let needed = primary.sync_set.as_ref().map_or(0, |set| usize::from(set.needed));
            // The lease of a primary that commits alone is not modelled.
            primary.access == ClientAccess::Open && (1..=primary.senders.len()).contains(&needed)
        })
    }

    /// The results of the drills among a node's members.
    pub fn backups_seen(&self, members: &[MemberReport]) -> BackupsSeen {
        let mut seen = BackupsSeen::default();
        let has_ended = |report: &&MemberReport| self.members.get(&report.member).is_some_and(|it| it.is_drilled);
        let end = |report: &MemberReport| (report.cluster, RestoreEnd { took_ms: 1, failure: None });
        seen.ended.extend(members.iter().filter(has_ended).map(end));
        seen
    }
}

/// Adds the facts that a node's upkeep reports for any member: certificates, passwords and the steps of an upgrade. None of them fails.
pub(crate) fn add_progress(record: &Record, cluster: &ClusterRecord, seen: &mut MemberReport) {
    seen.trust_serial = record.trust.serial;
    let sets_passwords = !cluster.secrets.roles.waiting.is_empty() && seen.as_primary().is_some();
    seen.objects = sets_passwords.then(|| ObjectsSeen { revision: cluster.revision, ..ObjectsSeen::default() });
    if let Some((upgrade, copy)) = record.running_upgrade_of(cluster.id).and_then(|it| Some((it, it.copy?))) {
        let conversion = seen.conversion.get_or_insert_default();
        conversion.handover = Some(Handover { copy, stage: upgrade.stage, slots: Vec::new(), obstacles: Vec::new() });
        conversion.is_analyzed = upgrade.stage == UpgradeStage::Analyzing;
    }
}

impl World {
    /// One round of a daemon for its members of other clusters. It adds their reports.
    pub(crate) fn check_others(&mut self, n: usize, reports: &mut Vec<MemberReport>) {
        let record = self.raft.record(n);
        if record.clusters.keys().all(|id| *id == CLUSTER) {
            return;
        }
        for (cluster, held) in record.held_on(node_id(n)).filter(|(cluster, _)| cluster.id != CLUSTER) {
            self.others.members.entry(held.id).or_insert_with(|| Member::new(cluster.id, held.id, n));
            self.stream_in(cluster);
            let report = self.observe_other(&record, cluster, held.id);
            match pgstead_agent::decide(cluster, held.id, &report).action {
                Some(action) => self.act_on_other(cluster, held.id, action),
                None => self.other(held.id).began = None,
            }
            reports.push(report);
        }
    }

    fn other(&mut self, id: MemberId) -> &mut Member {
        self.others.members.get_mut(&id).expect("a member exists from its node's first look on")
    }

    fn observe_other(&mut self, record: &Record, cluster: &ClusterRecord, id: MemberId) -> MemberReport {
        let member = &self.others.members[&id];
        let (session, versions) = (self.session(member.machine), self.versions_seen(cluster, member.minor));
        let member = self.other(id);
        member.observe(cluster);
        let mut report = member.seen.clone();
        let runs = !matches!(report.postgres, PostgresSeen::Down { .. });
        report.session = session.unwrap_or_default();
        report.settings =
            runs.then(|| SettingsSeen { loaded: true, versions: Some(versions), ..SettingsSeen::default() });
        add_progress(record, cluster, &mut report);
        report
    }

    /// Executes an action at once. Only copies and conversions take time.
    fn act_on_other(&mut self, cluster: &ClusterRecord, id: MemberId, action: Action) {
        let (n, now, minor) = (self.other(id).machine, self.now, self.minor_at_start(cluster));
        let step = action.step();
        if matches!(
            action,
            Action::Clone { .. } | Action::Rewind { .. } | Action::InitDatabase { .. } | Action::Convert
        ) {
            let (time, session) = (self.later.ms(20, 600), self.session(n).unwrap_or_default());
            match self.other(id).began.filter(|(running, _)| *running == step) {
                Some((_, end)) if now >= end => {}
                Some(_) => return,
                None => {
                    self.other(id).began = Some((step, now + time));
                    return self.after(time, Event::Probe { node: n, session });
                }
            }
        }
        match action {
            Action::InitDatabase { .. } if self.other(id).is_drilled => return,
            Action::AdoptData { incarnation } => {
                let wal = self.others.snapshots.get(&id).cloned();
                self.other(id).take_data(incarnation, cluster.postgres_major, wal);
            }
            Action::Clone { incarnation, from, .. } | Action::Rewind { incarnation, from, .. } => {
                let source = self.feeder(&self.others.members[&id], incarnation, from, None);
                let Some((_, wal, count, major)) = source else { return };
                let wal = wal.first(count);
                self.other(id).take_data(incarnation, major, Some(wal));
            }
            Action::StopCleanly { .. } if self.other(id).seen.as_primary().is_some() => {
                let wal = self.other(id).wal.get_or_insert_default();
                let end = wal.position(wal.len());
                wal.write(end.timeline.0, WalContent::ShutdownCheckpoint);
                self.stream_in(cluster);
                let clean = Some(CleanStop { timeline: end.timeline, checkpoint: end.lsn });
                self.other(id).seen.postgres = PostgresSeen::Down { clean };
            }
            action => self.other(id).execute(cluster, action, minor),
        }
        self.other(id).began = None;
        self.count(crate::coverage::of_step(step));
        self.say(format!("other     {} on n{}: {step}", cluster.spec.name, n + 1));
        self.touch(n);
    }

    /// The server that `to` gets WAL from if it names `from`, with that WAL, its flushed length and its major version. A head that names
    /// itself means the simulated cluster's leader. A copy has no `stream`, whose epoch a leader must serve.
    fn feeder(
        &self,
        to: &Member,
        incarnation: Incarnation,
        from: MemberId,
        stream: Option<pgstead_types::Epoch>,
    ) -> Option<(Feeder, &Wal, usize, u16)> {
        let is_connected = |m: usize| {
            let n = to.machine;
            let is_cut = !self.reaches(n, m) || !self.reaches(m, n) || self.cut_postgres.contains(&(n, m));
            !is_cut && self.machines[m].powered && !self.machines[m].frozen && !self.machines[n].frozen
        };
        if from != incarnation.member {
            let source = self.others.members.get(&from).filter(|source| is_connected(source.machine))?;
            let admits = match &source.seen.postgres {
                PostgresSeen::Primary(it) => {
                    it.admitted.contains(&incarnation) && stream.is_none_or(|of| it.epoch == Some(of))
                }
                PostgresSeen::Standby(it) => it.relays_to.contains(&incarnation),
                _ => false,
            };
            let (wal, major) = (source.wal.as_ref()?, source.seen.identity()?.postgres_major);
            return admits.then_some((Feeder::Other(from), wal, wal.len(), major));
        }
        let last = if let Some(Feeder::Leader(m)) = to.feeder { Some(m) } else { None };
        let m = self.leader().or(last).filter(|m| is_connected(*m))?;
        let data = self.machines[m].data()?;
        let sends = match &self.machines[m].run {
            Some(run) => run.is_primary() && run.postmaster && !run.hung && run.admitted.contains(&incarnation),
            // A clean shutdown sends the last WAL to every standby that was connected.
            None => last == Some(m) && data.clean.is_some(),
        };
        sends.then_some((Feeder::Leader(m), &data.wal, data.flushed, self.cluster()?.postgres_major))
    }

    /// Connects each standby of the cluster that its upstream admits, and gives it the new WAL. The head goes first.
    fn stream_in(&mut self, cluster: &ClusterRecord) {
        let head = cluster.leadership.head();
        let others = cluster.members.keys().copied().filter(|id| Some(*id) != head);
        let mut senders = Vec::new();
        for id in head.into_iter().chain(others) {
            senders.extend(self.stream_to(id));
        }
        for id in cluster.members.keys() {
            let Some(member) = self.others.members.get_mut(id) else { continue };
            let PostgresSeen::Primary(primary) = &mut member.seen.postgres else { continue };
            let own = Vec::from_iter(senders.extract_if(.., |(from, _)| from == id).map(|(_, sender)| sender));
            if primary.senders != own {
                primary.senders = own;
                let n = member.machine;
                self.touch(n);
            }
        }
    }

    /// Returns the sender, if another member of the cluster sends the WAL.
    fn stream_to(&mut self, id: MemberId) -> Option<(MemberId, SenderSeen)> {
        let member = self.others.members.get(&id)?;
        let (own, data) = (member.wal.as_ref()?, member.seen.identity()?);
        let (upstream, incarnation) = (member.seen.as_standby()?.upstream?, data.incarnation);
        let source = self.feeder(member, incarnation, upstream.source(), Some(upstream.epoch));
        let (feeder, more, problem) = match source.filter(|(.., major)| *major == data.postgres_major) {
            Some((feeder, wal, count, _))
                if own.len() <= count && wal.records().get(own.len() - 1) == own.records().last() =>
            {
                (Some(feeder), wal.records()[own.len()..count].to_vec(), None)
            }
            Some((_, wal, count, _)) => {
                (None, Vec::new(), SourceProblem::between(&own.history(own.len()), wal.history(count)))
            }
            None => (None, Vec::new(), Some(SourceProblem::Unavailable { why: "it does not answer".into() })),
        };
        let member = self.other(id);
        let (n, has_changed) = (member.machine, std::mem::replace(&mut member.feeder, feeder) != feeder);
        member.problem = problem.filter(|_| upstream.source() == id);
        if let PostgresSeen::Standby(standby) = &mut member.seen.postgres {
            standby.receiver = feeder.map(|_| ReceiverSeen { streaming: true, silent_ms: 0 });
        }
        let wal = member.wal.as_mut()?;
        wal.extend(&more);
        let flushed = Some(wal.lsn(wal.len()));
        if has_changed || more.last().is_some_and(|record| record.what == WalContent::ShutdownCheckpoint) {
            self.touch(n);
        }
        let Some(Feeder::Other(from)) = feeder else { return None };
        let (name, incarnation) = (incarnation.to_string(), Some(incarnation));
        Some((from, SenderSeen { name, incarnation, streaming: true, flushed, replayed: flushed }))
    }
}
