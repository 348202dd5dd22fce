//! A list of findings with a look-up by subject. After the loss of a zone, every cluster has findings, and a view of each cluster must not
//! read those of all others.

use pgstead_types::{ClusterId, Finding, MemberId, NodeId};
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

/// Reads and changes like a `Vec`. The first look-up after a change makes the index.
#[derive(Clone, Debug, Default)]
pub struct FindingList {
    all: Vec<Finding>,
    index: OnceLock<Vec<(Subject, usize)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Subject {
    Cluster(ClusterId),
    Member(MemberId),
    Node(NodeId),
    /// The finding names no cluster, member or node.
    Deployment,
}

impl FindingList {
    /// The findings that name `subject`, in the order of the list.
    pub(crate) fn about(&self, subject: Subject) -> impl Iterator<Item = &Finding> {
        let index = self.index.get_or_init(|| {
            let mut index = Vec::new();
            for (place, finding) in self.all.iter().enumerate() {
                let named = [
                    finding.cluster.map(Subject::Cluster),
                    finding.member.map(Subject::Member),
                    finding.node.map(Subject::Node),
                ];
                let unnamed = (named == [None; 3]).then_some(Subject::Deployment);
                index.extend(named.into_iter().flatten().chain(unnamed).map(|subject| (subject, place)));
            }
            index.sort_unstable();
            index
        });
        let from = index.partition_point(|(other, _)| *other < subject);
        index[from..].iter().take_while(move |(other, _)| *other == subject).map(|(_, place)| &self.all[*place])
    }
}

impl From<Vec<Finding>> for FindingList {
    fn from(all: Vec<Finding>) -> Self {
        Self { all, index: OnceLock::new() }
    }
}

impl Deref for FindingList {
    type Target = Vec<Finding>;

    fn deref(&self) -> &Vec<Finding> {
        &self.all
    }
}

impl DerefMut for FindingList {
    fn deref_mut(&mut self) -> &mut Vec<Finding> {
        self.index.take();
        &mut self.all
    }
}

impl<'a> IntoIterator for &'a FindingList {
    type Item = &'a Finding;
    type IntoIter = std::slice::Iter<'a, Finding>;

    fn into_iter(self) -> Self::IntoIter {
        self.all.iter()
    }
}

impl PartialEq for FindingList {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::FindingCode;

    #[test]
    fn a_finding_is_found_under_each_subject_also_after_a_change() {
        let (cluster, node) = (ClusterId::from_u128(1), NodeId::from_u128(1));
        let both = Finding::info(FindingCode::Draining, "both").on_cluster(cluster).on_node(node);
        let mut list = FindingList::from(vec![Finding::info(FindingCode::Draining, "general"), both]);
        let found =
            |list: &FindingList, subject| Vec::from_iter(list.about(subject).map(|finding| finding.message.clone()));
        assert_eq!(found(&list, Subject::Cluster(cluster)), ["both"]);
        list.insert(0, Finding::info(FindingCode::Draining, "host").on_node(node));
        assert_eq!(found(&list, Subject::Node(node)), ["host", "both"]);
        assert_eq!(found(&list, Subject::Deployment), ["general"]);
    }
}
