//! Parses a webhook's URL. The parser is strict, so that the host that is checked is the host that is dialled. No error quotes the URL.

use crate::secret::Secret;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub const URL_BYTES_MAX: usize = 2000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WebhookUrl {
    pub is_https: bool,
    /// A DNS name in lower case, or an IP address without brackets.
    pub host: String,
    pub port: u16,
    /// The path and the query. It begins with `/`.
    pub target: Secret,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the URL {0}; expected one such as https://hooks.example.com/pgstead")]
pub struct BadUrl(&'static str);

impl WebhookUrl {
    pub fn parse(text: &str) -> Result<Self, BadUrl> {
        if text.len() > URL_BYTES_MAX {
            return Err(BadUrl("is longer than 2000 bytes"));
        }
        if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>\\`".contains(&byte)) {
            return Err(BadUrl("has a space or another character that must be percent-encoded"));
        }
        if text.contains('#') {
            return Err(BadUrl("has a fragment (#), which is never sent"));
        }
        let (is_https, rest) = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            _ => return Err(BadUrl("does not begin with https:// or http://")),
        };
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(BadUrl("has a user name or a password before its host"));
        }
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, parse_port(port).ok_or(BadUrl("has no valid port after its colon"))?),
            None => (authority, default_port(is_https)),
        };
        let host = parse_host(host).ok_or(BadUrl("has no valid host name or IP address"))?;
        let target = if target.starts_with('/') { target.to_string() } else { format!("/{target}") };
        Ok(Self { is_https, host, port, target: Secret::new(target) })
    }

    /// The host, if it is an IP address.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// The value of the header `Host`.
    pub fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        if self.port == default_port(self.is_https) { host } else { format!("{host}:{}", self.port) }
    }

    /// The URL without its path and query.
    pub fn origin(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.authority())
    }
}

fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0 && !text.starts_with('+'))
}

fn parse_host(text: &str) -> Option<String> {
    if let Some(inner) = text.strip_prefix('[') {
        return inner.strip_suffix(']')?.parse::<Ipv6Addr>().ok().map(|address| address.to_string());
    }
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    // A resolver reads `2130706433`, `0x7f.1` and `010.0.0.1` as addresses, and a person does not.
    let ends_in_number = name.rsplit('.').next()?.starts_with(|first: char| first.is_ascii_digit());
    let is_name = name.len() <= 253 && name.split('.').all(is_label) && !ends_in_number;
    (is_name || text.parse::<Ipv4Addr>().is_ok()).then(|| text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_its_origin_and_its_secret_part() {
        for (text, origin, port, target) in [
            ("https://Hooks.Example.com/T0/a?key=b:c@d", "https://hooks.example.com", 443, "/T0/a?key=b:c@d"),
            ("HTTPS://a.example:443", "https://a.example", 443, "/"),
            ("http://pager_1:8080?x", "http://pager_1:8080", 8080, "/?x"),
            ("http://192.0.2.1/", "http://192.0.2.1", 80, "/"),
            ("https://[2001:DB8::1]/a", "https://[2001:db8::1]", 443, "/a"),
            ("https://[2001:db8::1]:8443/a", "https://[2001:db8::1]:8443", 8443, "/a"),
        ] {
            let url = WebhookUrl::parse(text).unwrap();
            assert_eq!((url.origin().as_str(), url.port, url.target.expose()), (origin, port, target));
        }
    }

    #[test]
    fn a_url_that_programs_read_differently_is_refused_and_not_quoted() {
        let long = format!("https://a.example/{}", "a".repeat(URL_BYTES_MAX));
        let authorities = "a.example@b.example a.example\\b 2130706433 0x7f.1 010.0.0.1 127.1 [fe80::1%25eth0] ::1 [::1 \
                           a.example: a.example:0 a.example:+1 a.example:65536 a..example a%2eexample bücher.example";
        let hosts = authorities.split_whitespace().map(|authority| format!("https://{authority}/hunter2"));
        let others = [
            "",
            "hunter2",
            "ftp://a.example/hunter2",
            "https:///hunter2",
            "https://a/hunter2#x",
            "https://a/hunter2\r\nx",
            &long,
        ];
        for text in hosts.chain(others.map(str::to_string)) {
            let why = WebhookUrl::parse(&text).expect_err(&text).to_string();
            assert!(!why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn random_text_never_panics_and_an_accepted_url_parses_to_itself() {
        let pieces = ["https://", "http://", "a", "B.", "1", ".", ":", "::", "[", "]", "/", "?", "@", "%", "é", "80"];
        let (mut state, mut accepted) = (32_u64, 0);
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % limit
        };
        for _ in 0..20_000 {
            let mut text = pieces[below(3)].to_string();
            (0..below(8)).for_each(|_| text.push_str(pieces[below(pieces.len())]));
            let Ok(url) = WebhookUrl::parse(&text) else { continue };
            assert_eq!(WebhookUrl::parse(&format!("{}{}", url.origin(), url.target.expose())), Ok(url), "{text}");
            accepted += 1;
        }
        assert!(accepted > 100, "{accepted}");
    }
}
