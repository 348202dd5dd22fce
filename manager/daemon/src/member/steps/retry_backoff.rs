//! The exponential backoff between attempts of a member's failed step.

use pgstead_types::report::Working;
use pgstead_types::{Step, Tick};
use std::time::Duration;

/// The base of the wait after a failed step. The wait doubles with each attempt, up to `RETRY_LONGEST`.
const RETRY_FIRST: Duration = Duration::from_millis(100);
pub const RETRY_LONGEST: Duration = Duration::from_secs(5);
const SOURCE_RETRY: Duration = Duration::from_secs(1);

/// Delays the retries of a member's failed step, until the agent chooses a different step. Removing the failed step's partial data can fail
/// too, and has a separate delay.
#[derive(Debug, Default)]
pub struct RetryBackoff {
    failed: Option<Failed>,
    discard: Option<Failed>,
}

#[derive(Debug)]
struct Failed {
    step: Step,
    attempt: u32,
    error: String,
    retry_at: Tick,
}

impl RetryBackoff {
    pub fn may_begin(&mut self, step: Step, now: Tick) -> bool {
        if step == Step::DiscardPartial {
            // Removing partial data prepares the retry of the failed step, so it does not reset that step's backoff.
            return self.discard.as_ref().is_none_or(|failed| now >= failed.retry_at);
        }
        self.discard = None;
        match &self.failed {
            Some(failed) if failed.step == step => now >= failed.retry_at,
            Some(_) | None => {
                self.failed = None;
                true
            }
        }
    }

    /// The number of the next attempt of this step, starting at 1.
    pub fn attempt(&self, step: Step) -> u32 {
        let failed = if step == Step::DiscardPartial { &self.discard } else { &self.failed };
        failed.as_ref().filter(|failed| failed.step == step).map_or(1, |failed| failed.attempt + 1)
    }

    pub fn succeeded(&mut self, step: Step) {
        self.discard = None;
        if step != Step::DiscardPartial {
            self.failed = None;
        }
    }

    pub fn failed(&mut self, step: Step, error: String, now: Tick) {
        let attempt = self.attempt(step);
        let delay = RETRY_FIRST.saturating_mul(1 << attempt.min(10)).min(RETRY_LONGEST);
        let failed = Some(Failed { step, attempt, error, retry_at: now + delay });
        match step {
            Step::DiscardPartial => self.discard = failed,
            _ => self.failed = failed,
        }
    }

    /// Notes that a step could not begin, because its source did not answer. That uses up none of its attempts.
    pub fn put_off(&mut self, step: Step, error: String, now: Tick) {
        let attempt = self.attempt(step).saturating_sub(1).max(1);
        self.failed = Some(Failed { step, attempt, error, retry_at: now + SOURCE_RETRY });
    }

    /// Forgets the failed steps and their retry delays. Called when the agent has nothing left to do for the member.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// The time until the failed step may be retried. `None` if no step has failed.
    pub fn wait(&self, now: Tick) -> Option<Duration> {
        self.last().map(|failed| failed.retry_at.since(now).clamp(Duration::from_millis(1), RETRY_LONGEST))
    }

    pub fn working(&self) -> Option<Working> {
        self.last().map(|failed| Working {
            step: failed.step,
            elapsed_ms: 0,
            attempt: failed.attempt,
            percent: None,
            error: Some(failed.error.clone()),
        })
    }

    /// The failed step that the member is waiting to retry. A failed removal of partial data takes precedence.
    fn last(&self) -> Option<&Failed> {
        self.discard.as_ref().or(self.failed.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_source_uses_up_no_attempts() {
        let mut backoff = RetryBackoff::default();
        (0..9).for_each(|_| backoff.put_off(Step::Rewind, "timed out".into(), Tick::default()));
        assert_eq!(backoff.working().unwrap().attempt, 1);
    }

    #[test]
    fn waits_grow_to_the_longest() {
        let (mut backoff, mut now) = (RetryBackoff::default(), Tick::now());
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert!(backoff.may_begin(Step::InitDatabase, now));
            backoff.failed(Step::InitDatabase, "no room".into(), now);
            assert!(!backoff.may_begin(Step::InitDatabase, now));
            waits.push(backoff.wait(now).unwrap().as_millis());
            now = now + backoff.wait(now).unwrap();
        }
        assert_eq!(waits, [200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
        backoff.succeeded(Step::InitDatabase);
        assert_eq!((backoff.wait(now), backoff.attempt(Step::InitDatabase)), (None, 1));
    }

    /// Removing a failed step's partial data must not reset its backoff. A failing `initdb` was once retried twenty times per second.
    #[test]
    fn what_a_failed_step_has_left_is_removed_at_once_and_the_step_still_waits() {
        let (mut backoff, now) = (RetryBackoff::default(), Tick::now());
        for step in [Step::InitDatabase, Step::Clone] {
            backoff.reset();
            assert!(backoff.may_begin(step, now));
            backoff.failed(step, "no room".into(), now);
            assert!(backoff.may_begin(Step::DiscardPartial, now));
            assert_eq!(backoff.attempt(Step::DiscardPartial), 1);
            backoff.succeeded(Step::DiscardPartial);
            assert!(!backoff.may_begin(step, now));
            assert_eq!(backoff.attempt(step), 2);
        }
    }

    #[test]
    fn another_step_is_not_kept_waiting_and_ends_the_wait() {
        let (mut backoff, now) = (RetryBackoff::default(), Tick::now());
        backoff.failed(Step::Clone, "refused".into(), now);
        assert!(backoff.may_begin(Step::Fence, now));
        assert!(backoff.may_begin(Step::Clone, now));
    }

    #[test]
    fn a_removal_that_fails_waits_as_well_and_the_step_after_it_is_not_forgotten() {
        let (mut backoff, now) = (RetryBackoff::default(), Tick::now());
        backoff.failed(Step::Clone, "refused".into(), now);
        backoff.failed(Step::DiscardPartial, "read-only".into(), now);
        assert!(!backoff.may_begin(Step::DiscardPartial, now));
        assert_eq!((backoff.attempt(Step::DiscardPartial), backoff.attempt(Step::Clone)), (2, 2));
        backoff.succeeded(Step::DiscardPartial);
        assert!(!backoff.may_begin(Step::Clone, now));
        backoff.succeeded(Step::Clone);
        assert_eq!(backoff.wait(now), None);
    }
}
