//! Turns one DNS query into its answer. Pure.

use super::hosts::Hosts;
use super::zone::{Found, Target, find};
use hickory_proto::op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, SOA, SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinDecodable;
use pgstead_types::network::dns::TTL_SECS;
use pgstead_types::routes::network::RouteNetwork;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The largest message over UDP, and the largest query. It fits the smallest packet of IPv6, so nothing is fragmented.
pub const PAYLOAD_MAX: u16 = 1232;
/// An answer over UDP is at most this many times as long as its query. A forged sender can then cause little more traffic than it sends.
/// The factor leaves room for about eight IPv4 addresses. A longer answer is truncated, and the resolver asks again over TCP.
const GROWTH_MAX: usize = 4;
/// The most records in an answer. No client tries more hosts.
const RECORDS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The facts from which queries are answered.
pub struct Zone<'a> {
    pub network: &'a RouteNetwork,
    pub hosts: &'a Hosts,
    /// The revision of the routes, which is the zone's serial.
    pub revision: u64,
    /// A node that is cut off takes all others for dead, and would name only itself.
    pub is_isolated: bool,
}

/// `None` for a message that must get no answer.
pub fn respond(query: &[u8], transport: Transport, zone: &Zone<'_>) -> Option<Vec<u8>> {
    let header = Header::from_bytes(query).ok()?;
    // Two servers that answer answers would never stop.
    if header.metadata.message_type != MessageType::Query {
        return None;
    }
    let mut response = Message::response(header.metadata.id, header.metadata.op_code);
    response.metadata = Metadata::response_from_request(&header.metadata);
    let counts = header.counts;
    let is_plain = counts.queries == 1 && counts.answers == 0 && counts.authorities <= 1 && counts.additionals <= 1;
    let request = is_plain.then(|| Message::from_vec(query).ok()).flatten();
    if let Some(request) = &request {
        response.queries.clone_from(&request.queries);
        response.edns = request.edns.as_ref().map(own_edns);
    }
    let code = match request.as_ref().map(|request| (request.version(), request.queries.first())) {
        _ if header.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
        Some((0, Some(question))) => answer(question, zone, &mut response),
        Some((1.., _)) => ResponseCode::BADVERS,
        _ => ResponseCode::FormErr,
    };
    response.metadata.response_code = code;
    let whole = response.to_vec().ok()?;
    let payload_max = request.map_or(PAYLOAD_MAX, |request| request.max_payload().min(PAYLOAD_MAX));
    let bytes_max = usize::from(payload_max).min(query.len() * GROWTH_MAX);
    if transport == Transport::Tcp || whole.len() <= bytes_max {
        return Some(whole);
    }
    response.truncate().to_vec().ok().filter(|truncated| truncated.len() <= bytes_max)
}

/// No option is repeated. The client's subnet is ignored, because all clients get the same answer.
fn own_edns(asked: &Edns) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(PAYLOAD_MAX).set_dnssec_ok(asked.flags().dnssec_ok);
    edns
}

fn answer(question: &Query, zone: &Zone<'_>, response: &mut Message) -> ResponseCode {
    let (name, kind) = (question.name(), question.query_type());
    let Some(domain) = zone.network.directory.settings.domain.as_deref() else { return ResponseCode::Refused };
    // The apex is cut from the question, so that it has the same case and can be compressed.
    let apex = name.trim_to(domain.split('.').count());
    let is_ours = apex.to_ascii().trim_end_matches('.').eq_ignore_ascii_case(domain);
    if !is_ours || question.query_class() != DNSClass::IN || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
        return ResponseCode::Refused;
    }
    if zone.is_isolated {
        return ResponseCode::ServFail;
    }
    let labels = name.iter().count();
    let is_apex = labels == apex.iter().count();
    let found = if is_apex { Found::Parent } else { find(zone.network, domain, &name.to_ascii().to_ascii_lowercase()) };
    let data = match (&found, kind) {
        (Found::Parent, RecordType::SOA | RecordType::ANY) if is_apex => vec![soa(&apex, zone.revision)],
        // ANY gets one kind of record, as RFC 8482 allows.
        (Found::Name(target), RecordType::A | RecordType::AAAA | RecordType::ANY) => {
            match addresses(target, kind, zone.hosts) {
                Some(addresses) => addresses,
                // An empty answer would be cached. After a failure the resolver asks another node.
                None => return ResponseCode::ServFail,
            }
        }
        (Found::Name(target), RecordType::TXT) => texts(target),
        (Found::Name(target), RecordType::SRV) => vec![service(target, name.clone())],
        (Found::Service(target), RecordType::SRV | RecordType::ANY) => vec![service(target, name.trim_to(labels - 2))],
        _ => Vec::new(),
    };
    response.metadata.authoritative = true;
    if data.is_empty() {
        response.authorities.push(Record::from_rdata(apex.clone(), TTL_SECS, soa(&apex, zone.revision)));
    }
    let records = data.into_iter().take(RECORDS_MAX).map(|data| Record::from_rdata(name.clone(), TTL_SECS, data));
    response.answers.extend(records);
    if matches!(found, Found::Unknown) { ResponseCode::NXDomain } else { ResponseCode::NoError }
}

/// `None` if the name has nodes, but no address of any of them is known.
fn addresses(target: &Target<'_>, kind: RecordType, hosts: &Hosts) -> Option<Vec<RData>> {
    let all: BTreeSet<IpAddr> = target.nodes.iter().flat_map(|node| hosts.addresses(&node.host)).collect();
    let wants_six = kind == RecordType::AAAA || (kind == RecordType::ANY && !all.iter().any(IpAddr::is_ipv4));
    let data = all.iter().filter(|address| address.is_ipv6() == wants_six).map(|address| match *address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    });
    (all.is_empty() == target.nodes.is_empty()).then(|| data.collect())
}

fn texts(target: &Target<'_>) -> Vec<RData> {
    let regions: BTreeSet<&str> = target.nodes.iter().map(|node| node.region.as_str()).collect();
    let text = |region| {
        let strings = [format!("region={region}"), format!("epoch={}", target.cluster.epoch.0)];
        TXT::try_new(strings.into_iter().map(String::into_bytes)).ok()
    };
    regions.into_iter().filter_map(text).map(RData::TXT).collect()
}

/// The target is the name itself, because certificates have that name.
fn service(target: &Target<'_>, name: Name) -> RData {
    RData::SRV(SRV::new(0, 0, target.port, name))
}

/// The last field is the TTL of negative answers. The three timers are for secondary servers, which this zone cannot have.
fn soa(apex: &Name, revision: u64) -> RData {
    let mailbox = apex.prepend_label("hostmaster").unwrap_or_else(|_| apex.clone());
    // Serials wrap around (RFC 1982).
    RData::SOA(SOA::new(apex.clone(), mailbox, revision as u32, 3600, 600, 86400, TTL_SECS))
}

#[cfg(test)]
mod tests;
