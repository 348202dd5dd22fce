//! The rules for browsers that the daemon's console and `pgstead console` share.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};

/// Answers 204 on a node that has a quorum, and 503 on any other. A node of an older version answers 404.
pub const READY_PATH: &str = "/ui/ready";
/// The console's forms have a few short fields.
pub const FORM_BYTES_MAX: usize = 16 * 1024;
/// The answer to a form that [`is_from_own_page`] refuses.
pub const FOREIGN_FORM: &str = "This form was not sent by a page of the console, so nothing was done. \
     Behind a proxy, let the proxy pass the header Host on unchanged.\n";

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Lets a page load only the console's own files, and lets no other site frame it or learn its address.
pub fn set_policies(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // With `no-referrer`, browsers send `Origin: null` with our own forms.
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
}

/// The host and port that the browser has asked for. HTTP/2 has them in the URI, and HTTP/1.1 in a header.
pub fn authority(request: &Parts) -> Option<&str> {
    let in_header = || request.headers.get(header::HOST)?.to_str().ok();
    request.uri.authority().map(|authority| authority.as_str()).or_else(in_header)
}

/// Whether the request's `Origin` names the host and port that it was sent to. Browsers send it with every POST.
pub fn is_from_own_page(request: &Parts) -> bool {
    let origin = request.headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok()?.split_once("://"));
    origin.zip(authority(request)).is_some_and(|((_, origin), own)| origin.eq_ignore_ascii_case(own))
}

/// The values of the cookies with this name.
pub fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    // Another program on the same host may have set a cookie that is not ASCII.
    let pairs =
        headers.get_all(header::COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| std::str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}
