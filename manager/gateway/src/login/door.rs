//! The way by which a client has come. The shared port and edges bypass the firewall of a cluster's ports, so each needs the spec's consent.

use crate::routing_table::Cluster;
use pgstead_types::NodeId;
use pgstead_types::network::directory::Directory;

/// The default is a cluster's own port at this gateway.
#[derive(Clone, Default)]
pub struct Door {
    pub is_shared_port: bool,
    /// The node or edge that has passed the client on. Boxed, because few sessions have one.
    pub via: Option<Box<NodeId>>,
}

impl Door {
    pub fn is_edge(&self, directory: &Directory) -> bool {
        self.via.as_deref().is_some_and(|via| directory.nodes.get(via).is_none_or(|node| node.is_edge))
    }

    /// Returns why the client may not enter, or may not stay.
    pub fn judge(&self, cluster: &Cluster) -> Result<(), String> {
        let (name, spec) = (&cluster.route.name, &cluster.route.sessions.spec);
        if self.is_shared_port && !spec.shared_port {
            return Err(format!("cluster {name} takes no clients on the shared port; set gateway.shared_port = true"));
        }
        let Some(via) = self.via.as_deref() else { return Ok(()) };
        match cluster.network().directory.nodes.get(via) {
            None => Err("the host that passed this connection on was removed".to_string()),
            Some(node) if node.is_edge && !spec.edges => {
                Err(format!("cluster {name} takes no clients through edges; set gateway.edges = true"))
            }
            // The client has connected again by now, and must not wait for the locks of its old transaction.
            Some(node) if cluster.cuts().is_silent(*via) => Err(format!("the network path to {} is down", node.name)),
            Some(_) => Ok(()),
        }
    }
}
