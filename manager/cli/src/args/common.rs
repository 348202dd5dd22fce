//! The options that many commands share.

use crate::output::Output;
use clap::Args;
use pgstead_api::client::{Profile, Server};
use pgstead_api::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

/// Options of every command.
#[derive(Args, Clone, Debug, Default)]
pub struct GlobalArgs {
    /// The file with the servers, the CA and the token [default: ~/.config/pgstead/profile.json; without it, for root, this host's admin.json]
    #[arg(long, global = true, env = "PGSTEAD_PROFILE", value_name = "FILE", help_heading = "Global options")]
    pub profile: Option<PathBuf>,
    /// Ask this node instead of the profile's servers: a host, or host:port. May be repeated
    #[arg(long, global = true, value_name = "HOST", value_parser = server, help_heading = "Global options")]
    pub server: Vec<Server>,
    /// Tables for people, or the API's JSON for programs
    #[arg(long, global = true, value_enum, default_value_t, value_name = "FORM", help_heading = "Global options")]
    pub output: Output,
    /// The result of [`crate::is_rehearsed`].
    #[arg(skip)]
    pub rehearses: bool,
}

/// The default of `port` in `node.toml`.
const PORT_DEFAULT: u16 = 7480;

impl GlobalArgs {
    /// The profile with the servers of `--server`, if there are any.
    pub fn with_servers(&self, profile: &Profile) -> Profile {
        match self.server.iter().map(Server::to_string).collect::<Vec<_>>() {
            servers if servers.is_empty() => profile.clone(),
            servers => Profile { servers, named: Vec::new(), ..profile.clone() },
        }
    }
}

fn server(text: &str) -> Result<Server, String> {
    let address = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    let url = match address.parse::<std::net::Ipv6Addr>() {
        Ok(host) => format!("https://[{host}]:{PORT_DEFAULT}"),
        Err(_) if address.contains(':') && !address.ends_with(']') => format!("https://{address}"),
        Err(_) => format!("https://{address}:{PORT_DEFAULT}"),
    };
    url.parse().map_err(|_| "expected the `host` of a node, such as 10.0.1.12, or host:port".to_string())
}

/// Whether and how long to wait for long work.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitArgs {
    /// Start the operation and do not wait for it to finish
    #[arg(long, conflicts_with = "timeout")]
    pub no_wait: bool,
    /// How long to wait, such as 30s or 1h; the operation continues after a timeout
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15m")]
    pub timeout: Duration,
}

pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_string(), value.trim().to_string())),
        _ => Err("expected NAME=VALUE, such as max_connections=200".to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_with_or_without_a_port() {
        for (typed, meant) in [
            ("db2", "https://db2:7480"),
            ("10.0.1.12:7481", "https://10.0.1.12:7481"),
            ("https://db2:7481/", "https://db2:7481"),
            ("fd32::1", "https://[fd32::1]:7480"),
            ("[fd32::1]", "https://[fd32::1]:7480"),
            ("[fd32::1]:7481", "https://[fd32::1]:7481"),
        ] {
            assert_eq!(server(typed).unwrap().to_string(), meant);
        }
        assert!(server("").is_err() && server("db2:port").is_err() && server("http://db2:7480").is_err());
    }
}
