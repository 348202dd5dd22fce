//! The headers that the gateway removes from a message, and those that it adds.

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version, header};
use std::net::IpAddr;

pub const REPLAY: HeaderName = HeaderName::from_static("fly-replay");
pub const REPLAY_SOURCE: HeaderName = HeaderName::from_static("fly-replay-src");
pub const LEADER_REGION: HeaderName = HeaderName::from_static("pgstead-leader-region");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// These describe one connection (RFC 9110, section 7.6.1). The gateway answers `Expect` when it reads the body.
const HOP_BY_HOP: [&str; 7] =
    ["connection", "expect", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Turns a client's request into the one for a backend.
pub fn prepare(head: &mut Parts, replay: &str, from: IpAddr) {
    let wants_upgrade = items(&head.headers, &header::CONNECTION).any(|item| item.eq_ignore_ascii_case("upgrade"));
    // A backend that agreed to cleartext HTTP/2 would take further requests that the gateway never sees.
    let is_http2 = items(&head.headers, &header::UPGRADE).any(|item| item.eq_ignore_ascii_case("h2c"));
    let headers = &mut head.headers;
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    drop_hop_by_hop(headers, wants_upgrade && !is_http2);
    // Applications trust these. Frameworks in the tradition of CGI read an underscore as a hyphen.
    let is_ours = |name: &&HeaderName| {
        [REPLAY, REPLAY_SOURCE, LEADER_REGION].iter().any(|ours| name.as_str().replace('_', "-") == ours.as_str())
    };
    let forged: Vec<HeaderName> = headers.keys().filter(is_ours).cloned().collect();
    for name in forged {
        headers.remove(name);
    }
    append(headers, FORWARDED_FOR, &from.to_canonical().to_string());
    append(headers, header::VIA, &mark(replay));
    if let Some(host) = head.uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok()) {
        headers.insert(header::HOST, host);
        head.uri = head.uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    }
    // The health checks of load balancers often use HTTP/1.0 without this header. A backend must refuse HTTP/1.1 without it.
    if head.version < Version::HTTP_11 {
        head.headers.entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
    }
    head.version = Version::HTTP_11;
}

/// Whether the request has passed this replay before, at any gateway.
pub fn has_passed(headers: &HeaderMap, replay: &str) -> bool {
    let mark = mark(replay);
    items(headers, &header::VIA).any(|item| item == mark)
}

pub fn drop_hop_by_hop(headers: &mut HeaderMap, keeps_upgrade: bool) {
    let upgrade = headers.get(header::UPGRADE).filter(|_| keeps_upgrade).cloned();
    let named: Vec<String> = items(headers, &header::CONNECTION).map(str::to_ascii_lowercase).collect();
    for name in named.iter().map(String::as_str).filter(|name| *name != "host").chain(HOP_BY_HOP) {
        headers.remove(name);
    }
    if let Some(upgrade) = upgrade {
        headers.insert(header::UPGRADE, upgrade);
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

fn mark(replay: &str) -> String {
    format!("1.1 pgstead-{replay}")
}

/// The items of a header that is a list, over all of its lines.
fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

/// Writes the list as one line, because some servers read only the first.
fn append(headers: &mut HeaderMap, name: HeaderName, item: &str) {
    let list = items(headers, &name).chain([item]).collect::<Vec<_>>().join(", ");
    if let Ok(list) = HeaderValue::from_str(&list) {
        headers.insert(name, list);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepared(uri: &str, headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(http::Request::get(uri), |request, (name, value)| request.header(*name, *value));
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        prepare(&mut head, "web", [192, 0, 2, 7].into());
        head
    }

    #[test]
    fn a_client_can_neither_forge_nor_remove_the_headers_of_the_gateway() {
        let sent = [
            ("Fly-Replay-Src", "region=eu"),
            ("fly_replay_src", "region=eu"),
            ("pgstead-leader-region", "us"),
            ("x-forwarded-for", "10.0.0.1"),
            ("connection", "via, X-Mine"),
            ("x-mine", "1"),
        ];
        let head = prepared("http://shop.example/cart?id=1", &sent);
        let mut left: Vec<_> =
            head.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        left.sort_unstable();
        assert_eq!(
            left,
            [("host", "shop.example"), ("via", "1.1 pgstead-web"), ("x-forwarded-for", "10.0.0.1, 192.0.2.7")]
        );
        assert_eq!(head.uri, "/cart?id=1");
        assert!(has_passed(&head.headers, "web") && !has_passed(&head.headers, "we"));
    }

    #[test]
    fn a_request_of_http_1_0_gets_the_host_that_http_1_1_needs() {
        let (mut head, ()) = http::Request::options("/").version(Version::HTTP_10).body(()).unwrap().into_parts();
        prepare(&mut head, "web", [192, 0, 2, 7].into());
        assert!(head.version == Version::HTTP_11 && head.headers.contains_key(header::HOST));
    }

    #[test]
    fn a_websocket_may_upgrade_and_http2_may_not() {
        let upgrade = |to| prepared("/", &[("connection", "Upgrade"), ("upgrade", to)]).headers.remove("upgrade");
        assert_eq!(upgrade("websocket"), Some(HeaderValue::from_static("websocket")));
        assert_eq!(upgrade("h2c"), None);
    }
}
