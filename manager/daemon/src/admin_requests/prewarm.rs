//! Keeps the leaders' hot blocks in the cache of this node's warm standbys. Replay alone reads only the blocks that change.

use super::node_backend::NodeBackend;
use crate::network::calls::{Call, FOR_OPERATOR};
use pgstead_types::hot_blocks::HotBlocks;
use pgstead_types::record::{ClusterRecord, Duty, Lifecycle, MemberRecord, Record, Standing};
use pgstead_types::{Epoch, Incarnation, MemberId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

pub const HOT_BLOCKS: Call<(MemberId, Option<u64>), HotBlocks> = Call::new("/internal/hot-blocks", FOR_OPERATOR);

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which Postgres' own `autoprewarm` lists the buffers.
const LOAD_EVERY: Duration = Duration::from_secs(300);

struct Loaded {
    at: Tick,
    /// [`HotBlocks::reads`] of the last list that was loaded.
    reads: Option<u64>,
}

impl NodeBackend {
    /// Runs on every node until `stop`. It sets no timer while the node has no extra standby.
    pub async fn run_prewarm(self, mut stop: watch::Receiver<bool>) {
        let is_used = |record: &Record| !self.own_extras(record).is_empty();
        let (mut changes, mut loaded) = (self.consensus.watch_record(), BTreeMap::new());
        loop {
            let record = changes.get();
            let round = async {
                loaded = self.prewarm_all(&record, std::mem::take(&mut loaded)).await;
                tokio::time::sleep(CHECK_INTERVAL).await;
            };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = round, if is_used(&record) => {}
                changed = changes.wait_until(|next| is_used(next)), if !is_used(&record) => if changed.is_err() { return },
            }
        }
    }

    fn own_extras<'a>(&self, record: &'a Record) -> Vec<(&'a ClusterRecord, &'a MemberRecord)> {
        let own = record.clusters_on(self.consensus.node());
        let extras =
            own.filter(|(cluster, member)| cluster.is_extra(member.id) && member.standing == Standing::Settled);
        extras.filter(|(cluster, _)| cluster.lifecycle == Lifecycle::Active && cluster.is_confirmed()).collect()
    }

    /// A reader loads the blocks only once. After that, its own clients decide what is hot.
    async fn prewarm_all(
        &self,
        record: &Record,
        mut before: BTreeMap<(Incarnation, Epoch), Loaded>,
    ) -> BTreeMap<(Incarnation, Epoch), Loaded> {
        let mut loaded = BTreeMap::new();
        for (cluster, member) in self.own_extras(record) {
            let key = (member.current(), cluster.epoch);
            let next = match before.remove(&key) {
                Some(last) if cluster.duty(member.id) == Duty::Reader || Tick::now().since(last.at) < LOAD_EVERY => {
                    last
                }
                last => {
                    let reads = self.prewarm(cluster, member, last.and_then(|last| last.reads)).await;
                    if let Err(why) = &reads {
                        tracing::warn!(cluster = %cluster.spec.name, member = %member.name, %why, "cannot load the leader's hot blocks");
                    }
                    Loaded { at: Tick::now(), reads: reads.ok() }
                }
            };
            loaded.insert(key, next);
        }
        loaded
    }

    async fn prewarm(&self, cluster: &ClusterRecord, member: &MemberRecord, known: Option<u64>) -> Result<u64, String> {
        let leader = cluster.leader().ok_or("the cluster has no leader")?;
        let hot = self.ask_node(leader.node, HOT_BLOCKS, &(leader.id, known)).await.map_err(|why| why.to_string())?;
        let hot = hot.ok_or("the leader's host runs an earlier version of pgstead")?;
        if !hot.ranges.is_empty() {
            let bytes =
                self.instances.get(member.id)?.load_blocks(&hot.ranges).await.map_err(|error| error.to_string())?;
            tracing::info!(cluster = %cluster.spec.name, member = %member.name, bytes = bytes.0, "loaded the leader's hot blocks");
        }
        Ok(hot.reads)
    }
}
