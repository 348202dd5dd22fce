//! The address of a Postgres server outside this deployment, with the credentials for it. It holds the contents of certificates and
//! never their paths, so a daemon reads no file that a request names.

mod connection_string;

use crate::Secret;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const HOSTS_MAX: usize = 16;
/// A WAL receiver reads only 1023 bytes of its connection string, and the paths of its files need half of them.
pub const HOST_LIST_BYTES_MAX: usize = 400;
/// The address is stored in the record, which every node holds in memory.
const PEM_BYTES_MAX: usize = 64 << 10;
const PASSWORD_BYTES_MAX: usize = 4096;
/// Postgres truncates longer names.
const NAME_BYTES_MAX: usize = 63;
const PORT_DEFAULT: u16 = 5432;
/// Providers print these parameters in their strings. pgstead chooses its own values for them.
const IGNORED: [&str; 11] = [
    "application_name",
    "channel_binding",
    "connect_timeout",
    "gssencmode",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "target_session_attrs",
    "tcp_user_timeout",
];

/// Why an address is refused. The text never quotes the address, because a misplaced password could stand anywhere in it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct AddressError(pub String);

fn refuse<T>(why: impl Into<String>) -> Result<T, AddressError> {
    Err(AddressError(why.into()))
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct HostPort {
    /// A DNS name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// libpq's `sslmode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SslMode {
    Disable,
    #[default]
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl SslMode {
    const ALL: [Self; 5] = [Self::Disable, Self::Prefer, Self::Require, Self::VerifyCa, Self::VerifyFull];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }
}

/// It is displayed as its list of hosts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ServerAddress {
    /// Every host on which the primary can run.
    pub hosts: Vec<HostPort>,
    pub user: String,
    pub database: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    #[serde(default)]
    pub sslmode: SslMode,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_cert_pem: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_cert_pem: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_key_pem: Option<Secret>,
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.hosts.iter().map(HostPort::to_string).collect::<Vec<_>>().join(","))
    }
}

impl ServerAddress {
    /// Parses a URI or `key=value` pairs. `read_file` returns the content of a path in `sslrootcert`, `sslcert` or `sslkey`.
    pub fn parse(text: &str, mut read_file: impl FnMut(&str) -> Result<String, String>) -> Result<Self, AddressError> {
        let mut parameters = connection_string::parameters(text).map_err(|why| AddressError(why.to_string()))?;
        let mut take = |key: &str| parameters.remove(key).filter(|value| !value.is_empty());
        let mut pem = |key: &str| match take(key).as_deref() {
            None => Ok(None),
            Some("system") => refuse(format!("{key}=system is not supported; give the file of the server's CA")),
            Some(path) => read_file(path).map(Some).or_else(|why| refuse(format!("{key} cannot be read: {why}"))),
        };
        let (root_cert_pem, client_cert_pem, client_key) = (pem("sslrootcert")?, pem("sslcert")?, pem("sslkey")?);
        let address = Self {
            hosts: pair_hosts(&take("host").unwrap_or_default(), &take("port").unwrap_or_default())?,
            user: take("user").unwrap_or_default(),
            database: take("dbname").unwrap_or_else(|| "postgres".to_string()),
            password: take("password").map(Secret::new),
            sslmode: take("sslmode").map_or(Ok(SslMode::default()), |text| parse_sslmode(&text))?,
            root_cert_pem,
            client_cert_pem,
            client_key_pem: client_key.map(Secret::new),
        };
        if parameters.keys().any(|key| !IGNORED.contains(&key.as_str())) {
            return refuse(
                "the address has a parameter that is not supported; expected host, port, user, password, dbname, sslmode, \
                 sslrootcert, sslcert and sslkey",
            );
        }
        address.check()?;
        Ok(address)
    }

    /// Checks an address that was not parsed here, such as one from a request.
    pub fn check(&self) -> Result<(), AddressError> {
        self.check_hosts()?;
        for (what, name) in [("user", &self.user), ("database", &self.database)] {
            if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
                return refuse(format!("the address needs a {what} of 1 to {NAME_BYTES_MAX} printable bytes"));
            }
        }
        let password = self.password.as_ref().map_or("", Secret::expose);
        if password.len() > PASSWORD_BYTES_MAX || password.contains(['\0', '\n', '\r']) {
            return refuse(format!("the password must be one line of at most {PASSWORD_BYTES_MAX} bytes"));
        }
        self.check_tls()
    }

    fn check_hosts(&self) -> Result<(), AddressError> {
        let is_name = |host: &str| {
            !host.is_empty() && host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
        };
        let is_valid = |at: &HostPort| is_name(&at.host) || at.host.parse::<std::net::Ipv6Addr>().is_ok();
        if self.hosts.is_empty() || !self.hosts.iter().all(is_valid) {
            return refuse("each host must be a DNS name or an IP address that the nodes can reach, not a Unix socket");
        }
        if self.hosts.iter().any(|at| at.port == 0) {
            return refuse("each port must be a number from 1 to 65535");
        }
        if self.hosts.len() > HOSTS_MAX || self.to_string().len() > HOST_LIST_BYTES_MAX {
            return refuse(format!("the address may list {HOSTS_MAX} hosts, with {HOST_LIST_BYTES_MAX} bytes in all"));
        }
        Ok(())
    }

    fn check_tls(&self) -> Result<(), AddressError> {
        for (key, pem) in self.pem_files() {
            if pem.is_some_and(|pem| pem.len() > PEM_BYTES_MAX || !pem.contains("-----BEGIN ")) {
                return refuse(format!("{key} must be a PEM file of at most 64 KiB"));
            }
        }
        if self.root_cert_pem.as_ref().is_some_and(|pem| pem.contains("PRIVATE KEY")) {
            return refuse("sslrootcert has a private key; expected only certificates, because clients get this file");
        }
        if self.client_cert_pem.is_some() != self.client_key_pem.is_some() {
            return refuse("sslcert and sslkey must be given together");
        }
        if matches!(self.sslmode, SslMode::VerifyCa | SslMode::VerifyFull) && self.root_cert_pem.is_none() {
            return refuse(format!("sslmode={} needs sslrootcert, the file of the server's CA", self.sslmode.as_str()));
        }
        Ok(())
    }

    /// The content of each PEM file, with libpq's parameter for it. The last one is the secret key.
    pub fn pem_files(&self) -> [(&'static str, Option<&str>); 3] {
        [
            ("sslrootcert", self.root_cert_pem.as_deref()),
            ("sslcert", self.client_cert_pem.as_deref()),
            ("sslkey", self.client_key_pem.as_ref().map(Secret::expose)),
        ]
    }

    /// The password and the private key.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.password.iter().chain(&self.client_key_pem).map(Secret::expose)
    }

    pub fn with_database(&self, database: &str) -> Self {
        Self { database: database.to_string(), ..self.clone() }
    }

    pub fn with_only(&self, host: &HostPort) -> Self {
        Self { hosts: vec![host.clone()], ..self.clone() }
    }
}

fn parse_sslmode(text: &str) -> Result<SslMode, AddressError> {
    let expected = || format!("sslmode must be one of {}", SslMode::ALL.map(SslMode::as_str).join(", "));
    SslMode::ALL.into_iter().find(|mode| mode.as_str() == text).ok_or_else(|| AddressError(expected()))
}

/// As in libpq, there is one port for all hosts or one for each.
fn pair_hosts(hosts: &str, ports: &str) -> Result<Vec<HostPort>, AddressError> {
    let port = |text: &str| if text.is_empty() { Ok(PORT_DEFAULT) } else { text.trim().parse() };
    let Ok(ports) = ports.split(',').map(port).collect::<Result<Vec<u16>, _>>() else {
        return refuse("each port must be a number from 1 to 65535");
    };
    if ports.len() != 1 && ports.len() != hosts.split(',').count() {
        return refuse("the address must have one port for all hosts, or one for each host");
    }
    let pairs = hosts.split(',').zip(ports.into_iter().cycle());
    Ok(pairs.map(|(host, port)| HostPort { host: host.trim().to_string(), port }).collect())
}

#[cfg(test)]
mod tests;
