//! The directory server that checks the passwords of roles with the method `ldap`, by a simple bind over TLS.

use super::pem_text;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr};

const DN_BYTES_MAX: usize = 200;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ldap {
    /// `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for StartTLS. A password is never sent without TLS.
    pub url: String,
    /// The CAs that sign the directory server's certificate, in PEM.
    #[serde(deserialize_with = "pem_text::read")]
    pub ca: String,
    /// The name as which a role binds, with `%u` for the role: `uid=%u,ou=people,dc=example,dc=com`.
    pub dn: String,
}

/// The parts of an LDAP URL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LdapServer<'a> {
    /// A DNS name, an IPv4 address, or an IPv6 address in brackets.
    pub host: &'a str,
    pub port: u16,
    pub start_tls: bool,
}

impl Ldap {
    /// Returns `None` if the URL is invalid.
    pub fn server(&self) -> Option<LdapServer<'_>> {
        let (start_tls, port, rest) = match self.url.split_once("://")? {
            ("ldaps", rest) => (false, 636, rest),
            ("ldap", rest) => (true, 389, rest),
            _ => return None,
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None => (rest, port),
        };
        let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        let valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None if host.chars().all(|c| c.is_ascii_digit() || c == '.') => host.parse::<Ipv4Addr>().is_ok(),
            None => host.len() <= 200 && host.split('.').all(is_label),
        };
        valid.then_some(LdapServer { host, port, start_tls })
    }

    /// The texts before and after the role's name. Returns `None` if `dn` is invalid.
    pub fn dn_parts(&self) -> Option<(&str, &str)> {
        let (prefix, suffix) = self.dn.split_once("%u")?;
        let valid = !suffix.contains("%u") && self.dn.len() <= DN_BYTES_MAX && !self.dn.chars().any(char::is_control);
        valid.then_some((prefix, suffix))
    }

    /// The errors do not repeat the URL, which may contain a password.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.server().is_none() {
            return Err(
                "url is not valid; expected ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS, without a \
                        user or a path"
                    .into(),
            );
        }
        if self.dn_parts().is_none() {
            return Err(format!(
                "dn is not valid; expected one line of at most {DN_BYTES_MAX} bytes with one %u for the role, such as \
                 uid=%u,ou=people,dc=example,dc=com"
            ));
        }
        pem_text::check(&self.ca).map_err(|why| format!("ca: {why}"))
    }
}
