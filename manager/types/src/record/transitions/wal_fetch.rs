//! Records an order to copy WAL between two members during an election, when the member with the most WAL is unhealthy or never leads.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::Incarnation;
use crate::record::Refusal;
use crate::record::refusal::conflict;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{Leadership, LogFetch};

impl ClusterRecord {
    /// The order to copy WAL in the open election, if any.
    pub fn fetch(&self) -> Option<&LogFetch> {
        let electing = matches!(self.leadership, Leadership::Electing { .. });
        self.fetch.as_ref().filter(|fetch| electing && fetch.epoch == self.epoch)
    }

    pub(crate) fn order_fetch(&mut self, fetch: LogFetch, outcome: &mut Outcome) -> Result<(), Refusal> {
        if fetch.epoch != self.epoch {
            return Err(Refusal::StaleEpoch { asked: fetch.epoch, found: self.epoch });
        }
        if !matches!(self.leadership, Leadership::Electing { .. }) {
            return Err(conflict("WAL is fetched only while an election is open"));
        }
        if self.fetch().is_some() {
            return Err(conflict("WAL has already been fetched in this epoch"));
        }
        let is_current = |incarnation: Incarnation| {
            self.members.get(&incarnation.member).is_some_and(|member| member.current() == incarnation)
        };
        if let Some(unknown) = [fetch.from, fetch.to].into_iter().find(|incarnation| !is_current(*incarnation)) {
            return Err(conflict(format!("{unknown} is not a present incarnation of a member")));
        }
        if fetch.from.member == fetch.to.member {
            return Err(conflict("a member cannot fetch WAL from itself"));
        }
        let (to, from) = (self.member_name(fetch.to.member), self.member_name(fetch.from.member));
        let why = if self.is_barred(fetch.from.member) { "never leads" } else { "is not well" };
        let text = format!("{to} fetches the log up to {} from {from}, which {why}", fetch.upto);
        outcome.event(EventKind::LogFetch, text);
        self.fetch = Some(fetch);
        Ok(())
    }
}
