//! Judges a link by the results of its jobs: its progress, and its findings.

use pgstead_types::links::{Job, JobDone, Link, LinkSeen, LinkState, Purpose, Side};
use pgstead_types::record::Record;
use pgstead_types::{Bytes, Finding, FindingCode, Tick};
use std::time::Duration;

/// Postgres starts a failed worker again after 5 s. A failover of either side needs two such tries.
const PATIENCE: Duration = Duration::from_secs(12);
/// A worker that fails again and again raises its counter within this time.
const ERROR_LASTS: Duration = Duration::from_secs(8);
const FAILING: &str =
    "the subscriber fails on a row, for example on a duplicate key or a missing column; its server log has the row";

#[derive(Clone, Debug, Default)]
pub struct LinkStatus {
    pub seen: Option<LinkSeen>,
    /// How long clients were locked out in the last cutover.
    pub pause: Option<Duration>,
    trouble: Option<(Tick, String)>,
    last_error: Option<Tick>,
    first_copied: Option<(Tick, Bytes)>,
    fenced_at: Option<Tick>,
}

impl LinkStatus {
    pub fn on_job_ended(&mut self, job: Job, result: &Result<JobDone, String>, begun: Tick, now: Tick) {
        match job {
            Job::CutOver { .. } => self.fenced_at = Some(begun),
            Job::Open if result.is_ok() => {
                (self.seen, self.pause) = (None, self.fenced_at.take().map(|at| now.since(at)))
            }
            _ => {}
        }
        let why = match result {
            Ok(JobDone::Seen(seen)) => {
                if self.seen.replace(seen.clone()).is_some_and(|before| before.errors < seen.errors) {
                    self.last_error = Some(now);
                }
                self.first_copied.get_or_insert((now, seen.copied));
                let is_failing = self.last_error.is_some_and(|at| now.since(at) < ERROR_LASTS);
                let idle =
                    seen.is_disconnected.then_some("the subscriber is not connected; its server log has the reason");
                seen.stopped.as_deref().or(is_failing.then_some(FAILING)).or(idle).map(str::to_string)
            }
            Ok(_) => None,
            Err(why) => Some(why.clone()),
        };
        let since = self.trouble.take().map_or(now, |(since, _)| since);
        self.trouble = why.map(|why| (since, why));
    }

    /// Why the link has made no progress for a while.
    pub fn problem(&self, now: Tick) -> Option<&str> {
        self.trouble.as_ref().filter(|(since, _)| now.since(*since) >= PATIENCE).map(|(_, why)| why.as_str())
    }

    /// The time left for the first copy, at its speed so far.
    pub fn time_left(&self, now: Tick) -> Option<Duration> {
        let (seen, (since, before)) = (self.seen.as_ref()?, self.first_copied?);
        let (done, left) = (seen.copied.0.checked_sub(before.0)?, seen.size.0.checked_sub(seen.copied.0)?);
        Duration::try_from_secs_f64(now.since(since).as_secs_f64() * left as f64 / done as f64).ok()
    }

    pub fn findings(&self, record: &Record, link: &Link, now: Tick) -> Vec<Finding> {
        let (name, mut all) = (&link.name, Vec::new());
        let [writer, reader] = [link.writer, link.writer.other()].map(|side| record.name_of_side(link, side));
        if let Some(why) = self.problem(now) {
            let subscribes = |side: &Side| link.purpose == Purpose::TwoWay || *side != link.writer;
            let clusters = Side::BOTH.into_iter().filter(subscribes).filter(|side| link.cluster_on(*side).is_some());
            let logs: String =
                clusters.map(|side| format!("; see `pgstead logs {}`", record.name_of_side(link, side))).collect();
            let why = if self.last_error.is_some() { format!("{why}{logs}") } else { why.to_string() };
            all.push(match link.streams || link.state != LinkState::Promoted {
                true => Finding::error(
                    FindingCode::LinkStopped,
                    format!("link {name} is stuck while {}: {why}", link.state.as_str()),
                ),
                false => Finding::warning(
                    FindingCode::LinkFenceUnchecked,
                    format!("link {name} cannot check the fence of {reader}: {why}"),
                ),
            });
        }
        if let Some(seen) = self.seen.as_ref().filter(|_| link.state.is_steady()) {
            if let Some(first) = seen.differences.first() {
                let text = format!("link {name}: {first} (differences in all: {})", seen.differences.len());
                all.push(Finding::warning(FindingCode::LinkSchemaDiffers, text));
            }
            if !seen.unfenced.is_empty() {
                let databases = seen.unfenced.join(", ");
                let text =
                    format!("{writer} has the writes of link {name}, but {reader} admits clients to {databases} too");
                all.push(Finding::error(FindingCode::LinkFenceLifted, text));
            }
        }
        if let Some(verified) = link.verified.as_ref().filter(|verified| !verified.differing.is_empty()) {
            let text =
                format!("link {name}: at {}, the rows differed in {}", verified.at, verified.differing.join(", "));
            all.push(Finding::error(FindingCode::LinkRowsDiffer, text));
        }
        if link.purpose == Purpose::Import && link.writer == Side::From && !record.has_deleted_side(link) {
            let text = format!(
                "{reader} takes no clients, because {writer} has the writes; the import is {}",
                link.state.as_str()
            );
            all.push(Finding::warning(FindingCode::ImportNotPromoted, text));
        }
        let subject = link.cluster_on(if link.purpose.copies() { Side::To } else { Side::From });
        let cluster = subject.filter(|_| !record.has_deleted_side(link));
        all.into_iter().map(|finding| Finding { cluster, ..finding }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn see(status: &mut LinkStatus, second: u64, seen: LinkSeen) -> Tick {
        let now = Tick::from_millis(second * 1000);
        status.on_job_ended(Job::Watch, &Ok(JobDone::Seen(seen)), now, now);
        now
    }

    #[test]
    fn repeated_errors_are_a_problem_and_a_single_one_is_not() {
        for (most, expected) in [(1, None), (u64::MAX, Some(FAILING))] {
            let mut status = LinkStatus::default();
            for second in 0..30 {
                let now = see(&mut status, second, LinkSeen { errors: most.min(second / 5), ..LinkSeen::default() });
                assert_eq!(status.problem(now), expected.filter(|_| second >= 17));
            }
        }
    }

    #[test]
    fn the_time_left_needs_some_progress() {
        let mut status = LinkStatus::default();
        let copied = |bytes| LinkSeen { size: Bytes(500), copied: Bytes(bytes), ..LinkSeen::default() };
        let now = see(&mut status, 1, copied(100));
        assert_eq!(status.time_left(now), None);
        let now = see(&mut status, 11, copied(200));
        assert_eq!(status.time_left(now), Some(Duration::from_secs(30)));
    }
}
