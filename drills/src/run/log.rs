//! What the course of faults notes for the verdict.

use crate::verdict::record::FaultSpan;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::time::Duration;

/// The load's lists, by their keys.
pub type Lists = BTreeMap<i32, Vec<i64>>;

#[derive(Default)]
pub struct Log {
    pub faults: Vec<FaultSpan>,
    pub restores: Vec<Restored>,
    /// From when until when the faults left no safe way to write, and the start of such a time that has not ended.
    pub no_safe_way: Vec<(Tick, Tick)>,
    pub no_safe_way_since: Option<Tick>,
}

/// A copy as it was at a moment between `after` and `before`.
pub struct Restored {
    pub after: Tick,
    pub before: Tick,
    pub took: Duration,
    pub lists: Lists,
}

/// One run of the user's command.
#[derive(Clone, Copy)]
pub struct CommandRun {
    pub begun: Tick,
    pub ended: Tick,
    pub succeeded: bool,
}
