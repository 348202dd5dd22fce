//! The handle through which a daemon feeds the watch of its lines, and reads the results.

use super::table::Table;
use super::targets::RaftRole;
use crate::network::peers::Peers;
use pgstead_types::network::directory::IssuedDirectory;
use pgstead_types::network::edges::{EdgeSeen, EdgeStatus};
use pgstead_types::network::lines::{LineMatrix, LineState, Lines};
use pgstead_types::{Finding, NodeId, Tick};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The longest that an operator waits for a measurement. A line that has never answered is down by then.
const MEASURE_TIME_MAX: Duration = Duration::from_secs(3);
const MEASURE_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Clones share the state. `run` does the measuring, and `router` answers the other hosts.
#[derive(Clone)]
pub struct LineWatch {
    pub(super) peers: Peers,
    table: Arc<Mutex<Table>>,
    /// Wakes `run`, which publishes the table's sums.
    pub(super) news: Arc<Notify>,
    pub(super) directory: watch::Sender<Arc<IssuedDirectory>>,
    pub(super) lines: watch::Sender<Arc<Lines>>,
}

impl LineWatch {
    pub fn new(me: NodeId, peers: Peers) -> Self {
        let (news, directory, lines) = Default::default();
        Self { peers, table: Arc::new(Mutex::new(Table::new(me))), news, directory, lines }
    }

    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("nothing panics while it holds the lines")
    }

    /// Sets this host's own directory: from the record on a node, from disk on an edge.
    pub fn set_directory(&self, own: IssuedDirectory) {
        self.change_directories(|table| {
            let me = table.me;
            table.directories.set_own(own, me);
        });
    }

    pub(super) fn change_directories(&self, change: impl FnOnce(&mut Table)) {
        let mut table = self.table();
        change(&mut table);
        // The table's lock keeps the published directories in order.
        let before = self.directory.send_replace(table.directories.newest().clone());
        let (old, new) = (&before.directory, table.directory());
        // With workers, the nodes to ping do not depend on the clusters.
        if !new.has_workers() || (&new.nodes, &new.keepers, &new.settings) != (&old.nodes, &old.keepers, &old.settings)
        {
            self.news.notify_one();
        }
    }

    pub fn set_gateway_serves(&self, serves: bool) {
        if self.table().serves.replace(serves) != Some(serves) {
            self.news.notify_one();
        }
    }

    /// Sets the status that an edge sends with its pings.
    pub fn set_edge_status(&self, status: EdgeStatus) {
        self.table().edge = Some(status);
    }

    /// The last ping of an edge at this node.
    pub fn edge_seen(&self, edge: NodeId) -> Option<EdgeSeen> {
        let table = self.table();
        let heard = table.heard.get(&edge)?;
        let silent_ms = u64::try_from(Tick::now().since(heard.at).as_millis()).unwrap_or(u64::MAX);
        Some(EdgeSeen { silent_ms, status: heard.note.edge.clone().unwrap_or_default() })
    }

    pub fn set_raft(&self, raft: RaftRole) {
        let mut table = self.table();
        if table.raft != raft {
            table.raft = raft;
            self.news.notify_one();
        }
    }

    /// The newest directory: this host's own, or a peer's. The receiver also wakes at every change of the own record, which may have new
    /// keys or rules for the gateway.
    pub fn directory(&self) -> watch::Receiver<Arc<IssuedDirectory>> {
        self.directory.subscribe()
    }

    /// The lines for the gateway. They change only when a state or a steadied round trip does.
    pub fn lines(&self) -> watch::Receiver<Arc<Lines>> {
        self.lines.subscribe()
    }

    /// This host's lines and those of the peers that it hears. It is empty while this host sends no pings.
    pub fn matrix(&self) -> LineMatrix {
        let table = self.table();
        if table.pings_since.is_some() { table.matrix(Tick::now()) } else { LineMatrix::new() }
    }

    /// The findings about broken, one-way and flapping lines.
    pub fn findings(&self) -> Vec<Finding> {
        let newest = self.directory.borrow().clone();
        super::findings::of_lines(&newest.directory, &self.matrix())
    }

    /// Whether the node answers small pings, and no large ones.
    pub fn drops_large_packets(&self, node: NodeId) -> bool {
        let seen = self.table().lines.get(&node).map(|line| line.seen(Tick::now()));
        seen.is_some_and(|seen| seen.state == LineState::Up && seen.drops_large_packets)
    }

    /// A reachable peer that hears a controller, and that controller, while this node hears none.
    pub fn way_to_controller(&self) -> Option<(NodeId, NodeId)> {
        self.table().way_to_controller(Tick::now())
    }

    /// Like [`Self::matrix`], but starts the pings if necessary, and waits for their first results.
    pub async fn measure(&self) -> LineMatrix {
        let begun = Tick::now();
        self.table().on_operator_asked(begun);
        self.news.notify_one();
        while !self.is_measured() && Tick::now().since(begun) < MEASURE_TIME_MAX {
            tokio::time::sleep(MEASURE_CHECK_EVERY).await;
        }
        self.matrix()
    }

    /// Whether the pings have run for a while, or every node has already answered every other.
    fn is_measured(&self) -> bool {
        let (table, now) = (self.table(), Tick::now());
        let Some(since) = table.pings_since else { return false };
        let (matrix, others) = (table.matrix(now), table.lines.len());
        let up = matrix.values().flat_map(|row| row.values()).filter(|line| line.state == LineState::Up).count();
        now.since(since) >= MEASURE_TIME_MAX || up >= others * (others + 1)
    }
}
