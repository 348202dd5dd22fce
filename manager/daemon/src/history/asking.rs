//! Puts one question to several nodes. A lost host is the usual reason to read the history, so a silent node must not hold up the answer.

use super::handle::{History, SharedAnswers, TIME_MAX};
use crate::network::calls::Call;
use crate::tasks;
use async_trait::async_trait;
use pgstead_api::history::HistoryService;
use pgstead_api::history::messages::{Answer, Question};
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;

pub const ASK: Call<Question, Answer> = Call::new("/internal/history/question", TIME_MAX);

/// The wait for further nodes once one has given something. A page of the console waits 1 s in all.
const PROMPT_TIME: Duration = Duration::from_millis(600);
/// For this long, a node that was late is still asked but not waited for.
const LATE_TIME: Duration = Duration::from_secs(10);
/// Equal questions within this time share one answer, so many open pages cost the nodes no more than two.
const SHARED_TIME: Duration = Duration::from_millis(500);
const SHARED_MAX: usize = 32;

#[async_trait]
impl HistoryService for History {
    async fn ask(&self, nodes: &[NodeId], question: &Question) -> BTreeMap<NodeId, Answer> {
        let shared = self.shared_answers(serde_json::to_vec(&(nodes, question)).unwrap_or_default());
        shared.get_or_init(|| self.ask_each(nodes, question)).await.clone()
    }
}

impl History {
    pub(super) fn forget_old_questions(&self) {
        let (mut memory, now) = (self.memory(), Tick::now());
        memory.shared.retain(|_, (at, _)| now.since(*at) < SHARED_TIME);
        memory.late.retain(|_, at| now.since(*at) < LATE_TIME);
    }

    fn shared_answers(&self, key: Vec<u8>) -> SharedAnswers {
        self.forget_old_questions();
        let mut memory = self.memory();
        if memory.shared.len() >= SHARED_MAX {
            return SharedAnswers::default();
        }
        memory.shared.entry(key).or_insert_with(|| (Tick::now(), SharedAnswers::default())).1.clone()
    }

    async fn ask_each(&self, nodes: &[NodeId], question: &Question) -> BTreeMap<NodeId, Answer> {
        let late: BTreeSet<NodeId> = self.memory().late.keys().copied().collect();
        let (sender, arriving) = mpsc::channel(nodes.len().max(1));
        for node in nodes.iter().copied() {
            let (history, question, sender) = (self.clone(), question.clone(), sender.clone());
            // The task outlives this call, so a late answer still shows that the node is back.
            tasks::spawn(async move {
                let answer = history.ask_one(node, question).await;
                if answer.is_some() {
                    history.memory().late.remove(&node);
                }
                let _ = sender.try_send((node, answer));
            });
        }
        let mut pending: BTreeSet<NodeId> = nodes.iter().copied().collect();
        let answers = collect(arriving, &mut pending, &late).await;
        self.memory().late.extend(pending.into_iter().map(|node| (node, Tick::now())));
        answers
    }

    async fn ask_one(&self, node: NodeId, question: Question) -> Option<Answer> {
        if node == self.consensus.node() {
            return self.answer(question).await.ok();
        }
        self.peers.ask(&self.address_of(node)?, ASK, &question).await.ok()
    }
}

/// Leaves the nodes that it has not heard from in `pending`.
async fn collect(
    mut arriving: mpsc::Receiver<(NodeId, Option<Answer>)>,
    pending: &mut BTreeSet<NodeId>,
    late: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, Answer> {
    let (begun, mut answers, mut has_content) = (Tick::now(), BTreeMap::new(), false);
    while !pending.is_empty() {
        let limit = match (has_content, pending.is_subset(late)) {
            (false, _) => TIME_MAX,
            (true, false) => PROMPT_TIME,
            (true, true) => Duration::ZERO,
        };
        let next = tokio::time::timeout(limit.saturating_sub(Tick::now().since(begun)), arriving.recv()).await;
        let Ok(Some((node, answer))) = next else { break };
        pending.remove(&node);
        has_content |= answer.as_ref().is_some_and(|answer| *answer != Answer::default());
        answers.extend(answer.map(|answer| (node, answer)));
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_was_late_is_awaited_only_while_no_other_has_given_anything() {
        let [prompt, slow] = [1, 2].map(NodeId::from_u128);
        let content = Answer { total: vec![None], ..Answer::default() };
        for (first, answered) in [(content.clone(), 1), (Answer::default(), 2)] {
            let (sender, arriving) = mpsc::channel(2);
            sender.try_send((prompt, Some(first))).unwrap();
            let (mut pending, late) = (BTreeSet::from([prompt, slow]), BTreeSet::from([slow]));
            let mut collecting = std::pin::pin!(collect(arriving, &mut pending, &late));
            let answers = match tokio::time::timeout(PROMPT_TIME / 2, &mut collecting).await {
                Ok(answers) => answers,
                Err(_) => {
                    sender.try_send((slow, Some(content.clone()))).unwrap();
                    collecting.await
                }
            };
            assert_eq!(answers.len(), answered);
        }
    }
}
