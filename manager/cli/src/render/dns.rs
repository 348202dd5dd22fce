//! The domain, its servers, and the configuration of resolvers. The lines for resolvers are to be copied, so they are never wrapped.

use super::layout::table;
use pgstead_api::servers::authority;
use pgstead_api::view::{DnsServerView, DnsView};

pub fn dns(view: &DnsView, width: u16) -> String {
    let mut parts = vec![view.domain.as_deref().map_or_else(without_domain, |domain| names(domain, width))];
    match view.servers.as_deref() {
        None => parts.push("The DNS servers are unknown, because there is no controller.".to_string()),
        Some([]) => parts.push(
            "No node answers DNS queries. Add [dns] with `listen` to the node.toml of two or more nodes,\nand restart their \
             daemons. Or create the names in your own DNS."
                .to_string(),
        ),
        Some(servers) => {
            parts.push(table(&["node", "region", "address", "state"], servers.iter().map(row).collect(), width));
            parts.extend(view.domain.iter().flat_map(|domain| resolvers(domain, servers)));
        }
    }
    parts.iter().map(|part| part.trim_end()).collect::<Vec<_>>().join("\n\n")
}

fn without_domain() -> String {
    "Clusters have no names under a domain. Give them some: pgstead dns enable --domain pg.internal".to_string()
}

fn names(domain: &str, width: u16) -> String {
    let rows = [
        ("", "the gateways of the leader's region"),
        ("REGION.", "the gateways of that region, or of the nearest one"),
        ("[REGION.]ro.", "the same gateways; read-only on the shared port"),
        ("leader.", "the leader's own host"),
        ("replicas.", "the standbys' own hosts"),
    ];
    let rows = rows.map(|(before, meaning)| vec![format!("{before}CLUSTER.{domain}"), meaning.to_string()]);
    table(&["name", "stands for"], rows.into(), width)
}

fn row(server: &DnsServerView) -> Vec<String> {
    let state = if server.problem.is_some() { "faulty" } else { "serving" };
    vec![server.node.name.clone(), server.region.clone(), authority(&server.address, server.port), state.to_string()]
}

fn resolvers(domain: &str, servers: &[DnsServerView]) -> [String; 3] {
    let each = |write: &dyn Fn(&str, u16) -> String| -> String {
        servers.iter().map(|server| write(&server.address, server.port)).collect()
    };
    let stubs = each(&|address, port| format!("    stub-addr: {address}@{port}\n"));
    let forwards = each(&|address, port| format!("server=/{domain}/{address}#{port}\n"));
    let listed = each(&|address, port| format!("{} ", authority(address, port)));
    [
        // The zone is not signed, its addresses are often private, and unbound answers some domains, such as home.arpa, itself.
        format!(
            "# unbound: /etc/unbound/unbound.conf.d/pgstead.conf\nserver:\n    domain-insecure: \"{domain}\"\n    private-domain: \
             \"{domain}\"\n    local-zone: \"{domain}.\" transparent\nstub-zone:\n    name: \"{domain}\"\n{stubs}"
        ),
        format!("# dnsmasq: /etc/dnsmasq.d/pgstead.conf\nrebind-domain-ok=/{domain}/\n{forwards}"),
        format!(
            "# systemd-resolved: /etc/systemd/resolved.conf.d/pgstead.conf\n[Resolve]\nDNS={}\nDomains=~{domain}",
            listed.trim_end()
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::view::NodeRef;
    use pgstead_types::NodeId;

    #[test]
    fn each_resolver_gets_every_server_in_its_own_syntax() {
        let server = |address: &str| DnsServerView {
            node: NodeRef { id: NodeId::from_u128(1), name: "db1".into() },
            region: "eu".into(),
            address: address.into(),
            port: 7453,
            problem: None,
        };
        let servers = Some(vec![server("10.0.0.7"), server("fd00::7")]);
        let view = DnsView { domain: Some("pg.internal".into()), ttl_s: 5, servers, warnings: Vec::new() };
        let text = dns(&view, 100);
        for line in [
            "    stub-addr: 10.0.0.7@7453\n    stub-addr: fd00::7@7453\n",
            "server=/pg.internal/10.0.0.7#7453\nserver=/pg.internal/fd00::7#7453\n",
            "DNS=10.0.0.7:7453 [fd00::7]:7453\nDomains=~pg.internal",
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert!(dns(&DnsView { servers: Some(Vec::new()), ..view.clone() }, 100).contains("your own DNS"));
        assert!(!dns(&DnsView { domain: None, ..view }, 100).contains("stub-zone"));
    }
}
