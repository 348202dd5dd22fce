//! Keeps the newest directory on the edge's disk, and makes its nodes the edge's key list.

use crate::host::files;
use crate::network::key_list::KeyList;
use crate::network::lines::LineWatch;
use crate::tasks;
use anyhow::Context;
use pgstead_types::network::directory::{Directory, DirectoryVersion, IssuedDirectory};
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The pause after a failed write, as on a full disk.
const SAVE_AGAIN: Duration = Duration::from_secs(5);
/// The pause after a write grows with the file. The gateway saves its own routes at once, so only a restarted daemon reads older ones.
const SAVE_PAUSE_PER_CLUSTER: Duration = Duration::from_millis(3);

pub struct SavedDirectory {
    me: NodeId,
    path: PathBuf,
    lines: LineWatch,
    keys: KeyList,
    on_disk: DirectoryVersion,
}

impl SavedDirectory {
    /// Reads the file, and puts its directory in force.
    pub fn load(me: NodeId, path: PathBuf, lines: LineWatch, keys: KeyList) -> anyhow::Result<Self> {
        let unusable = || {
            format!(
                "cannot use {}, which has the addresses of the nodes. Run `pgstead token create --edge`, and `pgstead node join` \
                 here with that token",
                path.display()
            )
        };
        let saved: Option<IssuedDirectory> = files::read_json(&path).with_context(unusable)?;
        let saved = saved.filter(|saved| saved.directory.nodes.contains_key(&me)).with_context(unusable)?;
        let on_disk = saved.version;
        keys.replace(roots_of_nodes(&saved.directory));
        lines.set_directory(saved);
        Ok(Self { me, path, lines, keys, on_disk })
    }

    /// Returns when a directory no longer has this edge.
    pub async fn follow_until_removed(mut self) {
        let (mut directories, mut has_failed) = (self.lines.directory(), false);
        let (mut nodes, mut save_at) = (None, Tick::now());
        loop {
            let newest = directories.borrow_and_update().clone();
            if !newest.directory.nodes.contains_key(&self.me) {
                return;
            }
            // The keys come first. A full disk must not delay the removal of a node.
            if nodes.replace(newest.directory.nodes.clone()) != nodes {
                self.keys.replace(roots_of_nodes(&newest.directory));
                save_at = Tick::now();
            }
            let pause = (newest.version != self.on_disk).then(|| save_at.since(Tick::now()));
            if pause == Some(Duration::ZERO) {
                let clusters = u32::try_from(newest.directory.clusters.len()).unwrap_or(u32::MAX);
                save_at = Tick::now() + SAVE_PAUSE_PER_CLUSTER * clusters;
                let (path, version) = (self.path.clone(), newest.version);
                let written = tasks::spawn_blocking(move || files::write_json(&path, &*newest)).await;
                match written.unwrap_or_else(|ended| Err(ended.into())) {
                    Ok(()) => (self.on_disk, has_failed) = (version, false),
                    Err(error) if !has_failed => {
                        tracing::error!(%error, path = %self.path.display(), "cannot save the routes; a restart would use older ones");
                        has_failed = true;
                    }
                    Err(_) => {}
                }
            }
            // The wait cannot fail, because `self` holds the sender.
            let _ = tokio::time::timeout(
                if has_failed { SAVE_AGAIN } else { pause.unwrap_or(Duration::MAX) },
                directories.changed(),
            )
            .await;
        }
    }
}

/// An edge talks only to full nodes.
fn roots_of_nodes(directory: &Directory) -> BTreeMap<NodeId, String> {
    let nodes = directory.nodes.iter().filter(|(_, node)| !node.is_edge);
    nodes.filter_map(|(id, node)| Some((*id, node.root_pem.clone()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::identity::NodeIdentity;
    use crate::host::saved_keys::SavedKeys;
    use crate::network::peers::Peers;
    use crate::network::tls;
    use crate::pki::node_key::NodeSigner;
    use crate::pki::node_leaf;
    use pgstead_types::network::directory::DirectoryNode;

    const EDGE: NodeId = NodeId::from_u128(9);

    fn load(path: PathBuf) -> anyhow::Result<SavedDirectory> {
        tls::install_provider();
        let key_pem = node_leaf::make_key()?;
        let cert_pem = NodeSigner::new(EDGE, &key_pem)?.root_pem().to_string();
        let (deployment, ca_pem) = (Default::default(), cert_pem.clone());
        let identity =
            NodeIdentity { node: EDGE, deployment, ca_pem, cert_pem, key_pem, peers: Vec::new(), recovery: None };
        let peers = Peers::new(&identity, &SavedKeys::default())?;
        SavedDirectory::load(EDGE, path, LineWatch::new(EDGE, peers.clone()), peers.keys().clone())
    }

    /// Hosts from 8 on are edges.
    fn issued(revision: u64, hosts: &[u128]) -> IssuedDirectory {
        let host = |n: &u128| {
            (
                NodeId::from_u128(*n),
                DirectoryNode { is_edge: *n >= 8, root_pem: Some(n.to_string()), ..Default::default() },
            )
        };
        let directory = Directory { nodes: hosts.iter().map(host).collect(), ..Directory::default() };
        IssuedDirectory { version: DirectoryVersion { recovery: None, revision }, directory, ..Default::default() }
    }

    #[tokio::test]
    async fn the_key_list_and_the_file_follow_the_directory_until_it_lacks_the_edge() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("directory.json");
        files::write_json(&path, &issued(1, &[1, 2, 8, 9])).unwrap();
        let saved = load(path.clone()).unwrap();
        let (lines, keys) = (saved.lines.clone(), saved.keys.clone());
        let trusted = || Vec::from_iter(keys.listed().roots.into_values());
        let on_disk = || files::read_json::<IssuedDirectory>(&path).unwrap().unwrap().version.revision;
        assert!(trusted() == ["1", "2"] && keys.is_enforced());

        let changes = async {
            lines.set_directory(issued(2, &[2, 3, 9]));
            while on_disk() != 2 {
                tokio::task::yield_now().await;
            }
            assert_eq!(trusted(), ["2", "3"]);
            lines.set_directory(issued(3, &[2, 3]));
        };
        let both = async { tokio::join!(saved.follow_until_removed(), changes) };
        tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
        assert_eq!(on_disk(), 2);
    }

    #[test]
    fn a_missing_or_damaged_file_says_how_to_join_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("directory.json");
        for text in [None, Some("{\"version\""), Some(serde_json::to_string(&issued(1, &[1])).unwrap().as_str())] {
            if let Some(text) = text {
                std::fs::write(&path, text).unwrap();
            }
            let why = load(path.clone()).err().unwrap().to_string();
            assert!(why.contains("token create --edge"), "{why}");
        }
    }
}
