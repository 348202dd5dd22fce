//! The login, the cookie, and forms from other sites.

use crate::browser::Browser;
use http::{Request, StatusCode, header};
use pgstead_api::fake::{Fake, TOKEN};
use serde_json::json;

#[tokio::test]
async fn a_login_returns_to_the_page_and_never_to_another_site() {
    let stranger = Browser::stranger(&Fake::new(1));
    assert_eq!(stranger.get("/ui/events?by=ci").await.location(), "/ui/login?next=%2Fui%2Fevents%3Fby%3Dci");
    for (next, expected) in [
        ("/ui/events?by=ci", "/ui/events?by=ci"),
        ("//other.example/ui/", "/ui"),
        ("https://other.example/ui/", "/ui"),
        ("/ui/\r\nset-cookie: a=b", "/ui"),
    ] {
        let answer = stranger.post("/ui/login", &[("token", &format!(" \"{TOKEN}\",\r\n")), ("next", next)]).await;
        assert_eq!(answer.location(), expected);
        let cookie = answer.headers[header::SET_COOKIE].to_str().unwrap();
        assert!(cookie.ends_with("HttpOnly; Secure; SameSite=Strict") && !cookie.contains(TOKEN), "{cookie}");
    }
    for token in ["", "<b>wrong</b>", "zwölf\u{1}"] {
        let answer = stranger.post("/ui/login", &[("token", token)]).await;
        assert!(answer.status.is_client_error() && answer.text.contains("Not logged in"), "{}", answer.text);
        assert!(!answer.headers.contains_key(header::SET_COOKIE) && !answer.text.contains("wrong<"));
    }
}

#[tokio::test]
async fn a_login_needs_no_quorum_and_holds_on_every_node() {
    let lonely = Fake::new(2);
    lonely.state().controller = None;
    let browser = Browser::admin(&lonely).await;
    let page = browser.get("/ui").await;
    assert_eq!(page.status, StatusCode::OK, "{}", page.text);
    assert!(page.headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap().contains("frame-ancestors 'none'"));
    let elsewhere = Browser { cookie: browser.cookie, ..Browser::stranger(&Fake::new(1)) };
    assert_eq!(elsewhere.get("/ui").await.status, StatusCode::OK);
    assert_eq!(elsewhere.get("/ui/no/such/page").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn the_api_ignores_the_cookie_and_a_revocation_ends_the_session() {
    let fake = Fake::new(1);
    let asked = json!({ "name": "on-call", "role": "viewer" });
    let issued = Browser::stranger(&fake).api("POST", "/v1/access-tokens", Some(asked)).await;
    let browser = Browser::logged_in(&fake, issued["secret"].as_str().unwrap()).await;
    assert!(browser.get("/ui").await.text.contains("<b>on-call</b> viewer"));
    assert_eq!(browser.get("/v1/whoami").await.status, StatusCode::UNAUTHORIZED);
    browser.api("DELETE", "/v1/access-tokens/on-call", None).await;
    assert_eq!(browser.get("/ui").await.location(), "/ui/login?next=%2Fui");
    let form = browser.get("/ui/login?next=%2Fui").await.text;
    assert!(form.contains("token on-call was revoked"), "{form}");
    assert!(!Browser::admin(&fake).await.get("/ui/login").await.text.contains("Not logged in"));
}

#[tokio::test]
async fn a_form_from_another_origin_is_refused() {
    let fake = Fake::new(1);
    let browser = Browser::admin(&fake).await;
    for origin in [None, Some("null"), Some("https://other.example"), Some("https://db1.example:7481")] {
        for path in ["/ui/login", "/ui/logout", "/ui/clusters/app/switchover"] {
            let request = origin.iter().fold(Request::post(path), |request, origin| request.header("origin", *origin));
            assert_eq!(browser.send(request, String::new()).await.status, StatusCode::FORBIDDEN, "{origin:?} {path}");
        }
    }
    let logout = browser.post("/ui/logout", &[]).await;
    assert!(logout.headers[header::SET_COOKIE].to_str().unwrap().contains("Max-Age=0"));
}
