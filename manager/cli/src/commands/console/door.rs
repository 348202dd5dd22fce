//! Decides which requests on the loopback port get the profile's token. Other users of the host, and other sites in the browser, can reach
//! that port too.

use crate::exit::Failure;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use pgstead_api::console::{FOREIGN_FORM, authority, cookies, is_from_own_page};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::{Mutex, PoisonError};

const LINK_PATH: &str = "/open/";
/// A redirect would lose the new cookie if the link was opened from a file or another site.
const ONWARD: &str = r#"<!doctype html><html lang="en"><title>pgstead</title>
<meta http-equiv="refresh" content="0; url=/ui"><a href="/ui">Open the console</a></html>"#;
const NOT_LOGGED_IN: &str = "This browser is not logged in. A link works only once, and only the newest link works.\n\
     Press Enter where `pgstead console` runs, and open the link that it prints.\n";
const WRONG_HOST: &str =
    "This console answers only as 127.0.0.1 or localhost. Open the link that `pgstead console` prints.\n";

pub(super) struct Door {
    port: u16,
    /// Browsers do not keep cookies apart by port, so the name has it.
    cookie_name: String,
    session: String,
    /// The secret of the link that has not been used yet.
    link: Mutex<Option<String>>,
}

impl Door {
    pub fn new(port: u16) -> Result<Self, Failure> {
        Ok(Self { port, cookie_name: format!("pgstead-{port}"), session: random()?, link: Mutex::default() })
    }

    pub fn new_link(&self) -> Result<String, Failure> {
        let secret = random()?;
        let link = format!("http://127.0.0.1:{}{LINK_PATH}{secret}", self.port);
        *self.link.lock().unwrap_or_else(PoisonError::into_inner) = Some(secret);
        Ok(link)
    }

    /// `None` if the request goes on to a node.
    pub fn own_answer(&self, asked: &Parts) -> Option<Response> {
        let refuse = |status: StatusCode, why: &'static str| Some((status, why).into_response());
        // Another site can make its own name resolve to 127.0.0.1. The port is free, because `ssh -L` may change it.
        let host = authority(asked).map(|authority| authority.rsplit_once(':').map_or(authority, |(host, _)| host));
        if !matches!(host, Some("127.0.0.1" | "localhost")) {
            return refuse(StatusCode::MISDIRECTED_REQUEST, WRONG_HOST);
        }
        let path = asked.uri.path();
        let is_logged_in = cookies(&asked.headers, &self.cookie_name).any(|shown| is_same(shown, &self.session));
        if let Some(shown) = path.strip_prefix(LINK_PATH)
            && (self.use_link(shown) || is_logged_in)
        {
            let cookie = format!("{}={}; Path=/; HttpOnly; SameSite=Strict", self.cookie_name, self.session);
            return Some(([(header::SET_COOKIE, cookie)], Html(ONWARD)).into_response());
        }
        if !is_logged_in {
            return refuse(StatusCode::UNAUTHORIZED, NOT_LOGGED_IN);
        }
        if !asked.method.is_safe() && !is_from_own_page(asked) {
            return refuse(StatusCode::FORBIDDEN, FOREIGN_FORM);
        }
        let is_page = ["/", "/ui"].contains(&path) || path.starts_with("/ui/");
        (!is_page).then(|| (StatusCode::NOT_FOUND, "The console's pages are under /ui.\n").into_response())
    }

    fn use_link(&self, shown: &str) -> bool {
        self.link.lock().unwrap_or_else(PoisonError::into_inner).take_if(|secret| is_same(shown, secret)).is_some()
    }
}

/// Compares hashes, so the time that it takes says nothing about the secret.
fn is_same(shown: &str, secret: &str) -> bool {
    digest(&SHA256, shown.as_bytes()).as_ref() == digest(&SHA256, secret.as_bytes()).as_ref()
}

fn random() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Failure::failed("the kernel gives no random bytes; try again"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(door: &Door, method: &str, path: &str, headers: &[(&str, &str)]) -> Option<Response> {
        let request = axum::http::Request::builder().method(method).uri(path);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        door.own_answer(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn only_the_browser_that_used_the_link_reaches_pages_and_only_from_them() {
        let door = Door::new(8000).unwrap();
        let link = door.new_link().unwrap();
        let link = link.strip_prefix("http://127.0.0.1:8000").unwrap();
        let status =
            |method, path, headers: &[(&str, &str)]| ask(&door, method, path, headers).map(|own| own.status().as_u16());
        let host = ("host", "127.0.0.1:8000");
        assert_eq!(status("GET", "/ui", &[host]), Some(401));
        assert_eq!(status("GET", "/open/guess", &[host]), Some(401));
        assert_eq!(status("GET", link, &[("host", "rebound.example:8000")]), Some(421));

        let opened = ask(&door, "GET", link, &[host]).unwrap();
        let cookie = ("cookie", opened.headers()[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap());
        assert_eq!(status("GET", link, &[host]), Some(401), "the link is used");
        assert_eq!(status("GET", "/ui/clusters", &[host, cookie]), None);
        assert_eq!(status("GET", "/ui", &[("host", "localhost:9000"), cookie]), None);
        assert_eq!(status("GET", "/ui", &[host, ("cookie", "pgstead-8000=guess")]), Some(401));
        assert_eq!(status("GET", "/v1/clusters/app/connection", &[host, cookie]), Some(404));

        let form = "/ui/clusters/app/switchover";
        assert_eq!(status("POST", form, &[host, cookie]), Some(403));
        assert_eq!(status("POST", form, &[host, cookie, ("origin", "http://127.0.0.1:8001")]), Some(403));
        assert_eq!(status("POST", form, &[host, cookie, ("origin", "http://127.0.0.1:8000")]), None);
    }
}
