//! A report as `drill.json` holds it. Times within a drill count from the start of its load.

use crate::drill::aim::{Hit, names};
use crate::drill::parts::{Action, Drill, Fault};
use crate::measure::{Amount, Measure};
use pgstead_api::view::NodeView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Rises when an older build would misread a report. New fields do not raise it.
pub const FORMAT: u32 = 1;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Report {
    pub format: u32,
    /// The runner's version.
    pub pgstead: String,
    pub started_at: String,
    pub short: bool,
    pub drills: Vec<Verdict>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Passed,
    /// An expectation was not met.
    Failed,
    /// It did not reach its end.
    Aborted,
    Skipped,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Verdict {
    pub name: String,
    pub description: String,
    pub outcome: Outcome,
    /// Why it was aborted or skipped.
    pub why: Option<String>,
    /// The cluster and the load, in words.
    pub setting: String,
    pub expectations: Vec<Expectation>,
    pub rows_acknowledged: usize,
    /// The first few lost rows and anomalies.
    pub damage: Vec<String>,
    /// How often clients saw each error.
    pub errors: BTreeMap<String, usize>,
    /// The cluster's warnings and errors, by code.
    pub findings: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<UserCommand>,
    pub timeline: Timeline,
}

/// The argument of `--command`. The cluster's password is masked in both fields.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct UserCommand {
    pub text: String,
    /// The end of the output of the first run that failed.
    pub first_failure_output: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Expectation {
    pub measure: Measure,
    pub limit: Option<Amount>,
    pub measured: Option<Amount>,
    pub met: bool,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Timeline {
    pub length_ms: u64,
    /// The longest write gap.
    pub gap_from_ms: u64,
    pub gap_until_ms: u64,
    pub faults: Vec<FaultSpan>,
    pub lanes: Vec<Lane>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command_runs: Vec<RunSpan>,
    /// The length of each point.
    pub step_ms: u64,
    pub points: Vec<Point>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FaultSpan {
    pub action: Action,
    /// Such as the signal and its process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    pub nodes: Hit,
    /// Of a cut line: the nodes at its other end.
    #[serde(default, skip_serializing_if = "Hit::is_empty")]
    pub other_end: Hit,
    pub from_ms: u64,
    /// These two are `None` if the drill was aborted before.
    pub until_ms: Option<u64>,
    pub recovered_ms: Option<u64>,
    /// The controller was on one of the hosts that were taken away.
    #[serde(default)]
    pub took_controller: bool,
    /// The longest write gap from its start until all members were back.
    #[serde(default)]
    pub write_gap_ms: Option<u64>,
}

/// One run of the user's command.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct RunSpan {
    pub from_ms: u64,
    pub until_ms: u64,
    pub succeeded: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Lane {
    pub member: String,
    pub node: String,
    /// Each lasts until the next.
    pub roles: Vec<RoleSpan>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct RoleSpan {
    pub from_ms: u64,
    pub state: State,
}

/// A member as the controller saw it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Leader,
    Standby,
    /// In an election, starting, or being rebuilt.
    Changing,
    Down,
    Unknown,
}

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Point {
    pub writes: u64,
    pub latency_ms_max: u64,
    pub lag_bytes_max: u64,
}

impl Report {
    pub fn count(&self, outcome: Outcome) -> usize {
        self.drills.iter().filter(|verdict| verdict.outcome == outcome).count()
    }

    /// A run in which everything was skipped has proven nothing.
    pub fn outcome(&self) -> Outcome {
        let passed = self.count(Outcome::Passed);
        if passed > 0 && passed + self.count(Outcome::Skipped) == self.drills.len() {
            Outcome::Passed
        } else {
            Outcome::Failed
        }
    }
}

impl Verdict {
    /// Without measurements.
    pub fn new(drill: &Drill, outcome: Outcome, why: Option<String>) -> Self {
        Self {
            name: drill.name.clone(),
            description: drill.description.clone(),
            outcome,
            why,
            setting: String::new(),
            expectations: Vec::new(),
            rows_acknowledged: 0,
            damage: Vec::new(),
            errors: BTreeMap::new(),
            findings: BTreeMap::new(),
            command: None,
            timeline: Timeline::default(),
        }
    }

    pub fn measured(&self, measure: Measure) -> Option<Amount> {
        self.expectations.iter().find(|one| one.measure == measure)?.measured
    }

    pub fn missed(&self) -> impl Iterator<Item = &Expectation> {
        self.expectations.iter().filter(|one| !one.met)
    }
}

impl Expectation {
    pub fn new(measure: Measure, limit: Option<Amount>, measured: Option<Amount>) -> Self {
        Self {
            measure,
            limit,
            measured,
            met: limit.is_none_or(|limit| measured.is_some_and(|measured| measured <= limit)),
        }
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let measured = self.measured.map_or_else(|| "not measured".to_string(), |amount| amount.to_string());
        write!(f, "{} {measured}", self.measure.key())?;
        self.limit.map_or(Ok(()), |limit| write!(f, " (at most {limit})"))
    }
}

impl FaultSpan {
    pub fn begin(fault: &Fault, hit: &Hit, nodes: &[NodeView], from_ms: u64) -> Self {
        Self {
            action: fault.action,
            detail: fault.detail(),
            nodes: hit.clone(),
            other_end: Hit::new(),
            from_ms,
            until_ms: None,
            recovered_ms: None,
            took_controller: fault.action.takes_host()
                && fault.other_end.is_none()
                && nodes.iter().any(|node| node.controller && hit.contains(&node.name)),
            write_gap_ms: None,
        }
    }
}

impl fmt::Display for FaultSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.other_end.is_empty() {
            return write!(f, "{} between {} and {}", self.action, names(&self.other_end), names(&self.nodes));
        }
        write!(f, "{}{}{}", self.action, if self.nodes.is_empty() { "" } else { " on " }, names(&self.nodes))?;
        self.detail.as_ref().map_or(Ok(()), |detail| write!(f, " ({detail})"))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
