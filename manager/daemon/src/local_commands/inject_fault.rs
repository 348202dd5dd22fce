//! `pgstead drill inject`: tells the drill's code which node this host is, and where its files are.

use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use anyhow::Context;
use pgstead_drills::LocalNode;
use std::path::Path;

pub fn run(config: &Path) -> anyhow::Result<()> {
    let layout = Layout::new(&NodeConfig::load_for_edge(config)?.data_dir);
    let path = Some(layout.witness_identity()).filter(|path| path.exists()).unwrap_or_else(|| layout.identity());
    let identity: NodeIdentity = files::read_json(&path)
        .context("cannot read this node's identity; run this as the daemon's user")?
        .context("this host is not a node; check --via")?;
    pgstead_drills::inject(&LocalNode {
        id: identity.node,
        lock: layout.lock(),
        run: layout.run(),
        gateway: layout.gateway(),
    })
}
