//! The messages that a node sends to the other nodes of a cluster every 10 s. A lost one is not repeated, and leaves a gap in one copy.

use super::handle::{History, TIME_MAX};
use super::log_copy::NewLines;
use super::ring::Sample;
use crate::network::calls::Call;
use crate::tasks;
use pgstead_api::history::messages::{SessionSample, Subject};
use pgstead_api::history::workload::Workload;
use pgstead_types::{ClusterId, MemberId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const SEND: Call<Parcel, ()> = Call::new("/internal/history/parcel", TIME_MAX);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Parcel {
    /// From a leader's node to its standbys' nodes. The log is also sent while Postgres does not answer.
    Leader { subject: Subject, sample: Option<(Sample, SessionSample)>, log: NewLines },
    /// From a leader's node to its standbys' nodes, after a step in which sessions worked.
    Workload { cluster: ClusterId, member: MemberId, step: Box<Workload> },
    /// The number of clients that the sender's gateway has begun to hold since its last count.
    Waits(BTreeMap<ClusterId, u64>),
}

impl History {
    /// Does not wait for the delivery.
    pub(super) fn send(&self, node: NodeId, parcel: Parcel) {
        let history = self.clone();
        tasks::spawn(async move {
            if node == history.consensus.node() {
                history.receive(parcel).await;
            } else if let Some(to) = history.address_of(node) {
                let _lost = history.peers.ask(&to, SEND, &parcel).await;
            }
        });
    }

    /// Ignores clusters that the record lacks, so another node cannot make this one keep more than its limits.
    pub async fn receive(&self, parcel: Parcel) {
        let record = self.consensus.record();
        let is_elsewhere = |cluster: &ClusterId, member: MemberId| {
            let member = record.clusters.get(cluster).and_then(|cluster| cluster.held(member));
            member.is_some_and(|member| member.node != self.consensus.node())
        };
        match parcel {
            Parcel::Workload { cluster, member, step } => {
                if is_elsewhere(&cluster, member) {
                    self.write(move |history| history.store.add_workload(member, &step)).await;
                }
            }
            Parcel::Waits(waits) => {
                let mut memory = self.memory();
                for (cluster, count) in waits.into_iter().filter(|(cluster, _)| record.clusters.contains_key(cluster)) {
                    let sum = memory.waits.entry(cluster).or_default();
                    *sum = sum.saturating_add(count);
                }
            }
            Parcel::Leader { subject, sample, log } => {
                if is_elsewhere(&subject.cluster, subject.member) {
                    let write = move |history: &History| {
                        let sample = sample.as_ref().map(|(sample, sessions)| (sample, sessions));
                        history.store.write(&subject, sample, Some(log))
                    };
                    self.write(write).await;
                }
            }
        }
    }
}
