//! Drops the packets between this node and others, with a table of nftables. Only pgstead's own ports are cut, so ssh and other
//! services go on. The kernel forgets the ports unless they are renewed, so the cut ends even if this process is killed.

use super::order::{Order, SILENCE_MAX};
use crate::command;
use crate::drill::parts::Action;
use anyhow::{Context, ensure};
use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

/// A script for `nft`, which applies it as one transaction.
pub struct Rules {
    removal: String,
    tables: String,
}

impl Rules {
    /// Changes nothing yet.
    pub fn checked(order: &Order) -> anyhow::Result<Self> {
        let mut peers = BTreeSet::new();
        for peer in &order.peers {
            let found = (peer.as_str(), 0).to_socket_addrs().with_context(|| format!("cannot resolve {peer}"))?;
            peers.extend(found.map(|address| address.ip()));
        }
        ensure!(
            !peers.iter().any(|peer| peer.is_loopback()),
            "nodes on loopback addresses cannot be cut from each other"
        );
        let ports = order.ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        let mut rules = Self { removal: String::new(), tables: String::new() };
        for family in ["ip", "ip6"] {
            let peers = peers.iter().filter(|peer| peer.is_ipv4() == (family == "ip"));
            let peers = peers.map(ToString::to_string).collect::<Vec<_>>().join(", ");
            if peers.is_empty() {
                continue;
            }
            let (table, timeout) = (format!("{family} pgstead_drill"), 2 * SILENCE_MAX.as_secs());
            // Added first, since a table that is not there cannot be deleted.
            rules.removal += &format!("add table {table}\ndelete table {table}\n");
            rules.tables += &format!(
                "add table {table}\nadd set {table} ports {{ type inet_service; timeout {timeout}s; }}\n\
                 add element {table} ports {{ {ports} }}\n"
            );
            let ways = [("input", "saddr", Action::CutOutbound), ("output", "daddr", Action::CutInbound)];
            for (hook, side, _) in ways.into_iter().filter(|(.., spared_by)| *spared_by != order.action) {
                rules.tables += &format!("add chain {table} {hook} {{ type filter hook {hook} priority 0; }}\n");
                for end in ["sport", "dport"] {
                    rules.tables +=
                        &format!("add rule {table} {hook} {family} {side} {{ {peers} }} tcp {end} @ports drop\n");
                }
            }
        }
        command::output(&["nft", "list", "tables"]).context("a cut needs root and nftables")?;
        Ok(rules)
    }
}

/// In force from the first [`Self::renew`] until it is dropped.
pub struct Cut(pub Rules);

impl Cut {
    pub fn renew(&self) -> anyhow::Result<()> {
        command::output(&["nft", &format!("{}{}", self.0.removal, self.0.tables)]).map(drop)
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        // If this fails, the timeout ends it.
        let _ = command::output(&["nft", &self.0.removal]);
    }
}
