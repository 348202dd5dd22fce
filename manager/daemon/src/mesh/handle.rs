//! What the mesh's tasks share, and what the rest of the daemon reads of them.

use super::checks;
use super::device::{Device, Extent};
use super::faults::Fault;
use super::own::Own;
use super::plan::IssuedPlan;
use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use futures::future::join_all;
use pgstead_types::network::mesh::{MeshState, Tunnel};
use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// The part of the mesh that has a trouble, in the order in which the parts need each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Host,
    Record,
    Device,
    Probes,
}

#[derive(Default)]
pub(super) struct Seen {
    troubles: BTreeMap<Part, String>,
    pub tunnels: BTreeMap<NodeId, Tunnel>,
    pub faults: Vec<Fault>,
}

#[derive(Clone)]
pub struct Mesh {
    pub(super) me: NodeId,
    pub(super) config: Arc<NodeConfig>,
    layout: Layout,
    /// `None` while this host cannot take part.
    pub(super) own: watch::Sender<Option<Own>>,
    /// The newest plan that this node knows: from its disk, its record or a peer.
    pub(super) plans: watch::Sender<IssuedPlan>,
    pub(super) device: Arc<tokio::sync::Mutex<Device>>,
    seen: Arc<Mutex<Seen>>,
}

impl Mesh {
    /// Brings the mesh up as it was saved. Call this before Raft starts. A failure becomes a finding, and is tried again later.
    pub async fn restore(config: &NodeConfig, layout: &Layout, me: NodeId) -> Self {
        let device = Device::load(me, layout.mesh_state());
        let saved = device.saved().cloned();
        let mesh = Self {
            me,
            config: Arc::new(config.clone()),
            layout: layout.clone(),
            own: watch::Sender::new(None),
            plans: watch::Sender::new(saved.as_ref().map(|saved| saved.issued.clone()).unwrap_or_default()),
            device: Arc::new(tokio::sync::Mutex::new(device)),
            seen: Arc::default(),
        };
        if let (Some(own), Some(mut saved)) = (mesh.find_own().await, saved)
            && saved.issued.including(me, &own.offer).is_some()
        {
            saved.local = own.local;
            let ensured = mesh.device.lock().await.ensure(&own, &saved, Extent::Everything).await;
            mesh.note(Part::Device, ensured.err().map(|why| format!("{why:#}")));
        }
        mesh
    }

    pub(super) async fn find_own(&self) -> Option<Own> {
        let known = self.own.borrow().clone();
        if known.is_some() {
            return known;
        }
        let found = Own::find(&self.config, &self.layout).await;
        self.note(Part::Host, found.as_ref().err().cloned());
        let own = found.ok()?;
        self.own.send_replace(Some(own.clone()));
        Some(own)
    }

    /// Takes the device, its rules and its routes from this host.
    pub async fn remove_device(&self) {
        let removed = self.device.lock().await.remove().await;
        self.note(Part::Device, removed.err().map(|why| format!("{why:#}")));
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("nothing panics while it holds the mesh's state")
    }

    /// Sets or clears a trouble. It is logged once.
    pub(super) fn note(&self, part: Part, trouble: Option<String>) {
        let mut seen = self.seen();
        match trouble {
            None => drop(seen.troubles.remove(&part)),
            Some(why) => {
                if self.config.mesh.is_some() && seen.troubles.get(&part) != Some(&why) {
                    tracing::warn!("this node cannot take part in the mesh: {why}");
                }
                seen.troubles.insert(part, why);
            }
        }
    }

    pub fn state(&self) -> MeshState {
        let seen = self.seen();
        MeshState {
            trouble: seen.troubles.values().next().cloned(),
            has_endpoint: self.config.mesh.is_some_and(|mesh| mesh.endpoint.is_some()),
            tunnels: seen.tunnels.clone(),
            unreachable_outside: BTreeSet::new(),
        }
    }

    /// Like [`Self::state`], after a test of the way to each peer outside the mesh. It takes up to 3 s.
    pub async fn state_with_outside(&self) -> MeshState {
        let local = self.own.borrow().as_ref().map(|own| own.local);
        let plan = self.plans.borrow().plan.clone();
        let mut tests = Vec::new();
        if let (Some(local), Some(plan)) = (local, plan) {
            for (id, peer) in plan.peers(self.me) {
                tests.push(unreachable_outside(id, local, (peer.mesh.offer.address, peer.daemon_port).into()));
            }
        }
        let unreachable_outside = join_all(tests).await.into_iter().flatten().collect();
        MeshState { unreachable_outside, ..self.state() }
    }

    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let (Some(_), Some(node)) = (&record.network.mesh, record.nodes.get(&self.me)) else { return Vec::new() };
        let seen = self.seen();
        match seen.troubles.values().next() {
            Some(why) => {
                let text = format!("{} cannot take part in the mesh: {why}", node.name);
                vec![Finding::warning(FindingCode::MeshUnusable, text).on_node(self.me)]
            }
            None => seen.faults.iter().map(|fault| fault.finding(record, self.me)).collect(),
        }
    }
}

/// Tries twice, because a regular check may be using the same ports.
async fn unreachable_outside(peer: NodeId, local: Ipv4Addr, daemon: SocketAddr) -> Option<NodeId> {
    (!checks::connects_outside(local, daemon).await && !checks::connects_outside(local, daemon).await).then_some(peer)
}
