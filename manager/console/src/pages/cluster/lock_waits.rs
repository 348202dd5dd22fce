//! Finds sessions that pile up behind a lock. The cluster stays healthy meanwhile, but its clients see an outage.

use super::shell::api_path;
use crate::visit::{Part, Visit};
use crate::widgets::units;
use pgstead_api::view::{QueriesView, SeriesView};

/// Shorter waits for a row are ordinary traffic.
const STATEMENT_AGE_MIN_MS: u64 = 10_000;
/// The samples are 10 s apart, so three in a row span 20 s.
const SAMPLES_MIN: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct LockWaits {
    /// A few words for a badge.
    pub label: String,
    pub sentence: String,
}

/// A token that may not read the queries, as on a wall screen, gets the count from the history.
pub(super) async fn read(visit: &Visit, name: &str, running: &Part<QueriesView>) -> Option<LockWaits> {
    if visit.lacking_role("GET", "/v1/clusters/{cluster}/queries").is_none() {
        return of_queries(running.as_ref().ok()?);
    }
    let path = api_path(name, "/series", &[("names", "sessions_waiting_lock"), ("since", "1m")]);
    of_samples(&visit.get::<SeriesView>(&path).await.ok()?.series.first()?.values)
}

fn label(sessions: u64) -> String {
    format!("{} blocked", units::plural(sessions, "session"))
}

fn of_queries(running: &QueriesView) -> Option<LockWaits> {
    let blocked = || running.queries.iter().filter(|query| !query.blocked_by.is_empty());
    let oldest_ms = blocked().filter_map(|query| query.query_age_ms).max().filter(|ms| *ms >= STATEMENT_AGE_MIN_MS)?;
    let mut sentence = format!("The oldest blocked statement began {} ago.", units::age(oldest_ms));
    if let Some(root) = running.queries.iter().filter(|query| query.blocks > 0).max_by_key(|query| query.blocks) {
        sentence += &format!(" Session {} blocks {}.", root.pid, units::plural(root.blocks.into(), "other"));
    }
    Some(LockWaits { label: label(blocked().count() as u64), sentence })
}

/// The newest step may lack its sample.
fn of_samples(values: &[Option<f64>]) -> Option<LockWaits> {
    let newest_first = values.strip_suffix(&[None]).unwrap_or(values).iter().rev();
    let counts = Vec::from_iter(newest_first.map_while(|value| value.filter(|count| *count >= 1.0)));
    (counts.len() >= SAMPLES_MIN).then(|| LockWaits {
        label: label(counts[0] as u64),
        sentence: format!("Each of the last {} samples has sessions that wait for a lock.", counts.len()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waits_that_last_and_go_on_count() {
        let label = |values: &[Option<f64>]| of_samples(values).map(|waits| waits.label);
        let (zero, one, four) = (Some(0.0), Some(1.0), Some(4.0));
        assert_eq!(label(&[zero, one, one, four, None]).unwrap(), "4 sessions blocked");
        assert_eq!(label(&[four, zero, four, four]), None);
        assert_eq!(label(&[one, one, four, zero]), None);
        assert_eq!(label(&[one, one, four, None, None]), None);
    }
}
