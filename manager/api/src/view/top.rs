//! What nodes, clusters and members reserve, use and wait for.

use crate::schema::ToSchema;
use pgstead_types::resources::{Cpus, Figures, NodeCapacity, Permille, Reservation};
use pgstead_types::{Bytes, ClusterId, MemberId, NodeId};
use serde::{Deserialize, Serialize};

/// One page of nodes and one of clusters, each in the requested order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopView {
    /// The time over which the figures are averaged.
    pub window_seconds: u32,
    /// Empty unless the token's scope is the deployment.
    pub nodes: Vec<TopNodeView>,
    pub nodes_matching: usize,
    pub clusters: Vec<TopClusterView>,
    pub clusters_matching: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopNodeView {
    #[schema(value_type = String, format = "uuid")]
    pub id: NodeId,
    pub name: String,
    /// `null` if the node has not reported it to the present controller.
    pub capacity: Option<CapacityView>,
    /// The reservations of its members, and the use of the whole host.
    pub load: LoadView,
}

/// The resources that a node offers to members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CapacityView {
    #[schema(value_type = f64)]
    pub cpus: Cpus,
    /// `cpus` times the node's `cpu_overcommit`.
    #[schema(value_type = f64)]
    pub reservable_cpus: Cpus,
    pub memory_bytes: u64,
    pub disk_bytes_per_second: Option<u64>,
    pub network_bytes_per_second: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    pub project: String,
    /// The sums of the known figures of `members`, and their longest waits.
    pub load: LoadView,
    pub members: Vec<TopMemberView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopMemberView {
    #[schema(value_type = String, format = "uuid")]
    pub id: MemberId,
    pub name: String,
    pub node: String,
    pub leads: bool,
    pub load: LoadView,
}

/// A figure is `null` if it is not measured or is out of date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadView {
    #[schema(value_type = f64)]
    pub reserved_cpus: Cpus,
    pub reserved_memory_bytes: u64,
    #[schema(value_type = Option<f64>)]
    pub used_cpus: Option<Cpus>,
    /// Without the page cache.
    pub used_memory_bytes: Option<u64>,
    /// Evicted pages that were read again.
    pub refaults_per_second: Option<u64>,
    pub disk_read_bytes_per_second: Option<u64>,
    pub disk_write_bytes_per_second: Option<u64>,
    /// For a member, its cluster's client traffic at the gateway of the member's node.
    pub network_bytes_per_second: Option<u64>,
    pub sessions: Option<u32>,
    /// The thousandths of the time in which at least one process waited for a CPU.
    pub cpu_wait_permille: Option<u16>,
    pub memory_wait_permille: Option<u16>,
    pub disk_wait_permille: Option<u16>,
}

fn bytes(figure: Option<Bytes>) -> Option<u64> {
    figure.map(|bytes| bytes.0)
}

impl CapacityView {
    pub(crate) fn new(capacity: NodeCapacity) -> Self {
        Self {
            cpus: capacity.cpu,
            reservable_cpus: capacity.reservable_cpu,
            memory_bytes: capacity.memory.0,
            disk_bytes_per_second: bytes(capacity.disk_rate),
            network_bytes_per_second: bytes(capacity.network_rate),
        }
    }
}

impl LoadView {
    pub(crate) fn new(reserved: Reservation, used: &Figures) -> Self {
        let share = |figure: Option<Permille>| figure.map(|share| share.0);
        Self {
            reserved_cpus: reserved.cpu,
            reserved_memory_bytes: reserved.memory.0,
            used_cpus: used.cpu,
            used_memory_bytes: bytes(used.memory),
            refaults_per_second: used.refaults,
            disk_read_bytes_per_second: bytes(used.disk_read),
            disk_write_bytes_per_second: bytes(used.disk_write),
            network_bytes_per_second: bytes(used.network),
            sessions: used.sessions,
            cpu_wait_permille: share(used.cpu_wait),
            memory_wait_permille: share(used.memory_wait),
            disk_wait_permille: share(used.disk_wait),
        }
    }

    /// Reads and writes together.
    pub fn disk_bytes_per_second(&self) -> Option<u64> {
        Some(self.disk_read_bytes_per_second?.saturating_add(self.disk_write_bytes_per_second?))
    }

    /// The waits for CPU, memory and disk, in whole percent.
    pub fn wait_percents(&self) -> [Option<u16>; 3] {
        [self.cpu_wait_permille, self.memory_wait_permille, self.disk_wait_permille]
            .map(|wait| Some(wait?.saturating_add(5) / 10))
    }
}
