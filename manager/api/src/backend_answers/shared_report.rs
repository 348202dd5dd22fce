//! A member's report that stays inside its node's report, so that a request copies none of the controller's reports.

use pgstead_types::report::{MemberReport, NodeReport};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// Reads like a [`MemberReport`]. The first write makes a copy.
#[derive(Clone)]
pub struct SharedReport(Held);

#[derive(Clone)]
enum Held {
    InNode { node: Arc<dyn AsRef<NodeReport> + Send + Sync>, place: usize },
    Own(Box<MemberReport>),
}

impl SharedReport {
    /// The reports of all members of a node.
    pub fn all_of(node: Arc<dyn AsRef<NodeReport> + Send + Sync>) -> impl Iterator<Item = Self> {
        let count = (*node).as_ref().members.len();
        (0..count).map(move |place| Self(Held::InNode { node: node.clone(), place }))
    }
}

impl From<MemberReport> for SharedReport {
    fn from(report: MemberReport) -> Self {
        Self(Held::Own(Box::new(report)))
    }
}

impl Deref for SharedReport {
    type Target = MemberReport;

    fn deref(&self) -> &MemberReport {
        match &self.0 {
            Held::InNode { node, place } => &(**node).as_ref().members[*place],
            Held::Own(report) => report,
        }
    }
}

impl DerefMut for SharedReport {
    fn deref_mut(&mut self) -> &mut MemberReport {
        if let Held::InNode { .. } = self.0 {
            *self = MemberReport::clone(self).into();
        }
        match &mut self.0 {
            Held::Own(report) => report,
            Held::InNode { .. } => unreachable!("the report was just copied"),
        }
    }
}

impl PartialEq for SharedReport {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for SharedReport {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, to)
    }
}
