//! Chooses the name, and orders the hosts, that connection strings have. Pure.

use pgstead_types::network::lines::Lines;
use pgstead_types::network::names::{ClusterName, Meaning};
use pgstead_types::record::{ClusterRecord, NodeRecord, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A region's further hosts come last, so that a string of limited length outlasts the loss of the nearest region.
const PER_REGION_FIRST: usize = 3;

/// Where a client enters the deployment.
pub struct Entry<'a> {
    /// A name or address that the gateways' certificates have.
    name: Option<String>,
    /// The client's region, and the measurements that order the other regions.
    near: Option<(&'a str, &'a Lines)>,
}

/// The hosts and ports for read-write and for read-only clients.
pub(super) type Named = [(String, u16); 2];

impl<'a> Entry<'a> {
    /// The first of the spec's `tls.names`, or else the cluster's name under the domain.
    pub fn usual(record: &Record, cluster: &ClusterRecord) -> Self {
        let name = cluster.spec.tls.names.first().cloned().or_else(|| under_domain(record, cluster, None));
        Self { name, near: None }
    }

    /// The error is one sentence for the user.
    pub fn asked(
        record: &Record,
        cluster: &ClusterRecord,
        name: Option<&str>,
        near: Option<(&'a str, &'a Lines)>,
    ) -> Result<Self, String> {
        let region = near.map(|(region, _)| check_region(record, region)).transpose()?;
        let name = match (name, region) {
            (Some(name), _) => Some(check_name(record, cluster, name)?),
            (None, Some(region)) => under_domain(record, cluster, Some(region)),
            (None, None) => Self::usual(record, cluster).name,
        };
        Ok(Self { name, near })
    }

    /// The two names under the domain, on the shared port, if the cluster has no ports of its own.
    pub(super) fn shared_only(&self, record: &Record, cluster: &ClusterRecord) -> Option<Named> {
        let port = record.network.shared_port.filter(|_| !cluster.spec.gateway.own_ports)?;
        let near = self.near.and_then(|(region, _)| under_domain(record, cluster, Some(region)));
        let name = near.or_else(|| under_domain(record, cluster, None))?;
        let read_only = read_only_name(record, cluster, &name)?;
        Some([(name, port), (read_only, port)])
    }

    /// A name under the domain uses the shared port if the cluster allows it. The name then also tells the two kinds of session apart.
    pub(super) fn named(&self, record: &Record, cluster: &ClusterRecord) -> Option<Named> {
        let name = self.name.clone()?;
        let shared_port = record.network.shared_port.filter(|_| cluster.spec.gateway.shared_port);
        // Both strings name one file of CAs, so the user's own certificate must serve both names or neither.
        let covered = cluster.names_of_own_certificate(record);
        let read_only = read_only_name(record, cluster, &name);
        let read_only = read_only.filter(|other| covered.contains(other) == covered.contains(&name));
        Some(match shared_port.zip(read_only) {
            Some((port, read_only)) => [(name, port), (read_only, port)],
            // Only a server name chooses a cluster on the shared port, and clients send none for an address.
            None if !cluster.spec.gateway.own_ports => {
                let chooses = cluster.spec.tls.names.contains(&name) && name.parse::<std::net::IpAddr>().is_err();
                let port = shared_port.filter(|_| chooses)?;
                [(name.clone(), port), (name, port)]
            }
            None => [(name.clone(), cluster.ports.read_write), (name, cluster.ports.read_only)],
        })
    }

    /// The hosts of the edges in the client's region, if the cluster allows edges.
    pub(super) fn edges(&self, record: &Record, cluster: &ClusterRecord) -> Vec<String> {
        let region = self.near.map(|(region, _)| region).filter(|_| cluster.spec.gateway.edges);
        let edges = record.network.edges.values().filter(|edge| Some(edge.region.as_str()) == region);
        edges.map(|edge| edge.host.clone()).collect()
    }

    /// Puts near hosts first, and hosts behind NAT last unless they are in the client's region. Equal hosts keep their order.
    pub(super) fn sort(&self, record: &Record, hosts: Vec<String>) -> Vec<String> {
        let is_hidden = |node: &&NodeRecord| {
            record.network.is_behind_nat(node.id) && self.near.is_none_or(|(region, _)| region != node.region)
        };
        let meshed = record.network.mesh.iter().flat_map(|mesh| mesh.nodes.keys());
        let hidden: Vec<&NodeRecord> = meshed.filter_map(|id| record.nodes.get(id)).filter(is_hidden).collect();
        let (last, first): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| hidden.iter().any(|node| node.host == *host));
        [self.sort_by_distance(record, first), last].concat()
    }

    fn sort_by_distance(&self, record: &Record, hosts: Vec<String>) -> Vec<String> {
        let Some((from, lines)) = self.near else { return hosts };
        let directory = record.directory_of(&[]);
        let mut listed: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        for host in hosts {
            let region = directory.nodes.values().find(|node| node.host == host).map_or("", |node| &node.region);
            let count = listed.entry(region).or_default();
            *count += 1;
            let distance = lines.between_regions(from, region).unwrap_or(Duration::MAX);
            ranked.push(((*count > PER_REGION_FIRST, region != from, distance), host));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, host)| host).collect()
    }
}

/// `None` without a domain, and for a region that is called `ro`, `leader` or `replicas`.
fn under_domain(record: &Record, cluster: &ClusterRecord, region: Option<&str>) -> Option<String> {
    let domain = record.network.domain.as_deref()?;
    let name =
        format!("{}{}.{domain}", region.map(|region| format!("{region}.")).unwrap_or_default(), cluster.spec.name);
    matches!(meaning(record, cluster, &name)?, Meaning::ReadWrite { .. }).then_some(name)
}

fn meaning(record: &Record, cluster: &ClusterRecord, name: &str) -> Option<Meaning> {
    let name = ClusterName::parse(name, record.network.domain.as_deref()?)?;
    (name.cluster == cluster.spec.name).then_some(name.meaning)
}

fn read_only_name(record: &Record, cluster: &ClusterRecord, name: &str) -> Option<String> {
    let Meaning::ReadWrite { region } = meaning(record, cluster, name)? else { return None };
    let region = region.map(|region| format!("{region}.")).unwrap_or_default();
    Some(format!("{region}ro.{}", under_domain(record, cluster, None)?))
}

fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(80).collect::<String>())
}

fn check_region<'a>(record: &Record, region: &'a str) -> Result<&'a str, String> {
    let regions: BTreeSet<String> = record.directory_of(&[]).nodes.into_values().map(|node| node.region).collect();
    if regions.contains(region) {
        return Ok(region);
    }
    Err(format!("no node is in the region {}; expected one of {}", quoted(region), Vec::from_iter(regions).join(", ")))
}

/// Returns the name as certificates have it. The name of a shared address stands for its first DNS name, or else for the address.
fn check_name(record: &Record, cluster: &ClusterRecord, asked: &str) -> Result<String, String> {
    let name = asked.strip_suffix('.').unwrap_or(asked).to_ascii_lowercase();
    let name = name.parse::<std::net::IpAddr>().map_or(name, |address| address.to_string());
    let directory = record.directory_of(&[cluster]);
    let for_clients = record.keeper_nodes().filter_map(|node| Some(node.client_address?.to_string()));
    let own_hosts = record.keeper_nodes().map(|node| node.host.clone()).chain(for_clients);
    let mut certified = directory.gateway_names(cluster.id).into_iter().chain(own_hosts);
    match meaning(record, cluster, &name) {
        Some(Meaning::ReadWrite { region }) => {
            region.map(|region| check_region(record, &region).map(drop)).transpose()?;
            return Ok(name);
        }
        Some(_) => {
            return Err(format!(
                "{name} is not for read-write clients of the gateways; expected the name without ro., leader. or replicas."
            ));
        }
        None => {}
    }
    if cluster.spec.tls.names.contains(&name)
        || certified.any(|one| !one.starts_with('*') && one.eq_ignore_ascii_case(&name))
    {
        return Ok(name);
    }
    if let Some(shared) = record.network.addresses.get(&name) {
        return Ok(shared.names.first().cloned().unwrap_or_else(|| shared.address.to_string()));
    }
    Err(format!(
        "the certificates of {} do not have the name {}, so clients could not verify it; expected a name from its tls.names, a shared \
         address, a name under the domain, or the host of a node. Add the name to tls.names first",
        cluster.spec.name,
        quoted(asked)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{APP, record};
    use pgstead_types::network::addresses::{AddressKind, SharedAddress};
    use pgstead_types::trust::cluster::OwnCertificate;

    /// The nodes n1, n2 and n3 in the regions a, b and c, under the domain `pg.internal`.
    fn in_regions() -> Record {
        let mut record = record();
        for (node, region) in record.nodes.values_mut().zip(["a", "b", "c"]) {
            node.region = region.into();
        }
        record.network.domain = Some("pg.internal".into());
        record
    }

    fn named(record: &Record, name: Option<&str>, region: Option<&str>) -> Result<String, String> {
        let (cluster, lines) = (&record.clusters[&APP], Lines::default());
        let entry = Entry::asked(record, cluster, name, region.map(|region| (region, &lines)))?;
        let ends = entry.named(record, cluster).into_iter().flatten();
        let port = |port: u16| if port == 5432 { "shared" } else { "own" };
        Ok(ends.map(|(host, number)| format!("{host}:{}", port(number))).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_domain_names_a_cluster_and_the_shared_port_needs_its_consent() {
        let mut record = in_regions();
        record.network.shared_port = Some(5432);
        assert_eq!(named(&record, None, None).unwrap(), "app.pg.internal:own app.pg.internal:own");
        record.clusters.get_mut(&APP).unwrap().spec.gateway.shared_port = true;
        assert_eq!(named(&record, None, None).unwrap(), "app.pg.internal:shared ro.app.pg.internal:shared");
        assert_eq!(named(&record, None, Some("c")).unwrap(), "c.app.pg.internal:shared c.ro.app.pg.internal:shared");
        record.nodes.values_mut().for_each(|node| node.region = "ro".into());
        assert_eq!(named(&record, None, Some("ro")).unwrap(), "", "that name would ask for a standby");
    }

    #[test]
    fn the_specs_name_comes_first_and_the_users_certificate_never_serves_only_one_string() {
        let mut record = in_regions();
        record.network.shared_port = Some(5432);
        let cluster = record.clusters.get_mut(&APP).unwrap();
        cluster.spec.gateway.shared_port = true;
        cluster.spec.tls.names = vec!["db.example.com".into(), "app.pg.internal".into()];
        cluster.secrets.trust.certificate =
            Some(OwnCertificate { names: vec!["*.pg.internal".into()], ..OwnCertificate::default() });
        assert_eq!(named(&record, None, None).unwrap(), "db.example.com:own db.example.com:own");
        assert_eq!(named(&record, Some("app.pg.internal"), None).unwrap(), "app.pg.internal:own app.pg.internal:own");
    }

    #[test]
    fn only_a_certified_name_and_a_known_region_are_accepted() {
        let mut record = in_regions();
        let address = "192.0.2.10".parse().unwrap();
        let shared = SharedAddress { address, kind: AddressKind::Floating, names: vec!["db.example.com".into()] };
        record.network.addresses.insert("db".into(), shared);
        for (asked, host) in [
            ("db", "db.example.com"),
            ("DB.example.com.", "db.example.com"),
            ("192.0.2.10", "192.0.2.10"),
            ("b.app.pg.internal", "b.app.pg.internal"),
            ("n2.example", "n2.example"),
        ] {
            assert_eq!(named(&record, Some(asked), None).unwrap(), format!("{host}:own {host}:own"));
        }
        for (asked, said) in [
            ("other.example.com", "tls.names"),
            ("shop.pg.internal", "tls.names"),
            ("*.app.pg.internal", "expected one of a, b, c"),
            ("ro.app.pg.internal", "not for read-write"),
        ] {
            assert!(named(&record, Some(asked), None).unwrap_err().contains(said), "{asked}");
        }
        assert!(named(&record, None, Some("z")).unwrap_err().contains("expected one of a, b, c"));
    }

    #[test]
    fn hosts_are_ordered_by_distance_and_one_region_does_not_fill_the_string() {
        let record = in_regions();
        let row = [("a".to_string(), 80_000), ("b".to_string(), 30_000)].into();
        let lines = Lines { region_round_trips_us: [("c".to_string(), row)].into(), ..Lines::default() };
        let entry = Entry::asked(&record, &record.clusters[&APP], None, Some(("c", &lines))).unwrap();
        let hosts = |numbers: &[u8]| numbers.iter().map(|number| format!("n{number}.example")).collect::<Vec<_>>();
        assert_eq!(entry.sort(&record, hosts(&[1, 2, 3])), hosts(&[3, 2, 1]));
        assert_eq!(entry.sort(&record, hosts(&[1, 3, 3, 3, 3])), hosts(&[3, 3, 3, 1, 3]));
    }

    #[test]
    fn a_host_behind_nat_comes_last_except_for_its_own_region() {
        let (mut record, lines) = (in_regions(), Lines::default());
        let hidden = serde_json::json!({ "number": 1, "has_changed_over": true,
            "offer": { "public_key": "", "address": "10.0.0.1", "endpoint": null } });
        let mesh = serde_json::json!({ "network": "10.77.0.0", "mtu": 1280, "is_on": true,
            "nodes": { crate::fake::node(1).to_string(): hidden } });
        record.network.mesh = serde_json::from_value(mesh).unwrap();
        let order = |region: Option<&str>| {
            let entry = Entry::asked(&record, &record.clusters[&APP], None, region.map(|at| (at, &lines))).unwrap();
            entry.sort(&record, [1, 2, 3].map(|n| format!("n{n}.example")).into()).concat().replace(".example", "")
        };
        assert_eq!([None, Some("c"), Some("a")].map(order), ["n2n3n1", "n3n2n1", "n1n2n3"]);
    }
}
