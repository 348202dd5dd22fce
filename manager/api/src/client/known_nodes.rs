//! Remembers which node is behind which server, so that a lock-out can avoid the compromised host without asking anybody first.
//! The list is a file beside the profile, because older versions refuse a profile with a new field.

use super::profile::Profile;
use crate::servers::NamedNode;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownNodes(Vec<NamedNode>);

fn beside(profile: &Path, ending: &str) -> PathBuf {
    let mut path = profile.as_os_str().to_owned();
    path.push(ending);
    path.into()
}

impl KnownNodes {
    /// The list is empty if the file is missing or damaged.
    pub fn load(profile: &Path) -> Self {
        let text = std::fs::read(beside(profile, ".nodes")).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// Saves the nodes that the deployment has named. It writes nothing if they are unchanged, or if another user owns the profile.
    pub fn learn(profile: &Path, named: Vec<NamedNode>) -> std::io::Result<()> {
        let held = std::fs::metadata(profile)?;
        let is_mine = held.is_file() && held.uid() == rustix::process::geteuid().as_raw();
        if named.is_empty() || !is_mine || Self::load(profile).0 == named {
            return Ok(());
        }
        // Commands run side by side, so each writes its own file first.
        let new = beside(profile, &format!(".nodes.{}.new", std::process::id()));
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        let written = file.write_all(&serde_json::to_vec_pretty(&named)?);
        written.and_then(|()| std::fs::rename(&new, beside(profile, ".nodes"))).inspect_err(|_| {
            let _ = std::fs::remove_file(&new);
        })
    }

    /// Whether the server is known to be the node with this name or id.
    pub fn is_node(&self, server: &str, node: &str) -> bool {
        let is_it = |known: &NamedNode| known.name == node || known.id.to_string() == node;
        self.0.iter().any(|known| is_it(known) && known.url == server.trim_end_matches('/'))
    }

    /// The profile with only those servers that are known to be other nodes. `None` if no such server is known.
    pub fn avoiding(&self, profile: &Profile, node: &str) -> Option<Profile> {
        let others = self.0.iter().map(|known| &known.url).filter(|server| !self.is_node(server, node));
        let mut servers: Vec<String> = others.cloned().collect();
        // The servers that the user has chosen are the most likely to be reachable from here.
        servers.sort_by_key(|server| !profile.servers.contains(server));
        (!servers.is_empty()).then(|| Profile { servers, named: Vec::new(), ..profile.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::NodeId;

    fn named(n: u128) -> NamedNode {
        NamedNode { id: NodeId::from_u128(n), name: format!("db{n}"), url: format!("https://10.0.0.{n}:7480") }
    }

    #[test]
    fn only_servers_that_are_known_to_be_other_nodes_are_asked() {
        let text = r#"{"servers": ["https://10.0.0.1:7480", "https://balancer:7480", "https://10.0.0.3:7480"],
            "ca_pem": "x", "token": "t"}"#;
        let profile: Profile = serde_json::from_str(text).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("profile.json");
        profile.save(&path).unwrap();
        assert_eq!(KnownNodes::load(&path).avoiding(&profile, "db1"), None);
        KnownNodes::learn(&path, vec![named(1), named(2), named(3)]).unwrap();
        for asked in ["db1".to_string(), NodeId::from_u128(1).to_string()] {
            let safe = KnownNodes::load(&path).avoiding(&profile, &asked).unwrap();
            assert_eq!(safe.servers, [named(3).url, named(2).url]);
        }
        assert_eq!(Profile::load(&path).unwrap(), profile);
    }
}
