//! Lets one change at a time claim CPU and memory, so that two requests cannot both take the last room.

use pgstead_types::Tick;
use pgstead_types::record::{Command, Record};
use std::sync::Arc;
use std::time::Duration;

/// By then Raft has committed an entry, or its leader has stepped down.
const UNSETTLED_FOR: Duration = Duration::from_secs(60);

/// The lock is held from the check until the record has answered.
pub type Admissions = Arc<tokio::sync::Mutex<Admitted>>;

#[derive(Default)]
pub struct Admitted {
    /// The Raft term in which this node has confirmed that it has applied the entries of all earlier controllers.
    pub confirmed_term: Option<u64>,
    /// Proposals without an answer, because time ran out or the client left. Raft may still commit them.
    pub unsettled: Vec<(Tick, Command)>,
}

impl Admitted {
    /// The record as it will be if all unsettled proposals are committed.
    pub fn foresee(&mut self, record: &Record, now: Tick) -> Record {
        let mut foreseen = record.clone();
        // The record refuses a command that it has already applied.
        self.unsettled.retain(|(at, command)| now.since(*at) < UNSETTLED_FOR && foreseen.apply(command).is_ok());
        foreseen
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake::{APP, record};
    use pgstead_types::record::ClusterChange;
    use pgstead_types::resources::Cpus;
    use pgstead_types::spec::ClusterSpec;
    use pgstead_types::{OperationId, WallTime};

    #[test]
    fn a_proposal_without_an_answer_holds_its_room_until_it_is_applied_or_expires() {
        let before = Record { form: pgstead_types::record::FLEET, ..record() };
        let held = &before.clusters[&APP];
        let spec = Box::new(ClusterSpec { cpu: Some(Cpus(500)), ..held.spec.clone() });
        let change = ClusterChange::UpdateSpec { operation: OperationId::from_u128(77), spec, consumer_password: None };
        let command = Command::ChangeCluster { at: WallTime(0), cluster: APP, revision: held.revision, change };
        let admitted = || Admitted { confirmed_term: None, unsettled: vec![(Tick::default(), command.clone())] };

        let mut waiting = admitted();
        let after = waiting.foresee(&before, Tick::from_millis(5000));
        assert_eq!(after.clusters[&APP].reservation().cpu, Cpus(500));
        assert!(waiting.foresee(&after, Tick::from_millis(6000)) == after && waiting.unsettled.is_empty());
        assert!(admitted().foresee(&before, Tick::from_millis(60_000)) == before);
    }
}
