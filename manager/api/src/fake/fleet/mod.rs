//! A fake deployment of any size, healthy or in trouble, for status pages and their tests.

mod layout;
mod record;
mod reports;

pub use layout::{Fleet, FleetState};

use super::Fake;
use super::sample::node;
use crate::backend::RaftSeen;
use std::sync::Arc;

impl Fleet {
    /// The node that is the controller while there is a quorum: `db2`, or `db1` among fewer than three hosts.
    pub fn build(&self) -> Arc<Fake> {
        let (fake, mut record) = (Fake::new(self.controller() as u128), record::of(self));
        let observed = reports::of(self, &record);
        record::note_trouble(self, &mut record, &observed.findings);
        let has_quorum = self.state != FleetState::NoQuorum;
        {
            let mut state = fake.state();
            state.controller = has_quorum.then(|| node(self.controller() as u128));
            state.observed = has_quorum.then_some(observed);
            state.lines.matrix = reports::lines(self);
            state.raft = RaftSeen {
                voters: self.voters().into_iter().map(|host| node(host as u128)).collect(),
                no_quorum: (!has_quorum).then(|| self.missing_voters()),
            };
        }
        *fake.record.lock().expect("no test panics while it holds the record") = Arc::new(record);
        fake
    }

    fn missing_voters(&self) -> String {
        let voters = self.voters();
        let others = voters.iter().filter(|host| **host != self.controller());
        let missing: Vec<String> = others.take(voters.len() / 2 + 1).map(|host| format!("db{host}")).collect();
        format!("{} of {} voters do not answer: {}", missing.len(), voters.len(), missing.join(", "))
    }
}
