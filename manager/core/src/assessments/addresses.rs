//! Turns the gateways' reports about shared addresses into findings. The gateways decide among themselves; the controller only looks.

use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::network::addresses::{AddressKind, AddressSeen, AddressState, SharedAddress};
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::{Finding, FindingCode};

pub fn address_findings(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, shared) in &record.network.addresses {
        let (mut reports, mut is_complete) = (Vec::new(), true);
        for node in record.accepted_nodes() {
            match (observed.presence(node.id, policy), observed.nodes.get(&node.id)) {
                (Presence::Fresh, Some(seen)) => match seen.report.addresses.get(name) {
                    Some(address) => reports.push((node, address)),
                    // A running gateway is about to report.
                    None => is_complete &= seen.report.trust.gateway_form.is_none(),
                },
                (Presence::Doubtful { .. }, _) => is_complete = false,
                _ => {}
            }
        }
        let what = format!("the {} address {name} ({})", shared.kind.as_str(), shared.address);
        findings.extend(reports.iter().flat_map(|(node, seen)| of_node(&what, node, seen)));
        findings.extend(held_twice(&what, shared, &reports));
        findings.extend(not_held(&what, &reports).filter(|_| is_complete));
    }
    findings
}

type Reports<'a> = [(&'a NodeRecord, &'a AddressSeen)];

fn of_node(what: &str, node: &NodeRecord, seen: &AddressSeen) -> Vec<Finding> {
    let (name, reason) = (&node.name, seen.reason.as_deref().unwrap_or_default());
    let state = match seen.state {
        AddressState::Failed => {
            Some(Finding::warning(FindingCode::AddressFailed, format!("{name} cannot hold {what}: {reason}")))
        }
        AddressState::Withdrawn => Some(Finding::info(
            FindingCode::AddressWithdrawn,
            format!("{name} does not offer {what}, because {reason}"),
        )),
        AddressState::Contested => {
            let text = format!("{name} holds {what}, but {reason} too; remove the address from that machine");
            Some(Finding::error(FindingCode::AddressHeldTwice, text))
        }
        _ => None,
    };
    let port = seen.port_error.as_ref().map(|error| {
        let text =
            format!("{name} cannot listen on {what} at {error}; free the port, and the gateway retries automatically");
        Finding::warning(FindingCode::AddressPortTaken, text)
    });
    state.into_iter().chain(port).map(|finding| finding.on_node(node.id)).collect()
}

fn held_twice(what: &str, shared: &SharedAddress, reports: &Reports) -> Option<Finding> {
    let holders: Vec<&str> =
        reports.iter().filter(|(_, seen)| seen.state.is_held()).map(|(node, _)| node.name.as_str()).collect();
    (shared.kind == AddressKind::Floating && holders.len() > 1).then(|| {
        let text = format!(
            "{} each hold {what}, because ARP does not pass between them. No data is at risk, but connections may break; \
             repair the subnet, and the later holder gives the address up",
            holders.join(" and ")
        );
        Finding::error(FindingCode::AddressHeldTwice, text)
    })
}

fn not_held(what: &str, reports: &Reports) -> Option<Finding> {
    use AddressState::{Failed, Occupied, OtherSubnet, Withdrawn};
    // A gateway that is ready hears the holder, whose daemon may be down.
    if !reports.iter().all(|(_, seen)| matches!(seen.state, Failed | Occupied | OtherSubnet | Withdrawn)) {
        return None;
    }
    let why = match reports.iter().find(|(_, seen)| seen.state == Occupied) {
        Some((_, seen)) => format!("{}; choose a free address", seen.reason.as_deref().unwrap_or_default()),
        None if reports.is_empty() => "none of them has a running gateway".to_string(),
        None if reports.iter().all(|(_, seen)| seen.state == OtherSubnet) => {
            "none of them has a device on its subnet; choose an address of the nodes' subnet".to_string()
        }
        None => "`pgstead address list` gives the reason of each node".to_string(),
    };
    Some(Finding::error(FindingCode::AddressNotHeld, format!("no reachable node holds {what}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{lag, node, world};
    use AddressKind::{Anycast, Floating};
    use AddressState::*;
    use pgstead_types::WallTime;

    /// The findings if three nodes report these states. `Unknown` stands for a gateway that has not reported the address yet.
    fn findings(kind: AddressKind, states: [AddressState; 3]) -> Vec<Finding> {
        let mut observed = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).observed;
        let mut record = Record::default();
        let shared = SharedAddress { address: [192, 0, 2, 10].into(), kind, names: Vec::new() };
        record.network.addresses.insert("db".into(), shared);
        for (name, state) in ["a", "b", "c"].into_iter().zip(states) {
            let host = NodeRecord {
                id: node(name),
                name: name.into(),
                host: name.into(),
                port: 7480,
                region: "local".into(),
                zone: "local".into(),
                labels: Default::default(),
                client_address: None,
                processor: Default::default(),
                postgres_majors: vec![15],
                pools: Vec::new(),
                joined_at: WallTime(0),
                service: Default::default(),
            };
            record.nodes.insert(host.id, host);
            let report = &mut observed.nodes.get_mut(&node(name)).unwrap().report;
            report.trust.gateway_form = Some(pgstead_types::record::FORM);
            let seen = AddressSeen { state, reason: Some("its reason".into()), port_error: None };
            report.addresses.extend((state != Unknown).then(|| ("db".to_string(), seen)));
        }
        address_findings(&record, &observed, &Policy::default())
    }

    fn codes(kind: AddressKind, states: [AddressState; 3]) -> Vec<String> {
        findings(kind, states).into_iter().map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn a_healthy_address_and_one_that_is_moving_have_no_finding() {
        assert!(codes(Anycast, [Held; 3]).is_empty());
        for states in [[Held, Ready, OtherSubnet], [Probing; 3], [Ready; 3], [Unknown, OtherSubnet, OtherSubnet]] {
            assert!(codes(Floating, states).is_empty(), "{states:?}");
        }
    }

    #[test]
    fn two_holders_are_named() {
        assert!(
            findings(Floating, [Held, Ready, Held])[0].message.starts_with("a and c each hold the floating address db")
        );
        assert_eq!(codes(Floating, [Contested, Ready, Ready]), ["address_held_twice"]);
    }

    #[test]
    fn an_address_without_a_holder_has_its_reason() {
        assert!(findings(Floating, [OtherSubnet; 3])[0].message.contains("none of them has a device on its subnet"));
        assert!(findings(Floating, [Occupied; 3])[0].message.contains("its reason; choose a free address"));
        assert_eq!(codes(Anycast, [Failed, Withdrawn, Held]), ["address_failed", "address_withdrawn"]);
        assert_eq!(codes(Anycast, [Failed; 3]).last().unwrap(), "address_not_held");
    }
}
