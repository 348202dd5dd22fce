//! Decides whether a webhook may connect to an address. Without these rules, an owner could make a daemon call any service that trusts
//! the host, such as a cloud's metadata service.

use super::url::WebhookUrl;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

/// The addresses that a webhook may reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowed {
    /// HTTPS to public addresses outside the deployment.
    Public,
    /// Also HTTP, private addresses, and the deployment's hosts.
    Private,
}

impl Allowed {
    pub fn of(private: bool) -> Self {
        if private { Self::Private } else { Self::Public }
    }
}

/// The deployment's own addresses, and the ports on which pgstead listens there. Loopback addresses always count as its own.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OwnHosts {
    pub addresses: BTreeSet<IpAddr>,
    pub ports: Vec<RangeInclusive<u16>>,
}

/// No text names the address, so that a webhook cannot be used to read the internal DNS.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Forbidden {
    #[error("the URL uses plain HTTP; use HTTPS, or ask an admin to add the webhook with --private")]
    PlainHttp,
    #[error(
        "the host has a private address, or is part of this deployment; only an admin can allow that, with --private"
    )]
    Private,
    #[error("the host has a link-local, multicast, reserved or metadata address, which no webhook may reach")]
    Special,
    #[error("the URL names a port of pgstead on one of this deployment's hosts, which no webhook may reach")]
    OwnPort,
}

/// Checks what the URL alone shows. The addresses of a host name are checked at each attempt.
pub fn check_url(url: &WebhookUrl, allowed: Allowed, own: &OwnHosts) -> Result<(), Forbidden> {
    url.address().map_or(Ok(()), |address| check_address(SocketAddr::new(address, url.port), allowed, own))?;
    if !url.is_https && allowed == Allowed::Public { Err(Forbidden::PlainHttp) } else { Ok(()) }
}

pub fn check_address(to: SocketAddr, allowed: Allowed, own: &OwnHosts) -> Result<(), Forbidden> {
    let address = carried(to.ip());
    let is_own = address.is_loopback() || own.addresses.iter().any(|held| carried(*held) == address);
    let class = match address {
        IpAddr::V4(v4) => class_of_v4(v4),
        IpAddr::V6(v6) => class_of_v6(v6),
    };
    match (class, allowed) {
        (Class::Special, _) => Err(Forbidden::Special),
        (class, Allowed::Public) if class == Class::Private || is_own => Err(Forbidden::Private),
        _ if is_own && own.ports.iter().any(|ports| ports.contains(&to.port())) => Err(Forbidden::OwnPort),
        _ => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Public,
    Private,
    Special,
}

/// The IPv4 address inside a mapped, NAT64 or 6to4 address. Any other address is returned unchanged.
fn carried(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, high, low] | [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
            Ipv4Addr::from((u32::from(high) << 16) | u32::from(low)).into()
        }
        _ => address,
    }
}

fn class_of_v4(address: Ipv4Addr) -> Class {
    match address.octets() {
        [0 | 224..=255, ..] | [169, 254, ..] => Class::Special,
        // The metadata services of Alibaba Cloud, Azure and Oracle Cloud that are not link-local.
        [100, 100, 100, 200] | [168, 63, 129, 16] | [192, 0, 0, 192] => Class::Special,
        [10 | 127, ..] | [172, 16..=31, ..] | [192, 168, ..] | [100, 64..=127, ..] => Class::Private,
        // Reserved for protocols, benchmarks and documentation. Some sites use them internally.
        [192, 0, 0 | 2, _] | [192, 88, 99, _] | [198, 18 | 19, ..] | [198, 51, 100, _] | [203, 0, 113, _] => {
            Class::Private
        }
        _ => Class::Public,
    }
}

fn class_of_v6(address: Ipv6Addr) -> Class {
    match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => Class::Private,
        // The metadata services of AWS and Google Cloud.
        [0xfd00, 0xec2, ..] | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254] => Class::Special,
        [0xfc00..=0xfdff | 0xfec0..=0xfeff, ..] | [0x2001, 0xdb8, ..] | [0x3fff, ..] => Class::Private,
        // Teredo, which hides an IPv4 address, and other protocols' ranges.
        [0x2001, 0..=0x1ff, ..] => Class::Special,
        [0x2000..=0x3ffe, ..] => Class::Public,
        _ => Class::Special,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Verdicts = [Result<(), Forbidden>; 2];

    fn own() -> OwnHosts {
        let addresses = ["10.0.1.11", "93.184.216.34"].map(|text| text.parse().unwrap());
        OwnHosts { addresses: addresses.into(), ports: vec![7480..=7480, 6400..=6999] }
    }

    fn assert_verdicts(addresses: &str, port: u16, expected: Verdicts) {
        for text in addresses.split_whitespace() {
            let to = SocketAddr::new(text.parse().unwrap(), port);
            assert_eq!(
                [Allowed::Public, Allowed::Private].map(|allowed| check_address(to, allowed, &own())),
                expected,
                "{to}"
            );
        }
    }

    #[test]
    fn public_addresses_are_allowed_on_any_port() {
        let public = "1.1.1.1 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.255.255 172.15.255.255 172.32.0.0 \
                      223.255.255.255 2606:4700::1111 2001:200::1 ::ffff:1.1.1.1 64:ff9b::1.1.1.1";
        assert_verdicts(public, 443, [Ok(()), Ok(())]);
        assert_verdicts(public, 7480, [Ok(()), Ok(())]);
    }

    #[test]
    fn private_addresses_and_own_hosts_need_an_admin() {
        let private = "10.0.0.1 127.0.0.1 127.9.9.9 172.16.0.0 172.31.255.255 192.168.1.1 100.64.0.1 198.18.0.1 192.0.2.1 \
                       ::1 fc00::1 fd12::1 fec0::1 2001:db8::1 ::ffff:10.0.0.1 64:ff9b::127.0.0.1 2002:c0a8:101::1 \
                       93.184.216.34 ::ffff:93.184.216.34";
        assert_verdicts(private, 443, [Err(Forbidden::Private), Ok(())]);
    }

    #[test]
    fn link_local_metadata_and_reserved_addresses_are_never_allowed() {
        let special = "169.254.169.254 169.254.0.1 0.0.0.0 0.1.2.3 224.0.0.1 240.0.0.1 255.255.255.255 100.100.100.200 \
                       168.63.129.16 192.0.0.192 :: fe80::1 febf::1 ff02::1 fd00:ec2::254 fd20:ce::254 ::169.254.169.254 \
                       ::ffff:169.254.169.254 64:ff9b::169.254.169.254 64:ff9b:1::1 2002:a9fe:a9fe::1 2001::1 ::ffff:0.0.0.0";
        assert_verdicts(special, 80, [Err(Forbidden::Special); 2]);
    }

    #[test]
    fn the_ports_of_pgstead_are_never_allowed_on_its_own_hosts() {
        let hosts = "127.0.0.1 127.0.3.1 ::1 10.0.1.11 ::ffff:10.0.1.11 93.184.216.34";
        for port in [7480, 6400, 6999] {
            assert_verdicts(hosts, port, [Err(Forbidden::Private), Err(Forbidden::OwnPort)]);
            assert_verdicts("10.0.1.12", port, [Err(Forbidden::Private), Ok(())]);
        }
        assert_verdicts(hosts, 7000, [Err(Forbidden::Private), Ok(())]);
    }

    #[test]
    fn a_url_is_judged_by_its_scheme_and_its_literal_address() {
        for (text, expected) in [
            ("https://a.example/", [Ok(()), Ok(())]),
            ("http://a.example/", [Err(Forbidden::PlainHttp), Ok(())]),
            ("https://[fd12::1]/", [Err(Forbidden::Private), Ok(())]),
            ("http://169.254.169.254/", [Err(Forbidden::Special); 2]),
        ] {
            let url = WebhookUrl::parse(text).unwrap();
            assert_eq!(
                [Allowed::Public, Allowed::Private].map(|allowed| check_url(&url, allowed, &own())),
                expected,
                "{text}"
            );
        }
    }
}
