//! Makes the kernel's state equal to a setup, through rtnetlink, `wg` and `nft`, and saves what the next start needs.
//!
//! The device outlives the daemon. If it goes, its routes go with it, and the traffic takes the way outside the mesh.

use super::kernel::Kernel;
use super::own::Own;
use super::plan::{IssuedPlan, Plan};
use super::setup::{NFT_TABLE, Object, Setup, Steering, calc_setup, device_name};
use crate::host::command::{ToolError, network_tool};
use crate::host::files;
use crate::tasks;
use anyhow::{Context, bail};
use pgstead_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

/// After `mesh disable`, the device stays this long for peers that have not heard of it yet.
const LINGER: Duration = Duration::from_secs(2);

/// The state that the kernel must have. It is saved, because the quorum may need the mesh before Raft can tell anything.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Wanted {
    pub issued: IssuedPlan,
    pub local: Ipv4Addr,
    pub steering: BTreeMap<NodeId, Steering>,
}

impl Wanted {
    fn setup(&self, me: NodeId) -> Setup {
        self.issued.plan.as_ref().map(|plan| calc_setup(plan, me, self.local, &self.steering)).unwrap_or_default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Changes,
    /// Also repairs what other programs remove: a firewall's reload flushes nftables, and systemd-networkd drops foreign rules.
    Everything,
}

pub struct Device {
    me: NodeId,
    name: String,
    file: PathBuf,
    saved: Option<Wanted>,
    /// What this run of the daemon has applied. `None` before the first success, and after a failure.
    applied: Option<Setup>,
}

impl Device {
    pub fn load(me: NodeId, file: PathBuf) -> Self {
        let saved = files::read_json(&file).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read {}; the mesh starts from the record instead", file.display());
            None
        });
        Self { me, name: device_name(me), file, saved, applied: None }
    }

    pub fn saved(&self) -> Option<&Wanted> {
        self.saved.as_ref()
    }

    /// Unlike `/sys`, this directory follows the daemon's network namespace.
    fn settings(device: &str) -> PathBuf {
        PathBuf::from("/proc/sys/net/ipv4/conf").join(device)
    }

    pub fn exists(&self) -> bool {
        Self::settings(&self.name).exists()
    }

    pub async fn ensure(&mut self, own: &Own, wanted: &Wanted, extent: Extent) -> anyhow::Result<()> {
        let Some(plan) = &wanted.issued.plan else { return Ok(()) };
        let mut applied = self.applied.take();
        let before = applied.clone().or_else(|| Some(self.saved.as_ref()?.setup(self.me))).unwrap_or_default();
        if self.saved.is_none() {
            // Saved first, so that no crash leaves a device that the next start does not know of.
            self.save(wanted).await?;
        }
        if !self.exists() {
            self.create(plan).await?;
            applied = None;
        }
        let setup = wanted.setup(self.me);
        self.ensure_peers(own, applied.as_ref(), &setup).await?;
        let is_same = |held: &Setup| {
            (held.mtu, &held.objects, &held.translation) == (setup.mtu, &setup.objects, &setup.translation)
        };
        if extent == Extent::Everything || !applied.as_ref().is_some_and(is_same) {
            self.ensure_routing(&before, &setup).await?;
        }
        self.applied = Some(setup);
        self.save(wanted).await
    }

    async fn save(&mut self, wanted: &Wanted) -> anyhow::Result<()> {
        if self.saved.as_ref() != Some(wanted) {
            let (file, copy) = (self.file.clone(), wanted.clone());
            let written = tasks::spawn_blocking(move || files::write_json(&file, &copy)).await?;
            written.with_context(|| format!("cannot write {}", self.file.display()))?;
            self.saved = Some(wanted.clone());
        }
        Ok(())
    }

    fn kernel(&self) -> anyhow::Result<Kernel> {
        Kernel::connect(&self.name).context("cannot open a netlink socket")
    }

    async fn create(&self, plan: &Plan) -> anyhow::Result<()> {
        let (kernel, network) = (self.kernel()?, plan.network);
        if let Some(route) = kernel.find_route_into(network).await.context("cannot read the host's routes")? {
            bail!("this host uses {network}/16 already ({route}); disable the mesh, and choose another --network");
        }
        if let Err(refusal) = kernel.create_device().await {
            // It detaches, and exits when its device is deleted.
            let started = network_tool("wireguard-go", &[&self.name], "").await;
            started.with_context(|| format!("the kernel has no WireGuard ({refusal})"))?;
        }
        tracing::info!(device = %self.name, "created the mesh's device");
        Ok(())
    }

    /// Leaves unchanged peers alone: WireGuard may have learnt a better endpoint, and setting the port closes the socket for a moment.
    async fn ensure_peers(&self, own: &Own, applied: Option<&Setup>, setup: &Setup) -> anyhow::Result<()> {
        let mut words = vec!["set".to_string(), self.name.clone()];
        let mut input = "";
        let present: Vec<String> = match applied {
            Some(applied) => applied.peers.keys().cloned().collect(),
            None => {
                let port = own.listen_port.to_string();
                if self.show("public-key").await?.trim() != own.offer.public_key
                    || self.show("listen-port").await?.trim() != port
                {
                    words.extend(["listen-port".into(), port, "private-key".into(), "/dev/stdin".into()]);
                    input = own.private_key.expose();
                }
                self.show("peers").await?.lines().map(str::to_string).collect()
            }
        };
        for key in present.into_iter().filter(|key| !setup.peers.contains_key(key)) {
            words.extend(["peer".into(), key, "remove".into()]);
        }
        for (key, peer) in &setup.peers {
            let held = applied.and_then(|applied| applied.peers.get(key));
            if held != Some(peer) {
                words.extend(["peer".into(), key.clone(), "allowed-ips".into(), peer.allowed_ips.clone()]);
            }
            if let Some(endpoint) = peer.endpoint.filter(|_| held.is_none_or(|held| held.endpoint != peer.endpoint)) {
                words.extend(["endpoint".into(), endpoint.to_string()]);
            }
        }
        if words.len() > 2 {
            network_tool("wg", &Vec::from_iter(words.iter().map(String::as_str)), input).await?;
        }
        Ok(())
    }

    async fn show(&self, what: &str) -> Result<String, ToolError> {
        network_tool("wg", &["show", &self.name, what], "").await
    }

    async fn ensure_routing(&self, before: &Setup, setup: &Setup) -> anyhow::Result<()> {
        // The kernel sends redirects if `all` or the device asks for them. Other devices keep their own value.
        let name = self.name.as_str();
        for (device, key, value) in [
            (name, "forwarding", "1"),
            (name, "rp_filter", "2"),
            (name, "accept_redirects", "0"),
            (name, "send_redirects", "0"),
            ("all", "send_redirects", "0"),
        ] {
            let path = Self::settings(device).join(key);
            if !std::fs::read_to_string(&path).is_ok_and(|held| held.trim() == value) {
                std::fs::write(&path, value).with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        match &setup.translation {
            Some(rules) => drop(network_tool("nft", &["-f", "-"], rules).await?),
            None => remove_translation(before).await,
        }
        let kernel = self.kernel()?;
        // One refused object must not keep the others out.
        let stale = before.objects.iter().filter(|object| !setup.objects.contains(object)).chain(&setup.absent);
        let mut outcome = remove_objects(&kernel, stale.collect()).await;
        outcome = outcome.and(kernel.bring_up(setup.mtu).await.with_context(|| format!("cannot bring {name} up")));
        for object in &setup.objects {
            outcome = outcome.and(kernel.ensure(object).await.with_context(|| format!("cannot add {object:?}")));
        }
        outcome
    }

    /// Takes everything of the mesh from this host, except the key.
    pub async fn remove(&mut self) -> anyhow::Result<()> {
        let Some(saved) = &self.saved else { return Ok(()) };
        let setup = self.applied.take().unwrap_or_else(|| saved.setup(self.me));
        let kernel = self.kernel()?;
        let rules = setup.objects.iter().filter(|object| matches!(object, Object::Rule(_)));
        // Without the device, the tables are empty, and a rule that stays has no effect.
        if let Err(why) = remove_objects(&kernel, rules.collect()).await {
            tracing::warn!("{why:#}");
        }
        if self.exists() {
            tokio::time::sleep(LINGER).await;
            kernel.remove_device().await.with_context(|| format!("cannot remove {}", self.name))?;
        }
        remove_translation(&setup).await;
        files::ensure_removed(&self.file).with_context(|| format!("cannot remove {}", self.file.display()))?;
        self.saved = None;
        tracing::info!(device = %self.name, "removed the mesh's device");
        Ok(())
    }
}

/// Tries all objects, and returns the first failure.
async fn remove_objects(kernel: &Kernel, objects: Vec<&Object>) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    for object in objects {
        outcome = outcome.and(kernel.ensure_removed(object).await.with_context(|| format!("cannot remove {object:?}")));
    }
    outcome
}

async fn remove_translation(setup: &Setup) {
    // The table is gone after a reboot. Without the device it matches nothing.
    if setup.translation.is_some() {
        let _ = network_tool("nft", &["-f", "-"], &format!("delete {NFT_TABLE}\n")).await;
    }
}
