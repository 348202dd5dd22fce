//! The questions that nodes ask each other about their history files, and the answers.

use super::grid::Grid;
use super::workload::Workload;
use crate::view::SampledSessionView;
use pgstead_types::{ClusterId, MemberId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most lines in one page of a log.
pub const LINES_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// The members of the clusters with this id or name that the node has files of.
    Holdings {
        cluster: String,
    },
    /// With `leading`, only the samples that a member took as the leader.
    Series {
        members: Vec<MemberId>,
        leading: bool,
        names: Vec<String>,
        grid: Grid,
    },
    /// One figure of the leaders of `clusters`. Also its sum over the node's own leaders of `summed`, or of all clusters.
    Leaders {
        clusters: BTreeSet<ClusterId>,
        summed: Option<BTreeSet<ClusterId>>,
        name: String,
        grid: Grid,
    },
    Log {
        member: MemberId,
        part: LogPart,
    },
    Sessions {
        member: MemberId,
    },
    /// With `leading`, as for `Series`.
    Workload {
        members: Vec<MemberId>,
        leading: bool,
        grid: Grid,
    },
}

/// The lines of a log to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogPart {
    /// The last lines, without those before `since`.
    Last { count: usize, since: Option<WallTime> },
    /// The first page from this time on.
    Since(WallTime),
    /// The page that follows a line's `end`.
    After(u64),
}

/// A node fills the fields that the question is about.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    pub holdings: Vec<Holding>,
    pub series: Vec<MemberSeries>,
    pub total: Vec<Option<f64>>,
    pub log: Option<LogPage>,
    pub sessions: Option<SessionSample>,
    pub workloads: Vec<MemberWorkload>,
}

/// The member that a node's files are about. The names outlive the record's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub member: MemberId,
    pub member_name: String,
    /// The node that the member runs or ran on.
    pub node_name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub subject: Subject,
    /// The files came from another node.
    pub copy: bool,
    pub last_sample: Option<WallTime>,
    /// The last sample that the member took as the leader.
    pub last_led: Option<WallTime>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberSeries {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub copy: bool,
    /// For each name in the question, a value for each step.
    pub values: Vec<Vec<Option<f64>>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberWorkload {
    pub member: MemberId,
    pub copy: bool,
    /// The steps in which sessions worked, oldest first.
    pub steps: Vec<Workload>,
}

impl MemberWorkload {
    /// Keeps only the first of a statement's texts, which would otherwise be most of the answer.
    pub fn new(member: MemberId, copy: bool, mut steps: Vec<Workload>) -> Self {
        let mut sent = BTreeSet::new();
        for statement in steps.iter_mut().flat_map(|step| &mut step.statements) {
            if !statement.text.is_empty() && !sent.insert(statement.id) {
                statement.text.clear();
            }
        }
        Self { member, copy, steps }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    pub lines: Vec<LogLine>,
    pub next_after: u64,
    pub more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// The position after this line. It is the same in the log and in its copies.
    pub end: u64,
    pub at: Option<WallTime>,
    pub severity: Option<String>,
    pub text: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gap_before: bool,
}

/// The oldest transactions at a sample.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSample {
    pub at: Option<WallTime>,
    pub sessions: Vec<SampledSessionView>,
}
