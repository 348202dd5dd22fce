//! The gateway's server certificates, one for each cluster. They are kept between routing tables, so that the routes change only when a
//! leaf is due. A restarted daemon signs new ones.

use crate::pki::cluster::{Leaf, LeafWanted};
use pgstead_types::network::directory::Directory;
use pgstead_types::record::Record;
use pgstead_types::{ClusterId, WallTime};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Leaves {
    held: BTreeMap<ClusterId, Leaf>,
    /// True if a leaf that is due could not be signed. The cluster keeps its previous leaf.
    failed: bool,
}

impl Leaves {
    /// Signs the leaves that are missing or due, and drops those of removed clusters. `hosts` are this node's own names.
    pub fn renew(&mut self, record: &Record, directory: &Directory, hosts: [&String; 2], now: WallTime) {
        self.held.retain(|cluster, _| record.clusters.contains_key(cluster));
        self.failed = false;
        for cluster in record.clusters.values().filter(|cluster| cluster.secrets.trust.stage.has_own_leaves()) {
            let dialled = directory.gateway_names(cluster.id);
            let wanted = LeafWanted::of(cluster, hosts.into_iter().chain(&dialled));
            if self.of(cluster.id).is_some_and(|leaf| leaf.is_current(&wanted, now)) {
                continue;
            }
            // The gateway gets a key and its certificate in one message, so each leaf can have a new key.
            match Leaf::sign(&wanted, None, now) {
                Ok(leaf) => _ = self.held.insert(cluster.id, leaf),
                Err(error) => {
                    self.failed = true;
                    let error = crate::error_chain::chain(&error);
                    tracing::error!(cluster = %cluster.spec.name, %error, "cannot sign the gateway's certificate");
                }
            }
        }
    }

    /// `None` while the cluster uses its shared certificate.
    pub fn of(&self, cluster: ClusterId) -> Option<&Leaf> {
        self.held.get(&cluster)
    }

    pub fn are_current(&self) -> bool {
        !self.failed
    }
}
