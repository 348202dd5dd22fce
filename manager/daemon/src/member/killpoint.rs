//! Points before and after each step at which a test can abort the daemon, to simulate a crash. Each point fires once per data directory,
//! and only if the environment names it.

use pgstead_types::Step;
use std::path::Path;

/// The environment variable that lists the kill points, separated by commas: `before:<step>` or `after:<step>`.
const VARIABLE: &str = "PGSTEAD_TEST_ABORT";

pub enum When {
    Before,
    After,
}

/// Aborts the process if the environment names this kill point and the directory `state` has no marker that it fired before.
pub fn pass(when: When, step: Step, state: &Path) {
    let Ok(wanted) = std::env::var(VARIABLE) else { return };
    let here = match when {
        When::Before => format!("before:{step}"),
        When::After => format!("after:{step}"),
    };
    if !wanted.split(',').any(|point| point == here) {
        return;
    }
    let done = state.join(format!("aborted-{here}"));
    if std::fs::OpenOptions::new().write(true).create_new(true).open(done).is_ok() {
        tracing::error!(%step, "ending the daemon at {here}, as {VARIABLE} asks");
        std::process::abort();
    }
}

/// Aborts the controller if the environment names `link:<state>`: after the job of that state, and before its result is recorded.
/// This point fires in every run of the daemon.
pub fn pass_link_state(state: &str) {
    if std::env::var(VARIABLE)
        .is_ok_and(|wanted| wanted.split(',').any(|point| point.strip_prefix("link:") == Some(state)))
    {
        tracing::error!("ending the daemon at link:{state}, as {VARIABLE} asks");
        std::process::abort();
    }
}

/// Aborts a command that works on this host's files, if the environment names `point`.
pub fn pass_named(point: &str) {
    if std::env::var(VARIABLE).is_ok_and(|wanted| wanted == point) {
        std::process::abort();
    }
}
