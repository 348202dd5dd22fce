//! How near a cluster is to the limits at which Postgres refuses writes, and what that means for its health.

use super::{World, finding};
use crate::schema::ToSchema;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::limits::{AGE_MAX, LimitsSeen, time_in_words};
use pgstead_types::{Finding, FindingCode, Severity};
use serde::{Deserialize, Serialize};

/// The leader's last reading. The ages are up to a minute old.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitsView {
    /// The age of the oldest transaction ID in any database. Postgres refuses writes at about 2144 million.
    pub xid_age: u32,
    /// The time until then at the rate of the last hour, if vacuum makes no progress. `null` while no transaction IDs are used.
    pub xid_left_seconds: Option<u64>,
    pub multixact_age: u32,
    pub multixact_left_seconds: Option<u64>,
    /// The age of the oldest transaction ID that a session, a prepared transaction, a slot or a standby keeps from vacuum.
    pub held_back_xids: u32,
    /// The largest share of its range that a sequence or an integer key has used. `null` until every database was read.
    pub sequence_used_percent: Option<u8>,
    /// `null` until every database was read.
    pub invalid_indexes: Option<u32>,
}

impl LimitsView {
    pub(super) fn of(world: &World<'_>, cluster: &ClusterRecord) -> Option<Self> {
        let seen = seen(world, cluster)?;
        Some(Self {
            xid_age: seen.xids.age,
            xid_left_seconds: seen.xids.seconds_left(),
            multixact_age: seen.multixacts.age,
            multixact_left_seconds: seen.multixacts.seconds_left(),
            held_back_xids: seen.held_back_xids,
            sequence_used_percent: seen.sequence_percent,
            invalid_indexes: seen.invalid_indexes,
        })
    }

    pub fn in_words(&self) -> String {
        let percent = |age: u32| u64::from(age) * 100 / u64::from(AGE_MAX);
        let (xids, multixacts) = (percent(self.xid_age), percent(self.multixact_age));
        let mut text = format!("{xids} % of transaction IDs and {multixacts} % of multixacts are used");
        if let Some(left) = self.xid_left_seconds.into_iter().chain(self.multixact_left_seconds).min() {
            text += &format!("; without vacuum, they last {}", time_in_words(left));
        }
        if let Some(used) = self.sequence_used_percent.filter(|used| *used > 0) {
            text += &format!("; the fullest sequence is at {used} %");
        }
        text
    }
}

fn seen(world: &World<'_>, cluster: &ClusterRecord) -> Option<LimitsSeen> {
    let may_know = |id: &&pgstead_types::MemberId| cluster.leadership.leader().is_none_or(|leader| leader == **id);
    cluster.members.keys().filter(may_know).find_map(|id| world.fresh(*id)?.report.limits.as_deref().copied())
}

/// The error that says that a wraparound is near, and whether Postgres refuses writes already.
pub(super) fn wraparound<'a>(world: &World<'a>, cluster: &ClusterRecord) -> Option<(&'a Finding, bool)> {
    let is_exhausted = seen(world, cluster)?.xids.is_exhausted();
    let each = [FindingCode::XidAgeHigh, FindingCode::MultixactAgeHigh].into_iter();
    let mut found = each.filter_map(|code| finding::first_with(world, cluster, &[code]));
    Some((found.find(|found| found.severity == Severity::Error)?, is_exhausted))
}
