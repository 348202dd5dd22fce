//! The hosts, the role and the options that every format of a connection string is made of.

use clap::ValueEnum;
use pgstead_api::system_paths::system_cas;
use pgstead_api::view::{CERTIFICATE_FILE, ConnectionView, KEY_FILE};
use pgstead_types::spec::clients::Method;

/// While there is another host to try. In this time an ordinary failover is over, too.
const ONE_OF_SEVERAL_SECS: u32 = 5;
/// The timeout for a single host. It outlasts a gateway's wait for a new leader, because there is no other host to try.
const ONE_HOST_SECS: u32 = 20;

/// What a string leads to, under the names that the command prints.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Endpoint {
    /// The leader, through the gateways
    #[default]
    ReadWrite,
    /// A standby, through the gateways
    ReadOnly,
    /// The leader, without a gateway
    Direct,
    /// The leader, as the role for consumers of logical slots
    Consumers,
}

impl Endpoint {
    /// The name of the file for this endpoint's connection string.
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::ReadWrite => "read_write",
            Self::ReadOnly => "read_only",
            Self::Direct => "direct",
            Self::Consumers => "consumers",
        }
    }
}

/// The contents of a connection string, independent of its format.
#[derive(Clone, Copy)]
pub struct Login<'a> {
    pub user: &'a str,
    /// `None` for the methods `cert` and `ldap`, and for the owner of an imported cluster.
    pub password: Option<&'a str>,
    /// For the method `cert`: the directory of the client's certificate and key. It is empty or ends with a slash.
    pub certificate_in: Option<&'a str>,
    pub database: &'a str,
    pub hosts: &'a [String],
    pub port: u16,
    /// The file with the CA, as the driver opens it.
    pub ca: &'a str,
    /// The hosts are the members' own, so the driver must find the leader among them.
    pub finds_leader: bool,
}

/// Whether the gateways' strings lead to a certificate of the user whose root pgstead does not have.
pub fn needs_system_cas(view: &ConnectionView) -> bool {
    view.named.as_ref().is_some_and(|named| named.ca_pem.is_none())
}

impl<'a> Login<'a> {
    /// `None`: the cluster's spec asks for no consumers, or the role's method does not work on this endpoint.
    pub fn new(view: &'a ConnectionView, endpoint: Endpoint, ca: &'a str) -> Option<Self> {
        let (user, password, method) = match endpoint {
            Endpoint::Consumers => {
                let consumer = view.consumer.as_ref()?;
                (&consumer.user, &consumer.password, consumer.method)
            }
            Endpoint::ReadWrite | Endpoint::ReadOnly | Endpoint::Direct => (&view.user, &view.password, view.method),
        };
        let uses_certificate = method == Some(Method::Cert);
        if uses_certificate && endpoint == Endpoint::Direct {
            return None;
        }
        let beside_ca = &ca[..ca.rfind('/').map_or(0, |slash| slash + 1)];
        let end = match endpoint {
            Endpoint::ReadWrite | Endpoint::Consumers => &view.read_write,
            Endpoint::ReadOnly => &view.read_only,
            Endpoint::Direct => &view.direct,
        };
        Some(Self {
            user,
            password: (method.is_none() && !password.is_empty()).then_some(password.as_str()),
            certificate_in: uses_certificate.then_some(beside_ca),
            database: &view.database,
            hosts: &end.hosts,
            port: end.port,
            ca: if endpoint != Endpoint::Direct && needs_system_cas(view) { system_cas() } else { ca },
            finds_leader: endpoint == Endpoint::Direct,
        })
    }

    /// The paths of the client's certificate and key, under a format's names for them. Empty for other methods than `cert`.
    pub(super) fn certificate(&self, names: [&'static str; 2]) -> Vec<(&'static str, String)> {
        let Some(directory) = self.certificate_in else { return Vec::new() };
        names.into_iter().zip([CERTIFICATE_FILE, KEY_FILE].map(|file| format!("{directory}{file}"))).collect()
    }

    /// What the user must add to the string, if it does not work as it is.
    pub fn note(&self) -> Option<String> {
        let user = self.user;
        match self.certificate_in {
            Some(directory) => Some(format!(
                "Role {user} logs in by certificate, and only through a gateway. Save its certificate as \
                 {directory}{CERTIFICATE_FILE} and its key as {directory}{KEY_FILE}, with mode 600. The common name must be {user}."
            )),
            None if self.password.is_none() => Some(format!(
                "Role {user} logs in with an imported or LDAP password, which pgstead does not know. Give it to the driver, for example in PGPASSWORD."
            )),
            None => None,
        }
    }

    /// The same login with only its first host, for drivers that accept one host.
    pub(super) fn on_one_host(self) -> Self {
        Self { hosts: &self.hosts[..self.hosts.len().min(1)], ..self }
    }

    /// How long to try one host.
    pub(super) fn connect_timeout_secs(&self) -> u32 {
        if self.hosts.len() > 1 { ONE_OF_SEVERAL_SECS } else { ONE_HOST_SECS }
    }
}
