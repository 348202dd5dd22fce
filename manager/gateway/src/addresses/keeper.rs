//! Keeps one shared address. Each round reads the host's devices, decides, and renews or removes the address.
//!
//! The device, not this process, says who holds the address. So a new gateway process goes on where its predecessor stopped.

use super::arp::Arp;
use super::board::Board;
use super::election::{Election, Own, RANK_MAX};
use super::fitness::{Fitness, Health, Subnet, Unfit};
use super::frames::{Mac, Word};
use super::kernel::{Assigned, Kernel, LOOPBACK};
use pgstead_types::Tick;
use pgstead_types::network::addresses::{AddressKind, AddressState};
use pgstead_types::routes::network::RouteNetwork;
use rustix::thread::CapabilitySet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

const RENEW_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    #[error(
        "the gateway lacks the capability {0}; run the node as root, or give it that capability and restart its gateway"
    )]
    Lacks(&'static str),
    #[error(
        "another program has configured this address on the host, so pgstead leaves it alone; remove it there, or choose another address"
    )]
    Configured,
    #[error(
        "the address lies in this host's own subnet, where it may belong to a router or another machine; choose an anycast address \
         outside the hosts' subnets, or use --floating"
    )]
    InOwnSubnet,
    #[error("the device {0} has no ARP; use an anycast address on this network")]
    NoArp(String),
    #[error("a floating address must be an IPv4 address")]
    NotIpv4,
    #[error("the kernel refused a request: {0}")]
    Kernel(#[from] io::Error),
}

/// The gateway's state at the start of a round.
pub struct Situation<'a> {
    pub network: &'a RouteNetwork,
    pub board: &'a Board,
    pub can_listen: bool,
}

/// The state of the address after a round, with its reason for the operator.
pub type Outcome = (AddressState, Option<String>);

pub struct Keeper {
    address: IpAddr,
    kind: AddressKind,
    kernel: Option<Kernel>,
    health: Health,
    /// Whether the last round left the address on its device.
    holds: bool,
    floating: Option<Floating>,
}

struct Floating {
    arp: Arp,
    mac: Mac,
    /// A second device of this host on the same switch answers probes too.
    own_macs: Vec<Mac>,
    election: Election,
}

impl Keeper {
    pub fn new(address: IpAddr, kind: AddressKind) -> Self {
        Self { address, kind, kernel: None, health: Health::default(), holds: false, floating: None }
    }

    pub async fn keep(&mut self, situation: &Situation<'_>) -> Result<Outcome, KeepError> {
        let (kernel, all) = self.look(situation.board).await?;
        let assigned = all.iter().find(|assigned| assigned.address == self.address);
        if std::mem::take(&mut self.holds) && assigned.is_none() {
            tracing::warn!(address = %self.address, "the shared address has expired, because it was not renewed in time");
            self.health.on_expired(Tick::now());
        }
        let outcome = match (self.kind, self.address) {
            _ if assigned.is_some_and(|assigned| assigned.held_for.is_none()) => Err(KeepError::Configured),
            // The host would stop answering that machine, and so could cut itself off.
            (AddressKind::Anycast, _) if all.iter().any(|own| is_in_subnet(self.address, own)) => {
                check_capability(CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN").and(Err(KeepError::InOwnSubnet))
            }
            (AddressKind::Anycast, _) => self.keep_anycast(&kernel, assigned, situation).await,
            (AddressKind::Floating, IpAddr::V4(address)) => self.keep_floating(&kernel, address, &all, situation).await,
            (AddressKind::Floating, IpAddr::V6(_)) => Err(KeepError::NotIpv4),
        };
        self.kernel = Some(kernel);
        if outcome.is_err() {
            self.floating = None;
        }
        outcome
    }

    /// For a process that does not accept clients. Its successor keeps the address, but the clients of this process depend on it too.
    pub async fn watch(&mut self, board: &Board) -> io::Result<()> {
        (self.holds, self.floating) = (false, None);
        self.kernel = Some(self.look(board).await?.0);
        Ok(())
    }

    /// Removes the address now, so that another node need not wait for it to expire.
    pub async fn release(&mut self, board: &Board) -> io::Result<()> {
        let (kernel, all) = self.look(board).await?;
        let own = all.iter().find(|assigned| assigned.address == self.address && assigned.held_for.is_some());
        remove(&kernel, own, board).await?;
        match &self.floating {
            Some(floating) if own.is_some() => floating.arp.say(Word::Release, floating.mac),
            _ => Ok(()),
        }
    }

    /// Returns when the next round is due. `began` is the start of the last one.
    pub async fn due(&self, began: Tick) {
        let renewal = began + RENEW_EVERY;
        let Some(floating) = &self.floating else { return tokio::time::sleep(renewal.since(Tick::now())).await };
        let wait = renewal.min(floating.election.wake_at()).since(Tick::now());
        let _ = tokio::time::timeout(wait, floating.arp.stirred()).await;
    }

    /// The caller puts the connection back. After an error or a timeout, the next round opens a new one.
    async fn look(&mut self, board: &Board) -> io::Result<(Kernel, Vec<Assigned>)> {
        let kernel = self.kernel.take().map_or_else(Kernel::connect, Ok)?;
        let is_there = |all: &[Assigned]| all.iter().any(|assigned| assigned.address == self.address);
        let mut all = kernel.addresses().await?;
        // The kernel's list may skip an address while another one changes.
        if !is_there(&all) {
            all = kernel.addresses().await?;
        }
        if !is_there(&all) {
            board.disconnect(self.address);
        }
        Ok((kernel, all))
    }

    async fn keep_anycast(
        &mut self,
        kernel: &Kernel,
        assigned: Option<&Assigned>,
        situation: &Situation<'_>,
    ) -> Result<Outcome, KeepError> {
        check_capability(CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN")?;
        let reason = match self.judge(situation, None, None).0 {
            Fitness::Fit => {
                kernel.renew(LOOPBACK, self.address).await?;
                self.holds = true;
                return Ok((AddressState::Held, None));
            }
            Fitness::Recovering => "the gateway has not been healthy for 10 s yet".to_string(),
            Fitness::Unfit(why) => why.to_string(),
        };
        remove(kernel, assigned, situation.board).await?;
        Ok((AddressState::Withdrawn, Some(reason)))
    }

    async fn keep_floating(
        &mut self,
        kernel: &Kernel,
        address: Ipv4Addr,
        all: &[Assigned],
        situation: &Situation<'_>,
    ) -> Result<Outcome, KeepError> {
        // An edge serves only some clusters, so it must not be the one holder.
        let is_edge = situation.network.own_node().is_some_and(|own| own.is_edge);
        let Some((index, subnet)) = find_subnet(all, address).filter(|_| !is_edge) else {
            self.floating = None;
            return Ok((AddressState::OtherSubnet, None));
        };
        check_capability(CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN")?;
        check_capability(CapabilitySet::NET_RAW, "CAP_NET_RAW")?;
        let device = kernel.device(index).await?;
        let mac = device.mac.ok_or(KeepError::NoArp(device.name))?;
        let mut floating = match self.floating.take().filter(|open| (open.arp.device, open.mac) == (index, mac)) {
            Some(floating) => floating,
            None => {
                let (own_macs, election) = (kernel.macs().await?, Election::default());
                Floating { arp: Arp::open(index, address)?, mac, own_macs, election }
            }
        };
        let (fitness, rank) = self.judge(situation, Some(subnet), (!device.has_carrier).then_some(Unfit::NoCarrier));
        let rank = match fitness {
            Fitness::Fit => Some(rank.min(RANK_MAX - 1)),
            // A free address is worse than a holder that has just recovered.
            Fitness::Recovering => Some(RANK_MAX),
            Fitness::Unfit(_) => None,
        };
        let (now, assigned) = (Tick::now(), all.iter().find(|assigned| assigned.address == self.address));
        for (from, word) in floating.arp.take_heard().into_iter().filter(|(from, _)| !floating.own_macs.contains(from))
        {
            if assigned.is_some() && matches!(word, Word::Claim(_)) {
                tracing::warn!(%address, %from, "another gateway holds the floating address too; the later one gives it up");
            }
            floating.election.hear(from, word, now);
        }
        let decision =
            floating.election.decide(&Own { mac, held_for: assigned.and_then(|own| own.held_for), rank }, now);
        match decision.holds {
            true => kernel.renew(index, self.address).await?,
            false => remove(kernel, assigned, situation.board).await?,
        }
        self.holds = decision.holds;
        for why in decision.words.into_iter().filter_map(|word| floating.arp.say(word, mac).err()) {
            tracing::debug!(%address, %why, "cannot send an ARP frame");
        }
        let outcome = describe(&floating.election, fitness, decision.holds, now);
        self.floating = Some(floating);
        Ok(outcome)
    }

    /// Returns the gateway's fitness, and its rank among the nodes that could hold the address.
    fn judge(&mut self, situation: &Situation<'_>, subnet: Option<Subnet>, device: Option<Unfit>) -> (Fitness, usize) {
        let (around, now) = (situation.board.surroundings(situation.network, subnet), Tick::now());
        let trouble = device.or((!situation.can_listen).then_some(Unfit::NotListening)).or(around.trouble());
        let fitness = match self.health.judge(trouble, now) {
            Fitness::Recovering if !around.has_alternative() && self.health.knows_others(now) => Fitness::Fit,
            fitness => fitness,
        };
        (fitness, around.rank(self.address))
    }
}

/// The clients are disconnected first, while the packets that tell them can still leave.
async fn remove(kernel: &Kernel, assigned: Option<&Assigned>, board: &Board) -> io::Result<()> {
    let Some(assigned) = assigned else { return Ok(()) };
    board.disconnect(assigned.address);
    kernel.remove(assigned).await
}

fn is_in_subnet(address: IpAddr, of: &Assigned) -> bool {
    let common_bits = match (address, of.address) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => return false,
    };
    of.device != LOOPBACK && common_bits >= u32::from(of.prefix_length)
}

/// The device with the narrowest subnet that has the address.
fn find_subnet(all: &[Assigned], address: Ipv4Addr) -> Option<(u32, Subnet)> {
    let subnets = all.iter().filter_map(|assigned| match assigned.address {
        IpAddr::V4(own) => Some((assigned.device, Subnet { own, prefix_length: assigned.prefix_length })),
        IpAddr::V6(_) => None,
    });
    subnets.filter(|(_, subnet)| subnet.has_host(address)).max_by_key(|(_, subnet)| subnet.prefix_length)
}

/// A candidate would otherwise learn of a missing capability only when it must take the address.
fn check_capability(needed: CapabilitySet, name: &'static str) -> Result<(), KeepError> {
    let held = rustix::thread::capabilities(None).map_err(io::Error::from)?.effective;
    if held.contains(needed) { Ok(()) } else { Err(KeepError::Lacks(name)) }
}

fn describe(election: &Election, fitness: Fitness, holds: bool, now: Tick) -> Outcome {
    let stranger = election.stranger().map(|mac| format!("the machine with the MAC address {mac} answers for it"));
    match (fitness, stranger) {
        (_, stranger @ Some(_)) if holds => (AddressState::Contested, stranger),
        _ if holds => (AddressState::Held, None),
        (Fitness::Unfit(why), _) => (AddressState::Withdrawn, Some(why.to_string())),
        (_, stranger @ Some(_)) => (AddressState::Occupied, stranger),
        _ if election.is_claimed(now) => (AddressState::Ready, None),
        _ => (AddressState::Probing, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::thread::{CapabilitySets, capabilities, set_capabilities};

    /// Capabilities belong to a thread, and each test has its own.
    #[tokio::test]
    async fn a_gateway_without_the_capability_names_it() {
        let none = CapabilitySets { effective: CapabilitySet::empty(), ..capabilities(None).unwrap() };
        set_capabilities(None, none).unwrap();
        let situation = Situation { network: &RouteNetwork::default(), board: &Board::default(), can_listen: true };
        let refused = Keeper::new([192, 0, 2, 77].into(), AddressKind::Anycast).keep(&situation).await.unwrap_err();
        assert!(refused.to_string().contains("lacks the capability CAP_NET_ADMIN"), "{refused}");
    }
}
