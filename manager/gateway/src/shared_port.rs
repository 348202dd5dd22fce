//! Finds the cluster that a client of the shared port asks for: by its TLS server name, or else by its start-up options.
//! A cluster without consent is treated like an unknown one, so the port tells no stranger which clusters exist.

use crate::protocol::session_options::SessionOptions;
use crate::protocol::wire::Fatal;
use crate::routing_table::Access;
use crate::tls::server::{Identity, ServerTls, is_same_name};
use pgstead_types::network::directory::{Directory, DirectoryCluster};
use pgstead_types::network::names::{ClusterName, Meaning};
use pgstead_types::{ClusterId, Secret};
use std::sync::{Arc, LazyLock};

const HOW_TO_NAME: &str = "Name the cluster by its host name, with TLS, or by options='-c pgstead.cluster=NAME'. The cluster \
                           must allow it: pgstead cluster update NAME --gateway shared_port=true. An edge also needs edges=true.";

/// The certificate for clients whose server name chooses no cluster. No CA has signed it, so a client that verifies refuses it.
pub static NAMELESS: LazyLock<Option<Arc<ServerTls>>> = LazyLock::new(|| {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "pgstead shared port: no cluster has this name");
    let key = pgstead_tls::generate_key().ok()?;
    let leaf = Identity::new(&params.self_signed(&key).ok()?.pem(), &Secret::new(key.serialize_pem())).ok()?;
    Some(Arc::new(ServerTls { leaf, own: None, client_ca: None, has_followers: false }))
});

/// The clusters that one client may choose from.
#[derive(Clone, Copy)]
pub struct Offered<'a> {
    pub directory: &'a Directory,
    pub through_edge: bool,
}

/// The meaning of a server name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Named {
    pub cluster: ClusterId,
    /// With `ReadWrite`, an option may still ask for a read-only session.
    pub access: Access,
}

impl<'a> Offered<'a> {
    pub fn clusters(self) -> impl Iterator<Item = (ClusterId, &'a DirectoryCluster)> {
        self.directory.clusters.iter().map(|(id, cluster)| (*id, cluster)).filter(move |(_, cluster)| self.has(cluster))
    }

    fn has(self, cluster: &DirectoryCluster) -> bool {
        self.directory.settings.shared_port.is_some()
            && cluster.on_shared_port
            && (cluster.on_edges || !self.through_edge)
    }

    fn called(self, name: &str) -> Option<ClusterId> {
        self.directory.cluster_named(name).filter(|(_, cluster)| self.has(cluster)).map(|(id, _)| id)
    }

    pub fn by_server_name(self, name: &str) -> Option<Named> {
        let under_domain = self.directory.settings.domain.as_deref().and_then(|domain| {
            let ClusterName { cluster, meaning } = ClusterName::parse(name, domain)?;
            let reads = matches!(meaning, Meaning::ReadOnly { .. } | Meaning::Replicas);
            let access = if reads { Access::ReadOnly } else { Access::ReadWrite };
            Some(Named { cluster: self.called(&cluster)?, access })
        });
        under_domain.or_else(|| Some(Named { cluster: self.by_own_name(name)?, access: Access::ReadWrite }))
    }

    /// The only cluster that has the name in its `[tls] names`. An exact name wins over a wildcard. A cluster that was deleted or
    /// rolled back keeps its names, and must not stand in the way of its successor.
    fn by_own_name(self, name: &str) -> Option<ClusterId> {
        let rank = |(id, cluster): (ClusterId, &DirectoryCluster)| {
            let matches = cluster.names.iter().filter(|own| is_same_name(own, name));
            let is_wildcard = matches.map(|own| own.starts_with('*')).min()?;
            Some(((is_wildcard, cluster.is_aside || cluster.closed.is_some()), id))
        };
        let mut found = self.directory.clusters_called(name);
        if let Some((_, domain)) = name.split_once('.') {
            found.extend(self.directory.clusters_called(&format!("*.{domain}")));
        }
        let mut ranked: Vec<_> = found.into_iter().filter(|(_, cluster)| self.has(cluster)).filter_map(rank).collect();
        ranked.sort_unstable();
        ranked.dedup();
        match ranked.as_slice() {
            [(best, _), (next, _), ..] if best == next => None,
            ranked => ranked.first().map(|(_, id)| *id),
        }
    }

    /// Combines the server name with the options of the start-up packet.
    pub fn choose(self, named: Option<Named>, options: &SessionOptions) -> Result<(ClusterId, Access), Fatal> {
        let asked = options.read_only.map(|reads| if reads { Access::ReadOnly } else { Access::ReadWrite });
        let Some(Named { cluster, access }) = named else {
            let name = options.cluster.as_deref();
            let cluster = name.and_then(|name| self.called(name)).ok_or_else(|| unknown(name))?;
            return Ok((cluster, asked.unwrap_or(Access::ReadWrite)));
        };
        let access = if access == Access::ReadWrite { asked.unwrap_or(access) } else { access };
        let name = self.directory.clusters.get(&cluster).map_or("", |cluster| cluster.name.as_str());
        check_options(options, name, access, "the host name").map(|()| (cluster, access))
    }
}

fn unknown(name: Option<&str>) -> Fatal {
    let text = match name {
        Some(name) => format!("this port serves no cluster named {name:?}"),
        None => "this port is shared, and the connection names none of its clusters".to_string(),
    };
    Fatal::new("08004", text).hint(HOW_TO_NAME)
}

/// Refuses options that contradict `chooser`, which is the server name or a cluster's own port.
pub fn check_options(options: &SessionOptions, cluster: &str, access: Access, chooser: &str) -> Result<(), Fatal> {
    let option = if options.cluster.as_deref().is_some_and(|name| name != cluster) {
        "pgstead.cluster"
    } else if options.read_only.is_some_and(|reads| reads != (access == Access::ReadOnly)) {
        "pgstead.access"
    } else {
        return Ok(());
    };
    Err(Fatal::new("22023", format!("the option {option} contradicts {chooser}; remove the option, or correct it")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `app` has all consents, `erp` lacks the one for edges, and `hr` has none.
    fn directory() -> Directory {
        let mut directory = Directory::default();
        (directory.settings.shared_port, directory.settings.domain) = (Some(5432), Some("pg.test".into()));
        for (number, name, names) in [
            (1, "app", "app.example.com both.example.com"),
            (2, "erp", "*.example.com both.example.com"),
            (3, "hr", "hr.example.org app.example.com"),
        ] {
            let cluster = DirectoryCluster {
                name: name.into(),
                names: names.split(' ').map(str::to_string).collect(),
                on_shared_port: number < 3,
                on_edges: number == 1,
                ..DirectoryCluster::default()
            };
            directory.clusters.insert(ClusterId::from_u128(number), cluster);
        }
        directory
    }

    /// The cluster's name and the access, or the error's message.
    fn chosen(offered: Offered<'_>, name: &str, options: &str) -> String {
        let mut given = SessionOptions::default();
        given.take_from(options.as_bytes()).unwrap();
        match offered.choose(offered.by_server_name(name), &given) {
            Ok((id, access)) => format!("{} {access:?}", offered.directory.clusters[&id].name),
            Err(why) => why.message,
        }
    }

    #[test]
    fn the_server_name_chooses_and_the_options_must_agree() {
        let directory = directory();
        let offered = Offered { directory: &directory, through_edge: false };
        for (name, options, expected) in [
            ("App.pg.test.", "", "app ReadWrite"),
            ("eu.ro.erp.pg.test", "--pgstead.cluster=erp", "erp ReadOnly"),
            ("app.pg.test", "--pgstead.access=read-only", "app ReadOnly"),
            ("app.example.com", "", "app ReadWrite"),
            ("other.example.com", "", "erp ReadWrite"),
            ("both.example.com", "", "names none"),
            ("both.example.com", "--pgstead.cluster=erp --pgstead.access=read-only", "erp ReadOnly"),
            ("app.pg.test", "--pgstead.cluster=erp", "pgstead.cluster contradicts"),
            ("ro.app.pg.test", "--pgstead.access=read-write", "pgstead.access contradicts"),
        ] {
            let found = chosen(offered, name, options);
            assert!(found.contains(expected), "{name} {options}: {found}");
        }
    }

    #[test]
    fn a_cluster_without_consent_looks_like_an_unknown_one() {
        let directory = directory();
        for (through_edge, hidden) in [(false, "hr"), (true, "erp")] {
            let answers = |name: &str| {
                let offered = Offered { directory: &directory, through_edge };
                let option = format!("--pgstead.cluster={name}");
                [
                    (format!("{name}.pg.test"), ""),
                    ("db1".into(), option.as_str()),
                    ("app.pg.test".into(), option.as_str()),
                ]
                .map(|(host, options)| chosen(offered, &host, options).replace(name, "_"))
            };
            assert_eq!(answers(hidden), answers("xyz"));
        }
    }

    #[test]
    fn a_name_follows_a_rollback() {
        let mut directory = directory();
        let app = directory.clusters[&ClusterId::from_u128(1)].clone();
        let kept = DirectoryCluster { name: "app-kept".into(), is_aside: true, ..app };
        directory.clusters.insert(ClusterId::from_u128(0), kept);
        let offered = Offered { directory: &directory, through_edge: false };
        assert_eq!(chosen(offered, "app.example.com", ""), "app ReadWrite");
    }
}
