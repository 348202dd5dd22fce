//! Creates and removes the mesh's device, addresses, rules and routes, through rtnetlink.

use super::setup::{Action, End, Object, Packets, Rule};
use pgstead_gateway::Netlink;
use rtnetlink::packet_route::RouteNetlinkMessage::{GetRoute, NewRoute};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use rtnetlink::packet_route::{AddressFamily, IpProtocol};
use rtnetlink::{AddressMessageBuilder, LinkMessageBuilder, LinkUnspec, LinkWireguard, RouteMessageBuilder};
use rustix::io::Errno;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// The kernel answers at once, unless another program holds its lock for the network's configuration.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_PREFIX_LENGTH: u8 = 24;

pub struct Kernel {
    device: String,
    handle: Netlink,
}

impl Kernel {
    /// The device need not exist.
    pub fn connect(device: &str) -> io::Result<Self> {
        Ok(Self { device: device.to_string(), handle: Netlink::connect()? })
    }

    fn index(&self) -> io::Result<u32> {
        Ok(rustix::net::netdevice::name_to_index(UnixDatagram::unbound()?, &self.device)?)
    }

    /// The destination of a route in the main table that lies within the /16 `network`.
    pub async fn find_route_into(&self, network: Ipv4Addr) -> io::Result<Option<String>> {
        let within = |route: &RouteMessage| {
            let length = route.header.destination_prefix_length;
            let to = route.attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(to)) => Some(*to),
                _ => None,
            })?;
            let is_within = length >= 16 && to.octets()[..2] == network.octets()[..2];
            (is_within && route.header.table == RouteHeader::RT_TABLE_MAIN).then(|| format!("{to}/{length}"))
        };
        let mut request = RouteMessage::default();
        request.header.address_family = AddressFamily::Inet;
        let keep = |entry| if let NewRoute(route) = entry { within(&route) } else { None };
        let found = tokio::time::timeout(ANSWER_TIMEOUT, Netlink::list(GetRoute(request), keep)).await??;
        Ok(found.into_iter().next())
    }

    /// Fails if the kernel has no WireGuard.
    pub async fn create_device(&self) -> io::Result<()> {
        answer(self.handle.link().add(LinkWireguard::new(&self.device).build()).execute()).await
    }

    pub async fn bring_up(&self, mtu: u16) -> io::Result<()> {
        let link = LinkMessageBuilder::<LinkUnspec>::new().ifindex(self.index()?).mtu(mtu.into()).up();
        answer(self.handle.link().set(link.build()).execute()).await
    }

    pub async fn remove_device(&self) -> io::Result<()> {
        answer(self.handle.link().del_ifindex(self.index()?).execute()).await
    }

    pub async fn ensure(&self, object: &Object) -> io::Result<()> {
        match object {
            Object::Address(address) => {
                let request = self.handle.address().replace_ip(self.index()?, (*address).into(), PROBE_PREFIX_LENGTH);
                answer(request.execute()).await
            }
            Object::Route { to, source, table } => {
                answer(self.handle.route().replace(self.route(*to, *source, *table)?).execute()).await
            }
            // The kernel cannot replace a rule. It would add a second one.
            Object::Rule(rule) => {
                tolerate(answer(self.handle.rule().add(rule_message(rule)).execute()).await, Errno::EXIST)
            }
        }
    }

    pub async fn ensure_removed(&self, object: &Object) -> io::Result<()> {
        match object {
            Object::Address(address) => {
                let message = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(self.index()?);
                let message = message.address(*address, PROBE_PREFIX_LENGTH).build();
                tolerate(answer(self.handle.address().del(message).execute()).await, Errno::ADDRNOTAVAIL)
            }
            Object::Route { to, source, table } => {
                let request = self.handle.route().del(self.route(*to, *source, *table)?);
                tolerate(answer(request.execute()).await, Errno::SRCH)
            }
            Object::Rule(rule) => {
                tolerate(answer(self.handle.rule().del(rule_message(rule)).execute()).await, Errno::NOENT)
            }
        }
    }

    /// The protocol and the scope are those of `ip route add`. A removal must match them.
    fn route(&self, to: Ipv4Addr, source: Ipv4Addr, table: u32) -> io::Result<RouteMessage> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(to, 32).pref_source(source);
        let route = route.output_interface(self.index()?).table_id(table);
        Ok(route.protocol(RouteProtocol::Boot).scope(RouteScope::Link).build())
    }
}

fn rule_message(rule: &Rule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = AddressFamily::Inet;
    let (action, argument) = match rule.action {
        Action::Nothing => (RuleAction::Nop, None),
        Action::SkipTo(priority) => (RuleAction::Goto, Some(RuleAttribute::Goto(priority))),
        Action::LookUp(table) => (RuleAction::ToTable, Some(RuleAttribute::Table(table))),
    };
    message.header.action = action;
    message.attributes.extend(argument.into_iter().chain([RuleAttribute::Priority(rule.priority)]));
    match &rule.packets {
        Packets::All => {}
        Packets::ArrivingOn(device) => message.attributes.push(RuleAttribute::IifName(device.clone())),
        Packets::OwnTcp { source, end, ports } => {
            let ports = RulePortRange::new(ports.first, ports.last);
            let ports = match end {
                End::Source => RuleAttribute::SourcePortRange(ports),
                End::Destination => RuleAttribute::DestinationPortRange(ports),
            };
            // For rules, the host's own packets arrive on `lo`.
            let own_tcp = [RuleAttribute::IifName("lo".into()), RuleAttribute::IpProtocol(IpProtocol::Tcp), ports];
            message.attributes.extend(own_tcp);
            if let Some(source) = source {
                message.header.src_len = 32;
                message.attributes.push(RuleAttribute::Source((*source).into()));
            }
        }
    }
    message
}

async fn answer<T>(request: impl Future<Output = Result<T, rtnetlink::Error>>) -> io::Result<T> {
    tokio::time::timeout(ANSWER_TIMEOUT, request).await?.map_err(Netlink::io_error)
}

fn tolerate(outcome: io::Result<()>, harmless: Errno) -> io::Result<()> {
    match outcome {
        Err(why) if Errno::from_io_error(&why) == Some(harmless) => Ok(()),
        outcome => outcome,
    }
}
