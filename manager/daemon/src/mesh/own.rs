//! This host's part in the mesh: its key, which never leaves it, and its addresses.

use crate::host::command::network_tool;
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::network::address_check;
use pgstead_types::Secret;
use pgstead_types::network::mesh::MeshOffer;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

pub const NOT_CONFIGURED: &str = "its node.toml has no section [mesh]; add one, and restart the daemon";

#[derive(Clone)]
pub struct Own {
    pub offer: MeshOffer,
    pub private_key: Secret,
    pub listen_port: u16,
    /// The address of this host's listeners.
    pub local: Ipv4Addr,
}

impl Own {
    /// Creates the key if there is none. The error says why this host cannot take part.
    pub async fn find(config: &NodeConfig, layout: &Layout) -> Result<Self, String> {
        let mesh = config.mesh.ok_or(NOT_CONFIGURED)?;
        if !rustix::process::geteuid().is_root() {
            return Err("its daemon does not run as root, which the mesh needs".to_string());
        }
        let addresses = BTreeSet::from_iter(address_check::resolve(&config.host).await);
        let (1, Some(&IpAddr::V4(address))) = (addresses.len(), addresses.first()) else {
            let host = &config.host;
            return Err(format!("host = {host:?} stands for {addresses:?}; the mesh needs exactly one IPv4 address"));
        };
        let private_key = ensure_key(layout).await?;
        let public_key = network_tool("wg", &["pubkey"], private_key.expose()).await.map_err(|why| why.to_string())?;
        let offer = MeshOffer { public_key: public_key.trim().to_string(), address, endpoint: mesh.endpoint };
        offer.check()?;
        Ok(Self { offer, private_key, listen_port: mesh.listen_port(), local: local_address(config.listen, address)? })
    }
}

async fn ensure_key(layout: &Layout) -> Result<Secret, String> {
    let path = layout.mesh_key();
    match std::fs::read_to_string(&path) {
        Ok(key) => Ok(Secret::new(key)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let key = network_tool("wg", &["genkey"], "").await.map_err(|why| why.to_string())?;
            let written = files::write_durably(&path, key.as_bytes());
            written.map(|()| Secret::new(key)).map_err(|error| format!("cannot write {}: {error}", path.display()))
        }
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

fn local_address(listen: Option<IpAddr>, public: Ipv4Addr) -> Result<Ipv4Addr, String> {
    let found = match listen {
        None => return Ok(public),
        // Connecting a UDP socket sends nothing. It shows the source address that the kernel chooses.
        Some(listen) if listen.is_unspecified() => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
            .and_then(|socket| socket.connect((public, 9)).and_then(|()| socket.local_addr()))
            .map_err(|error| format!("cannot find this host's own address: {error}; set `listen` to it"))?
            .ip(),
        Some(listen) => listen,
    };
    match found {
        IpAddr::V4(local) => Ok(local),
        IpAddr::V6(_) => Err(format!("listen = \"{found}\" is an IPv6 address; the mesh needs IPv4")),
    }
}
