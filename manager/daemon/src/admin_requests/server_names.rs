//! Keeps the server names of clusters apart from the hosts of nodes, and from those of other projects.

use pgstead_api::backend::Rejected;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::spec::ClusterSpec;

pub fn node_at<'a>(record: &'a Record, name: &str) -> Option<&'a NodeRecord> {
    record.nodes.values().find(|node| node.host.eq_ignore_ascii_case(name))
}

/// Refuses a node's host as a server name. The user's certificate would replace the one that saved strings expect under that name.
pub fn check(record: &Record, spec: &ClusterSpec) -> Result<(), Rejected> {
    match spec.tls.names.iter().find_map(|name| node_at(record, name)) {
        Some(node) => Err(Rejected::Invalid {
            why: format!(
                "tls.names: {} is the host of node {}, and its certificate names it already; expected a name of its own \
             for the cluster, such as db.example.com",
                node.host, node.name
            ),
        }),
        None => Ok(()),
    }
}

/// Refuses a server name under which the shared port serves a cluster of another project. A name that two clusters have chooses neither,
/// so one project could lock out the clients of another.
pub(super) fn check_among_projects(record: &Record, spec: &ClusterSpec) -> Result<(), Rejected> {
    let is_taken = |name: &&String| {
        let specs = record.clusters.values().map(|cluster| &cluster.spec);
        let mut holders = specs.filter(|held| held.gateway.shared_port && held.tls.names.contains(*name)).peekable();
        // A clash that exists already must not block other changes, or a rollback.
        holders.peek().is_some() && holders.all(|held| held.project != spec.project && held.name != spec.name)
    };
    let mut names =
        spec.tls.names.iter().filter(|name| spec.gateway.shared_port && name.parse::<std::net::IpAddr>().is_err());
    match names.find(is_taken) {
        None => Ok(()),
        Some(name) => Err(Rejected::Conflict {
            why: format!(
                "tls.names: the shared port serves {name} for a cluster of another project; choose another name"
            ),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_cannot_take_a_server_name_from_another_one() {
        let spec = |name: &str, project: &str, shared_port: bool| -> ClusterSpec {
            let spec = serde_json::json!({ "name": name, "project": project, "tls": { "names": ["db.example.com"] },
                "gateway": { "shared_port": shared_port } });
            serde_json::from_value(spec).unwrap()
        };
        let mut record = pgstead_api::fake::record();
        record.clusters.get_mut(&pgstead_api::fake::APP).unwrap().spec = spec("app", "default", true);
        assert!(check_among_projects(&record, &spec("cart", "shop", true)).is_err());
        for allowed in [spec("cart", "shop", false), spec("app", "shop", true), spec("app-rollback", "default", true)] {
            assert_eq!(check_among_projects(&record, &allowed), Ok(()), "{allowed:?}");
        }
    }
}
