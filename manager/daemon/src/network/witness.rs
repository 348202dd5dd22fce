//! The calls to the witness, and a keeper's watch of it. Each keeper greets the witness once a second. That keeps a connection open for
//! an election, gives the witness the key list, and tells the controller which voters reach it.

use super::calls::{Call, CallError};
use super::peers::{Lane, PeerAddress, Peers};
use pgstead_api::backend::NodeSeen;
use pgstead_consensus::{Consensus, RaftReply, RaftRpc, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::trust::key_list::ListedKeys;
use pgstead_types::{Finding, FindingCode, NodeId, Tick};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Raft sets the time limit of each message.
pub const RAFT: Call<RaftRpc, RaftReply> = Call::new("/witness/raft", Duration::ZERO).on(Lane::Witness);
/// The request is the caller's key list, unless the witness has saved it already.
pub const GREET: Call<Option<ListedKeys>, Greeted> =
    Call::new("/witness/greet", Duration::from_secs(2)).on(Lane::Witness).plus_round_trips(4);

const GREET_EVERY: Duration = Duration::from_secs(1);
/// Either side counts the other as unreachable after this silence. It outlasts one lost greeting.
pub const SILENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Greeted {
    pub version: String,
    /// The nodes that have greeted the witness lately. `None` just after its start.
    pub hears: Option<BTreeSet<NodeId>>,
}

struct Answered {
    witness: NodeId,
    at: Tick,
    greeted: Greeted,
}

/// The witness's last answer to this node. Clones share it.
#[derive(Clone, Default)]
pub struct WitnessWatch(Arc<Mutex<Option<Answered>>>);

impl WitnessWatch {
    fn last(&self) -> MutexGuard<'_, Option<Answered>> {
        self.0.lock().expect("nothing panics while it holds the answer")
    }

    /// The record's witness, if it answers this node.
    pub fn answering(&self, record: &Record) -> Option<NodeId> {
        let last = self.last();
        let recent = last.as_ref().filter(|last| Tick::now().since(last.at) < SILENCE)?;
        Some(recent.witness).filter(|witness| record.is_witness(*witness))
    }

    /// The witness's state for the API. It counts as reachable only if all of `voters` reach it: any of them may need its vote.
    pub fn observe(
        &self,
        record: &Record,
        peers: &Peers,
        voters: &BTreeSet<NodeId>,
    ) -> Option<(NodeId, NodeSeen, Option<Finding>)> {
        let witness = record.witness.as_ref()?;
        let last = self.last();
        let last = last.as_ref().filter(|last| last.witness == witness.id);
        let silence = last.map(|last| Tick::now().since(last.at));
        let answers = silence.is_some_and(|silence| silence < SILENCE);
        let hears = last.and_then(|last| last.greeted.hears.as_ref()).filter(|_| answers);
        let unheard = hears.into_iter().flat_map(|hears| voters.difference(hears));
        let unheard = Vec::from_iter(unheard.filter_map(|voter| Some(record.nodes.get(voter)?.name.as_str())));
        let unreached = (!unheard.is_empty()).then(|| format!("{} cannot reach it", unheard.join(", ")));
        let why = match answers {
            true => unreached.clone(),
            false => Some(peers.trouble(witness.id).unwrap_or_else(|| "it does not answer".to_string())),
        };
        let finding = why.map(|why| {
            let (name, host, port) = (&witness.name, &witness.host, witness.port);
            let text = format!(
                "the witness {name} at {host}:{port} is unreachable ({why}), so the loss of a site may need an operator. Check its \
                 daemon and the firewall. If it is gone for good, run `pgstead node remove {name}`, and add another"
            );
            Finding::warning(FindingCode::WitnessUnreachable, text).on_node(witness.id)
        });
        let seen = NodeSeen {
            reachable: finding.is_none(),
            silent_ms: silence.map(|silence| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX)),
            unreached,
            // A witness is not trusted to be brief.
            version: last.map(|last| last.greeted.version.chars().take(40).collect()),
        };
        Some((witness.id, seen, finding))
    }

    /// It sets no timer while the record has no witness. A worker's excerpt never has one.
    pub async fn run(self, consensus: Consensus<TokioRuntime>, peers: Peers, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = self.greet_for_ever(&consensus, &peers) => {}
            () = consensus.clone().serve_witness() => {}
        }
    }

    async fn greet_for_ever(&self, consensus: &Consensus<TokioRuntime>, peers: &Peers) {
        let (mut records, mut delivered) = (consensus.watch_record(), None::<(NodeId, ListedKeys)>);
        loop {
            let found = records.wait_until(|record| record.witness.is_some()).await;
            let Some(witness) = found.ok().and_then(|record| record.witness_node()) else { return };
            let is_known = delivered.as_ref().is_some_and(|(to, keys)| *to == witness.id && peers.keys().equals(keys));
            let keys = (!is_known).then(|| peers.keys().listed());
            match peers.ask(&PeerAddress::from(&witness), GREET, &keys).await {
                Ok(greeted) => {
                    *self.last() = Some(Answered { witness: witness.id, at: Tick::now(), greeted });
                    delivered = keys.map(|keys| (witness.id, keys)).or(delivered);
                }
                // After a line has healed, the old connection would wait out TCP's back-off.
                Err(CallError::Line(_)) => peers.forget_connection(witness.id, Lane::Witness),
                Err(why) => tracing::debug!(%why, "the witness has refused a greeting"),
            }
            tokio::time::sleep(GREET_EVERY).await;
        }
    }
}
