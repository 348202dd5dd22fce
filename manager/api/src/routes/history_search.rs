//! Finds a cluster's history among the nodes: which cluster a name means, which members it has had, and which node to read from.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::find_cluster;
use crate::history::figures::Figure;
use crate::history::grid::Grid;
use crate::history::merge;
use crate::history::messages::{Answer, Holding, MemberSeries, Question};
use crate::history::workload::Workload;
use crate::problem::{Code, Problem};
use crate::view::{ClusterRef, MemberRef, PastMemberView};
use pgstead_types::record::Record;
use pgstead_types::{MemberId, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) struct Search {
    app: App,
    record: Arc<Record>,
    pub cluster: ClusterRef,
    /// The best source comes first: originals, then the newest copies.
    holdings: Vec<(NodeId, Holding)>,
    silent: BTreeSet<NodeId>,
}

/// The content that one node gave.
pub(super) struct Found<T> {
    pub content: T,
    pub node_name: String,
    pub copy: bool,
}

impl Search {
    /// Asks every node, because the record forgets where former members ran. A name means the present cluster, or else the last one
    /// that had it.
    pub async fn begin(app: &App, caller: &Caller, asked: &str) -> Result<Self, Problem> {
        let record = app.record();
        let present = find_cluster(&record, asked).ok();
        let present = present.map(|held| ClusterRef { id: held.id, name: held.spec.name.clone() });
        let wanted =
            present.as_ref().map_or_else(|| asked.chars().take(80).collect(), |cluster| cluster.id.to_string());
        let nodes: Vec<NodeId> = record.nodes.keys().copied().collect();
        let answers = app.history().ask(&nodes, &Question::Holdings { cluster: wanted }).await;
        let silent = nodes.into_iter().filter(|node| !answers.contains_key(node)).collect();
        let mut holdings: Vec<(NodeId, Holding)> = Vec::new();
        for (node, answer) in answers {
            holdings.extend(answer.holdings.into_iter().map(|holding| (node, holding)));
        }
        // Another project may have used the name later.
        let caller = caller.at(&record);
        holdings.retain(|(_, holding)| caller.sees(holding.subject.cluster));
        holdings.sort_by_key(|(_, holding)| (holding.copy, Reverse(holding.last_sample)));
        let newest =
            holdings.iter().map(|(_, holding)| holding).max_by_key(|one| (one.last_sample, one.subject.cluster));
        let former = newest.map(|one| ClusterRef { id: one.subject.cluster, name: one.subject.cluster_name.clone() });
        let cluster = present.or(former).filter(|cluster| caller.sees(cluster.id));
        let cluster = cluster.ok_or_else(|| Problem::not_found("cluster", asked))?;
        holdings.retain(|(_, holding)| holding.subject.cluster == cluster.id);
        Ok(Self { app: app.clone(), record, cluster, holdings, silent })
    }

    pub fn is_deleted(&self) -> bool {
        !self.record.clusters.contains_key(&self.cluster.id)
    }

    fn node_name(&self, node: NodeId) -> String {
        self.record.nodes.get(&node).map_or_else(|| node.to_string(), |held| held.name.clone())
    }

    pub fn incomplete_nodes(&self) -> Vec<String> {
        self.silent.iter().map(|node| self.node_name(*node)).collect()
    }

    /// The present members by name, then the former ones. Of two former members with one name, the later one comes first.
    pub fn members(&self) -> Vec<PastMemberView> {
        let mut all = BTreeMap::new();
        for (_, Holding { subject, .. }) in self.holdings.iter().rev() {
            let member = MemberRef { id: subject.member, name: subject.member_name.clone() };
            all.insert(member.id, PastMemberView { member, node: subject.node_name.clone(), retired: true });
        }
        for held in self.record.clusters.get(&self.cluster.id).into_iter().flat_map(|held| held.members.values()) {
            let member = MemberRef { id: held.id, name: held.name.clone() };
            all.insert(held.id, PastMemberView { member, node: self.node_name(held.node), retired: false });
        }
        let mut all: Vec<PastMemberView> = all.into_values().collect();
        all.sort_by_key(|past| (past.retired, past.member.name.clone(), Reverse(past.member.id)));
        all
    }

    pub fn member_named(&self, asked: &str) -> Result<MemberRef, Problem> {
        let all: Vec<MemberRef> = self.members().into_iter().map(|past| past.member).collect();
        let found = all.iter().find(|member| member.name == asked || member.id.to_string() == asked);
        found.cloned().ok_or_else(|| {
            let names = all.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
            let (cluster, asked) = (&self.cluster.name, asked.chars().take(80).collect::<String>());
            let why = format!("cluster {cluster} has no history of a member {asked:?}; expected one of {names}");
            Problem::new(Code::NotFound, why)
        })
    }

    pub fn member_or_last_leader(&self, asked: Option<&str>) -> Result<MemberRef, Problem> {
        if let Some(asked) = asked {
            return self.member_named(asked);
        }
        let leader = self.record.clusters.get(&self.cluster.id).and_then(|held| held.leadership.leader());
        let last = self.holdings.iter().filter_map(|(_, one)| Some((one.last_led?, one.subject.member))).max();
        let wanted = leader.or(last.map(|(_, member)| member));
        let mut all = self.members().into_iter().map(|past| past.member);
        let found = all.clone().find(|member| Some(member.id) == wanted).or_else(|| all.next());
        found.ok_or_else(|| Problem::new(Code::NotFound, format!("cluster {} has no history", self.cluster.name)))
    }

    fn holders_of(&self, members: &[MemberId]) -> Vec<NodeId> {
        let holds = self.holdings.iter().filter(|(_, holding)| members.contains(&holding.subject.member));
        holds.map(|(node, _)| *node).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The member, or all that may have led.
    fn meant(&self, member: Option<&MemberRef>) -> Vec<MemberId> {
        member.map_or_else(|| self.members().iter().map(|past| past.member.id).collect(), |member| vec![member.id])
    }

    /// The figures of a member, or of the leader of each moment.
    pub async fn series(
        &mut self,
        member: Option<&MemberRef>,
        figures: &[Figure],
        grid: Grid,
    ) -> Vec<(Figure, Vec<Option<f64>>)> {
        let (members, names) = (self.meant(member), figures.iter().map(|figure| figure.name.to_string()).collect());
        let holders = self.holders_of(&members);
        let answers = self.ask(&holders, &Question::Series { members, leading: member.is_none(), names, grid }).await;
        let all: Vec<&MemberSeries> = answers.values().flat_map(|answer| &answer.series).collect();
        let values = |(position, figure): (usize, &Figure)| {
            (*figure, merge::one_series(&all, position, figure.merge, grid.steps))
        };
        figures.iter().enumerate().map(values).collect()
    }

    /// The workload of a member, or of the leader of each moment.
    pub async fn workload(&mut self, member: Option<&MemberRef>, grid: Grid) -> Vec<Workload> {
        let members = self.meant(member);
        let holders = self.holders_of(&members);
        let answers = self.ask(&holders, &Question::Workload { members, leading: member.is_none(), grid }).await;
        merge::workloads(answers.into_values().flat_map(|answer| answer.workloads).collect())
    }

    async fn ask(&mut self, nodes: &[NodeId], question: &Question) -> BTreeMap<NodeId, Answer> {
        let answers = self.app.history().ask(nodes, question).await;
        self.silent.extend(nodes.iter().filter(|node| !answers.contains_key(*node)));
        answers
    }

    /// Asks the member's own node, and then the nodes with copies, until one has the content.
    pub async fn read<T>(
        &mut self,
        member: &MemberRef,
        question: &Question,
        content_of: fn(Answer) -> Option<T>,
    ) -> Result<Found<T>, Problem> {
        let mut sources = Vec::new();
        for (node, holding) in &self.holdings {
            sources.extend((holding.subject.member == member.id).then_some((*node, holding.copy)));
        }
        // The member's node may have been only slow at the first question.
        let home = self.record.clusters.get(&self.cluster.id).and_then(|held| Some(held.held(member.id)?.node));
        if sources.is_empty() {
            sources.extend(home.map(|node| (node, false)));
        }
        for (node, copy) in sources {
            if let Some(content) = self.ask(&[node], question).await.remove(&node).and_then(content_of) {
                return Ok(Found { content, node_name: self.node_name(node), copy });
            }
        }
        let why = format!(
            "no node gave the history of {}: its own node does not answer or runs an earlier version of pgstead, and no other node has \
             a copy. Check `pgstead node list`, or choose another member",
            member.name
        );
        Err(Problem::new(Code::Conflict, why))
    }
}
