//! How applications connect. The only answer with a password in it.

use super::connection_hosts::Entry;
use super::standby::ImportedView;
use crate::authority::authority;
use crate::percent::encode;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::CONSUMER_ROLE;
use pgstead_types::spec::clients::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The most hosts in a connection string: enough for any failure that the cluster survives, and short enough to paste.
const HOSTS_MAX: usize = 8;

/// The timeout in connection strings for gateways. Without it, a client waits two minutes for a powered-off host before it tries the next.
/// It is one value for any number of hosts, and programs have had it since earlier releases. The command line writes its own strings, with
/// less for each of several hosts and more for a single one. Some drivers pass this parameter on to the server; gateways remove it, but a
/// direct connection to a member would not.
const THROUGH_GATEWAYS: &str = "&connect_timeout=10";

const CA_FILE: &str = "ca.pem";
/// The files that strings name for a role with the method `cert`. The user provides them.
pub const CERTIFICATE_FILE: &str = "client.crt";
pub const KEY_FILE: &str = "client.key";

/// Connection strings for libpq and compatible drivers. Save `ca_pem` as the file that `sslrootcert` names.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectionView {
    pub database: String,
    pub user: String,
    pub password: String,
    /// `cert` or `ldap` if the role logs in by that method. The password is then empty, and the strings have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub method: Option<Method>,
    /// Through the gateways, to the leader wherever it is.
    pub read_write: Endpoints,
    /// Through the gateways, to a standby, or to the leader when no standby streams.
    pub read_only: Endpoints,
    /// To the members themselves; the driver finds the leader by `target_session_attrs=read-write`.
    /// Its URL and hosts are empty for the method `cert`, which works only through a gateway.
    pub direct: Endpoints,
    /// The same gateways by their nodes' `host`. It is absent unless some node has a `client_address`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private_hosts: Vec<String>,
    /// For consumers of logical slots; absent unless the spec enables `logical_replication`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<ConsumerView>,
    /// The cluster's own CA, or the old and the new one during a rotation, and the root of the user's certificate if there is one.
    pub ca_pem: String,
    /// The strings with one name: the requested one, or the first of the spec's `tls.names`, or the cluster's name under the domain.
    /// It is absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<NamedView>,
}

/// Connection strings that reach the gateways by the cluster's own name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamedView {
    pub read_write: Endpoints,
    pub read_only: Endpoints,
    /// For consumers of logical slots, with their password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_url: Option<String>,
    /// The file for `sslrootcert`: the cluster's CAs, and the root of the user's certificate if there is one.
    /// It is `null` if that certificate came without its root. The strings then name the CAs of the operating system.
    pub ca_pem: Option<String>,
    /// Gateways present the user's certificate also to clients that connect to an IP address.
    pub without_sni: bool,
}

/// How consumers of logical slots connect. Whoever has this password can stream from any database of the cluster, as a standby does.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsumerView {
    pub user: String,
    pub password: String,
    /// `cert` or `ldap` if the role logs in by that method. The password is then empty, and the strings have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub method: Option<Method>,
    /// Includes the password, and connects to the current leader.
    pub url: String,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Endpoints {
    /// Includes the password. Through the gateways, it has `connect_timeout=10` for each host. The direct one has no timeout, because
    /// some drivers pass that option on to the server: add it for libpq.
    pub url: String,
    pub hosts: Vec<String>,
    /// The same on every host.
    pub port: u16,
}

impl fmt::Debug for ConnectionView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectionView {{ {}@{}, <secret> }}", self.user, self.database)
    }
}

/// The role, password and database of a connection string.
pub struct Login<'a> {
    user: &'a str,
    /// Empty if `method` is set.
    password: &'a str,
    /// Set if the role does not log in with its stored password.
    method: Option<Method>,
    database: &'a str,
}

impl<'a> Login<'a> {
    /// Returns `None` if the role needs its password, and that is not recorded.
    pub fn of(cluster: &'a ClusterRecord, user: &'a str, database: Option<&'a String>) -> Option<Self> {
        let database = database.unwrap_or(&cluster.spec.database);
        let recorded = cluster.password(user);
        let login = Self::new(cluster, user, recorded.map_or("", |password| password.expose()), database);
        (recorded.is_some() || login.method.is_some()).then_some(login)
    }

    fn new(cluster: &ClusterRecord, user: &'a str, password: &'a str, database: &'a str) -> Self {
        let method = Some(cluster.spec.clients.method_of(user)).filter(|method| !method.uses_stored_password());
        Self { user, password: if method.is_some() { "" } else { password }, method, database }
    }
}

impl ConnectionView {
    /// A URI with the source's hosts and then the gateways. One `sslmode` applies to all hosts, so it is that of the source.
    pub fn url_with_source(&self, source: &ImportedView, ca: &str) -> String {
        let gateways: Vec<String> =
            self.read_write.hosts.iter().map(|host| authority(host, self.read_write.port)).collect();
        let password = if self.password.is_empty() { String::new() } else { format!(":{}", encode(&self.password)) };
        // Gateways admit no client without TLS.
        let sslmode = if source.sslmode == "disable" { "prefer" } else { &source.sslmode };
        let root = source.ca_pem.as_ref().map(|_| format!("&sslrootcert={}", encode(ca))).unwrap_or_default();
        format!(
            "postgresql://{}{password}@{},{}/{}?sslmode={sslmode}{root}&target_session_attrs=read-write&connect_timeout=5",
            encode(&self.user),
            source.hosts,
            gateways.join(","),
            encode(&self.database),
        )
    }

    /// The connection strings for the cluster's owner, which the application uses.
    pub fn of_owner(record: &Record, cluster: &ClusterRecord) -> Self {
        let (user, password) = (cluster.spec.owner.as_str(), &cluster.secrets.owner_password);
        Self::new(record, cluster, &Login::new(cluster, user, password.expose(), &cluster.spec.database))
    }

    pub fn new(record: &Record, cluster: &ClusterRecord, login: &Login<'_>) -> Self {
        Self::through(record, cluster, login, &Entry::usual(record, cluster))
    }

    pub(crate) fn through(record: &Record, cluster: &ClusterRecord, login: &Login<'_>, entry: &Entry<'_>) -> Self {
        let host_of = |node: &pgstead_types::NodeId| {
            record.nodes.get(node).filter(|_| !record.is_locked_out(*node)).map(|at| at.host.clone())
        };
        // A string has room for every full member, and so for the leader, but not for all extra standbys.
        let extras = cluster.members.values().filter(|member| cluster.is_extra(member.id));
        let members: Vec<String> =
            cluster.full_members().chain(extras).filter_map(|member| host_of(&member.node)).collect();
        // List the gateways on the members' nodes first, because the cluster needs those nodes anyway.
        let others = record.keeper_nodes().map(|node| node.host.clone()).filter(|host| !members.contains(host));
        let gateways: Vec<String> = members.iter().cloned().chain(others).chain(entry.edges(record, cluster)).collect();
        // Sorting must not push a full member out.
        let members = members.into_iter().take(HOSTS_MAX).collect();
        let (members, gateways) = (entry.sort(record, members), entry.sort(record, gateways));
        let (private, gateways) = (gateways.clone(), for_clients(record, cluster, gateways));
        let has_private = private != gateways && cluster.spec.gateway.own_ports;
        let end = |hosts: &[String], port, more: &str| {
            // A host that the shared certificate does not name yet would fail verify-full.
            let named = |host: &&String| {
                cluster.secrets.trust.stage.has_own_leaves() || cluster.secrets.server_hosts.contains(*host)
            };
            let hosts: Vec<String> = hosts.iter().filter(named).take(HOSTS_MAX).cloned().collect();
            Endpoints { url: url(login, &hosts, port, CA_FILE, more), hosts, port }
        };
        let [read_write, read_only] = match entry.shared_only(record, cluster) {
            Some(names) => names.map(|(name, port)| end(&[name], port, THROUGH_GATEWAYS)),
            None => {
                [cluster.ports.read_write, cluster.ports.read_only].map(|port| end(&gateways, port, THROUGH_GATEWAYS))
            }
        };
        Self {
            database: login.database.to_string(),
            user: login.user.to_string(),
            password: login.password.to_string(),
            method: login.method,
            private_hosts: private.into_iter().filter(|_| has_private).take(HOSTS_MAX).collect(),
            consumer: consumer(cluster, login.database, &read_write, CA_FILE),
            named: by_name(record, cluster, login, entry),
            read_write,
            read_only,
            direct: match login.method {
                Some(Method::Cert) => Endpoints { url: String::new(), hosts: Vec::new(), port: cluster.ports.postgres },
                _ => end(&members, cluster.ports.postgres, "&target_session_attrs=read-write"),
            },
            ca_pem: cluster.client_bundle(),
        }
    }
}

/// Replaces the host of each node that has an address for clients. The former shared certificate of a cluster names no such address.
fn for_clients(record: &Record, cluster: &ClusterRecord, hosts: Vec<String>) -> Vec<String> {
    let nodes = record.nodes.values().filter(|_| cluster.secrets.trust.stage.has_own_leaves());
    let addresses = BTreeMap::from_iter(nodes.filter_map(|node| Some((&node.host, node.client_address?))));
    hosts.into_iter().map(|host| addresses.get(&host).map_or(host, ToString::to_string)).collect()
}

fn by_name(record: &Record, cluster: &ClusterRecord, login: &Login<'_>, entry: &Entry<'_>) -> Option<NamedView> {
    let [read_write, read_only] = entry.named(record, cluster)?;
    let name = &read_write.0;
    let covered = cluster.names_of_own_certificate(record);
    let own = cluster.secrets.trust.certificate.as_ref().filter(|_| !covered.is_empty());
    let is_address = name.parse::<std::net::IpAddr>().is_ok();
    let presented = own.filter(|own| if is_address { own.without_sni } else { covered.contains(name) });
    let ca_pem = presented.is_none_or(|own| own.root_pem.is_some()).then(|| cluster.client_bundle());
    let ca = if ca_pem.is_some() { CA_FILE } else { crate::system_paths::system_cas() };
    let for_reads = if read_only == read_write { "&options=--pgstead.access%3Dread-only" } else { "" };
    let end = |(host, port): (String, u16), more: &str| {
        let hosts = vec![host];
        Endpoints { url: url(login, &hosts, port, ca, &format!("{THROUGH_GATEWAYS}{more}")), hosts, port }
    };
    let read_write = end(read_write, "");
    Some(NamedView {
        consumer_url: consumer(cluster, login.database, &read_write, ca).map(|consumer| consumer.url),
        read_write,
        read_only: end(read_only, for_reads),
        ca_pem,
        without_sni: own.is_some_and(|own| own.without_sni),
    })
}

fn consumer(cluster: &ClusterRecord, database: &str, read_write: &Endpoints, ca: &str) -> Option<ConsumerView> {
    let password = cluster.secrets.consumer_password.as_ref()?;
    let login = Login::new(cluster, CONSUMER_ROLE, password.expose(), database);
    let url = url(&login, &read_write.hosts, read_write.port, ca, THROUGH_GATEWAYS);
    Some(ConsumerView {
        user: CONSUMER_ROLE.to_string(),
        password: login.password.to_string(),
        method: login.method,
        url,
    })
}

fn url(login: &Login<'_>, hosts: &[String], port: u16, ca: &str, more: &str) -> String {
    let hosts: Vec<String> = hosts.iter().map(|host| authority(host, port)).collect();
    let (password, certificate) = match login.method {
        None if login.password.is_empty() => (String::new(), String::new()),
        None => (format!(":{}", encode(login.password)), String::new()),
        Some(Method::Cert) => (String::new(), format!("&sslcert={CERTIFICATE_FILE}&sslkey={KEY_FILE}")),
        Some(_) => (String::new(), String::new()),
    };
    format!(
        "postgresql://{}{password}@{}/{}?sslmode=verify-full&sslrootcert={ca}{certificate}{more}",
        encode(login.user),
        hosts.join(","),
        encode(login.database),
    )
}
