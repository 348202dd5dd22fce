//! Checks a port that every gateway is to open against what the nodes report. The record knows only the ports that it has assigned.

use crate::backend::Observations;
use crate::problem::{Code, Problem};
use pgstead_types::record::Record;
use pgstead_types::{FindingCode, older_messages};

/// Refuses the port of a node's DNS server, which only that node's `node.toml` has.
pub(super) fn check_not_dns(record: &Record, observed: Option<&Observations>, port: u16) -> Result<(), Problem> {
    let mut servers = observed.into_iter().flat_map(|observed| &observed.dns);
    let Some((node, _)) = servers.find(|(_, dns)| dns.address.port() == port) else { return Ok(()) };
    let name = record.nodes.get(node).map_or("a node", |node| &node.name);
    Err(Problem::new(Code::Conflict, format!("port {port} is that of [dns] on {name}; choose another port")))
}

/// One warning for each gateway that cannot listen on the port.
pub(super) fn taken(record: &Record, observed: Option<&Observations>, port: u16) -> Vec<String> {
    let findings = observed.into_iter().flat_map(|observed| &observed.findings);
    let about = findings.filter(|finding| {
        finding.code == FindingCode::PortTaken
            && finding.port.map_or_else(|| older_messages::names_port(&finding.message, port), |own| own == port)
    });
    about
        .filter_map(|finding| Some(format!("{}: {}", record.nodes.get(&finding.node?)?.name, finding.message)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{node, observations, record};
    use pgstead_types::Finding;
    use pgstead_types::network::dns::DnsSeen;

    #[test]
    fn the_port_of_a_dns_server_is_refused_and_a_taken_one_is_named() {
        let record = record();
        let mut observed = observations(&record);
        let address = ([10, 0, 0, 2], 7453).into();
        observed.dns.insert(node(2), DnsSeen { address, bind_error: None, unresolved: Vec::new() });
        assert!(check_not_dns(&record, Some(&observed), 7453).is_err());
        assert!(check_not_dns(&record, Some(&observed), 5432).is_ok());

        let text = "the gateway cannot listen on 10.0.0.3:5432: Address already in use";
        observed.findings.push(Finding::error(FindingCode::PortTaken, text).on_node(node(3)));
        assert_eq!(taken(&record, Some(&observed), 5432), [format!("n3: {text}")]);
        assert!(taken(&record, Some(&observed), 432).is_empty());

        let with_field = Finding { port: Some(432), ..Finding::error(FindingCode::PortTaken, text) };
        observed.findings.push(with_field.on_node(node(2)));
        assert_eq!(taken(&record, Some(&observed), 432), [format!("n2: {text}")]);
        assert_eq!(taken(&record, Some(&observed), 5432).len(), 1);
    }
}
