//! Builds a member's report from the current state of its volume, data directory, Postgres and notes. Earlier reports are not used.

use super::checks::taken_data::TakenData;
use super::is_steady;
use super::upkeep::setting_overrides;
use crate::member_state::durable_notes::Notes;
use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, LeaseSeen, MemberReport, PostgresSeen};
use pgstead_types::{MemberId, Tick};

pub struct Observer {
    member: MemberId,
    session: u64,
    /// The pid of the standby's WAL receiver, whose exit wakes the member's task.
    receiver: Option<i32>,
    unsettled: bool,
    taken_data: TakenData,
}

impl Observer {
    pub fn new(member: MemberId, session: u64) -> Self {
        Self { member, session, receiver: None, unsettled: true, taken_data: TakenData::default() }
    }

    pub async fn observe(
        &mut self,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        notes: &mut Notes,
        volume_present: bool,
    ) -> MemberReport {
        let mut data = self.data(instance, cluster, notes, volume_present).await;
        let kept = instance.abandoned_incarnations().unwrap_or_else(|error| {
            if cluster.departed.contains_key(&self.member) {
                data = DataSeen::Foreign {
                    why: format!("the data kept next to it cannot be read: {}", crate::error_chain::chain(&error)),
                };
            }
            Default::default()
        });
        // Look for settings made with `ALTER SYSTEM` before probing Postgres. If one has overridden `synchronous_standby_names`, the probe
        // then reports no sync set.
        let overrides = setting_overrides::observe(instance, cluster, self.member, &data, notes).await;
        let postgres = instance.probe().await;
        let leads = cluster.deleted().is_none() && cluster.leadership.leader() == Some(self.member);
        let stopped = instance.last_stop(&postgres).filter(|_| leads);
        let receiving = matches!(&postgres, PostgresSeen::Standby(standby) if standby.receiver.is_some());
        self.receiver = match (receiving, self.receiver) {
            (true, Some(known)) => Some(known),
            (true, None) => instance.receiver_pid().await,
            (false, _) => None,
        };
        let oldest_log = match &data {
            DataSeen::Present(_) => instance.oldest_wal().await,
            _ => None,
        };
        let noted = notes.get();
        let mut report = MemberReport {
            cluster: cluster.id,
            member: self.member,
            revision: cluster.revision,
            volume_present,
            volume_size: None,
            wal_volume_size: None,
            data,
            lacks_checksums: false,
            service: Default::default(),
            marks: None,
            lost: None,
            promised: noted.promised,
            // A promise's WAL position is valid only for the promised epoch, in which the standby has received no further WAL.
            answer: noted.answer.filter(|answer| answer.epoch == noted.promised),
            fetched: noted.fetch.filter(|fetch| fetch.done).map(|fetch| fetch.epoch),
            postgres,
            restarts: noted.restarts,
            checkpointed: noted.checkpointed,
            rest: None,
            set_by: noted.set_by,
            lease: instance.lease_end().map(|end| LeaseSeen {
                remaining_ms: u64::try_from(end.since(Tick::now()).as_millis()).unwrap_or(u64::MAX),
            }),
            stopped,
            refusing: None,
            working: None,
            oldest_log,
            settings: None,
            overrides,
            slots: None,
            objects: None,
            limits: None,
            conversion: None,
            session: self.session,
            kept,
            troubles: Vec::new(),
            findings: Vec::new(),
            following: None,
            trust_serial: 0,
        };
        self.taken_data.add_to(&mut report, instance, cluster).await;
        if cluster.spec.is_in_vm() {
            super::checks::oversized_report::bound(&mut report);
        }
        let stays_down = (cluster.deleted().is_some() || cluster.is_asleep() || cluster.stays_down(self.member))
            && matches!(report.postgres, PostgresSeen::Down { .. });
        self.unsettled = !stays_down && !is_steady(&report);
        report
    }

    async fn data(
        &self,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        notes: &mut Notes,
        volume_present: bool,
    ) -> DataSeen {
        // Around an upgrade's conversion, the record's system identifier may belong to the other major version.
        let expected =
            cluster.system_identifier.as_deref().filter(|_| instance.config().major == cluster.postgres_major);
        let seen = match volume_present {
            true => instance.data_seen(expected).await,
            false => DataSeen::Absent,
        };
        match (&seen, notes.get().complete) {
            (DataSeen::Present(identity), noted) if noted != Some(identity.incarnation) => {
                let incarnation = identity.incarnation;
                // Save in the member's notes that its data is complete, before it can acknowledge commits. If the data is missing later, it
                // is then known to be lost.
                if let Err(error) = notes.change(|noted| noted.complete = Some(incarnation)) {
                    tracing::error!(%error, member = %self.member, "cannot save the member's state; is the disk of data_dir full?");
                    return DataSeen::Foreign { why: format!("the node cannot save the member's state: {error}") };
                }
                seen
            }
            (DataSeen::Absent, Some(incarnation)) => DataSeen::Lost { incarnation },
            _ => seen,
        }
    }

    pub fn receiver_pid(&self) -> Option<i32> {
        self.receiver
    }
    /// Notes that the WAL receiver has exited. The next probe finds its successor, if there is one.
    pub fn receiver_ended(&mut self) {
        self.receiver = None;
        self.unsettled = true;
    }
    /// Notes that a step has changed the member, so that the next probe comes soon.
    pub fn forget_probe(&mut self) {
        self.unsettled = true;
    }
    pub fn is_unsettled(&self) -> bool {
        self.unsettled
    }
}
