//! The addresses of throwaway nodes: a block of loopback addresses, or a network namespace for each node on a bridge. Packets between
//! regions take another way if the drill has lines.
//!
//! The runner and the user's command stay in the machine's own network. The one link that is added to it vanishes with the bridge's
//! namespace, so with its keeper.

use crate::command;
use crate::host::long_lines::{Node, device_name};
use anyhow::{Context, bail};
use std::net::{Ipv4Addr, TcpListener};

/// Below the ports of outgoing connections, and away from those of an installed pgstead.
pub const NODE_PORT: u16 = 17_480;
/// Three for each of ten clusters: a drill restores a copy, and a visitor of the demo may create more.
pub const CLUSTER_PORTS: std::ops::RangeInclusive<u16> = 17_481..=17_510;
/// This machine's own address in a block.
pub const OWN: u8 = 254;
/// The floating address in a block.
pub const FLOATING: u8 = 253;

pub struct Network {
    block: [u8; 3],
    link: Link,
}

enum Link {
    /// Other drills find the block taken.
    Loopback { _claim: TcpListener },
    /// In the namespace of this process.
    Bridge { pid: u32 },
}

/// Drills that start together begin at different blocks.
fn blocks() -> impl Iterator<Item = u8> {
    (0..=u8::MAX).map(|step| step.wrapping_add(std::process::id().to_le_bytes()[0]))
}

/// Runs `ip` in the network of that process.
fn ip(pid: u32, arguments: &str) -> anyhow::Result<String> {
    command::output(&format!("nsenter --target {pid} --net ip {arguments}").split(' ').collect::<Vec<_>>())
}

impl Network {
    pub fn loopback() -> anyhow::Result<Self> {
        let claim = |block| {
            let claim = TcpListener::bind((Ipv4Addr::new(127, 77, block, OWN), NODE_PORT)).ok()?;
            Some(Self { block: [127, 77, block], link: Link::Loopback { _claim: claim } })
        };
        blocks()
            .find_map(claim)
            .with_context(|| format!("port {NODE_PORT} is taken on all of 127.77.0.0/16; stop its listener"))
    }

    /// In 198.18.0.0/16, which RFC 2544 reserves for tests.
    pub fn bridged(pid: u32) -> anyhow::Result<Self> {
        let (me, mut last) = (std::process::id(), String::new());
        ip(pid, "link add switch up type bridge")?;
        for block in blocks() {
            if !ip(me, &format!("route show root 198.18.{block}.0/24"))?.is_empty() {
                continue;
            }
            // The link's name is the claim.
            if let Err(error) = ip(me, &format!("link add pgstead{block} type veth peer name runner netns {pid}")) {
                last = error.to_string();
                continue;
            }
            ip(pid, "link set runner master switch up")?;
            ip(me, &format!("address add 198.18.{block}.{OWN}/24 dev pgstead{block}"))?;
            ip(me, &format!("link set pgstead{block} up"))?;
            return Ok(Self { block: [198, 18, block], link: Link::Bridge { pid } });
        }
        bail!("no network in 198.18.0.0/16 can be used. {last}")
    }

    pub fn is_bridged(&self) -> bool {
        matches!(self.link, Link::Bridge { .. })
    }

    pub fn address(&self, node: u8) -> Ipv4Addr {
        Ipv4Addr::new(self.block[0], self.block[1], self.block[2], node)
    }

    /// Connects the namespace of a node's keeper.
    pub fn attach(&self, node: u8, keeper: u32) -> anyhow::Result<()> {
        let Link::Bridge { pid } = self.link else { return Ok(()) };
        ip(pid, &format!("link add n{node} type veth peer name eth0 netns {keeper}"))?;
        ip(pid, &format!("link set n{node} master switch up"))?;
        ip(keeper, &format!("address add {}/24 dev eth0", self.address(node)))?;
        ip(keeper, "link set eth0 up")?;
        ip(keeper, "link set lo up").map(drop)
    }

    /// Moves a node's end of the long lines from the bridge's namespace to its keeper's, and routes the far nodes into it.
    pub fn attach_lines(&self, node: &Node, keeper: u32) -> anyhow::Result<()> {
        let Link::Bridge { pid } = self.link else { return Ok(()) };
        let (device, own) = (device_name(node.address), node.address);
        ip(pid, &format!("link set {device} netns {keeper}"))?;
        // A whole window of TCP may be sent before the first packet is read.
        ip(keeper, &format!("link set {device} txqueuelen 8192 up"))?;
        // Reverse-path filters refuse packets on a device without an address.
        ip(keeper, &format!("address add {own}/32 dev {device}"))?;
        node.lines
            .keys()
            .try_for_each(|far| ip(keeper, &format!("route add {far}/32 dev {device} src {own}")).map(drop))
    }
}
