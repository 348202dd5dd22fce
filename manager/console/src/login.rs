//! The login page, the login with a token, and the logout.

use crate::api::Guard;
use crate::console::Console;
use crate::frame;
use crate::session::{self, SessionKey};
use crate::visit::identify;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Form, Router};
use http::{HeaderMap, Method, StatusCode, header};
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::origin::Origin;
use pgstead_api::percent::encode;
use pgstead_types::{Secret, WallTime};
use serde::Deserialize;
use std::time::Duration;

/// A logout does not wait longer for a quorum.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/login", get(ask).post(log_in)).route("/ui/logout", post(log_out))
}

#[derive(Deserialize)]
struct Login {
    token: Option<Secret>,
    next: Option<String>,
}

impl Login {
    fn next(&self) -> &str {
        page_after(self.next.as_deref())
    }
}

/// The page after the login. A link cannot make it another site.
pub(crate) fn page_after(asked: Option<&str>) -> &str {
    let is_page = |path: &&str| path.starts_with("/ui/") && path.bytes().all(|byte| byte.is_ascii_graphic());
    asked.filter(is_page).unwrap_or("/ui")
}

/// The login page, with the reason why a login has failed.
pub(crate) fn refusal(console: &Console, status: StatusCode, next: Option<&str>, why: &str) -> Response {
    frame::outside(status, "Log in", html! {}, form(console, page_after(next), Some(why)))
}

/// Why the API no longer accepts the token in the browser's cookie, as after a revocation.
async fn why_ended(console: &Console, headers: &HeaderMap, origin: Option<Origin>) -> Option<String> {
    let token = SessionKey::of(&console.backend.record())?.token_in(headers, WallTime::now())?;
    let refusal = identify(console, token, origin).await.err()?;
    (refusal.code() == Some(Code::Unauthorized)).then(|| refusal.text())
}

async fn ask(
    State(console): State<Console>,
    origin: Option<Extension<Origin>>,
    headers: HeaderMap,
    Query(login): Query<Login>,
) -> Response {
    // A link in an alert comes from another site, so the browser has withheld the cookie. It sends it if our own page asks again.
    let is_from_elsewhere = headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site");
    let head = html! {
        @if is_from_elsewhere { meta http-equiv="refresh" content={ "0; url=" (login.next()) }; }
    };
    let ended = why_ended(&console, &headers, origin.map(|origin| origin.0)).await;
    frame::outside(StatusCode::OK, "Log in", head, form(&console, login.next(), ended.as_deref()))
}

async fn log_in(
    State(console): State<Console>,
    origin: Option<Extension<Origin>>,
    Form(login): Form<Login>,
) -> Response {
    let refuse = |status: StatusCode, why: &str| refusal(&console, status, login.next.as_deref(), why);
    // People paste a token with the quotes and the comma that it has in a profile.
    let is_padding = |letter: char| letter.is_whitespace() || ['"', ',', '\u{feff}'].contains(&letter);
    let token = Secret::new(login.token.as_ref().map_or("", |token| token.expose().trim_matches(is_padding)));
    if token.expose().is_empty() {
        return refuse(StatusCode::UNAUTHORIZED, "the token is empty; paste the value of \"token\" from a profile");
    }
    if let Err(unread) = identify(&console, token.clone(), origin.map(|origin| origin.0)).await {
        return refuse(unread.status(), &unread.text());
    }
    match SessionKey::of(&console.backend.record()).and_then(|key| key.begin(&token, WallTime::now())) {
        Some(cookie) => ([(header::SET_COOKIE, cookie)], Redirect::to(login.next())).into_response(),
        None => refuse(StatusCode::SERVICE_UNAVAILABLE, "this node cannot make a session now; try another node"),
    }
}

/// A login by single sign-on has a token of its own, which ends too. Without a quorum only the cookie goes, which is its only copy.
async fn log_out(State(console): State<Console>, origin: Option<Extension<Origin>>, headers: HeaderMap) -> Response {
    let token = SessionKey::of(&console.backend.record()).and_then(|key| key.token_in(&headers, WallTime::now()));
    if let Some(token) = token
        && let Ok((api, who)) = identify(&console, token, origin.map(|origin| origin.0)).await
        && who.sso_group.is_some()
    {
        let _expires_anyway = api.call(Method::POST, "/v1/logout", None, Guard::default(), LOGOUT_TIMEOUT).await;
    }
    ([(header::SET_COOKIE, session::end())], Redirect::to("/ui/login")).into_response()
}

fn form(console: &Console, next: &str, refusal: Option<&str>) -> Markup {
    let has_sso = console.backend.record().tokens.sso.is_some();
    html! {
        form.card method="post" action="/ui/login" {
            (frame::brand())
            h1 { "Log in" }
            @if let Some(why) = refusal {
                p.unread role="alert" { b { "Not logged in: " } (why) }
            }
            @if has_sso {
                // The policy for forms forbids a redirect to another site, so this is a link.
                a.button.primary href=(format!("/ui/login/sso?next={}", encode(next))) { "Use single sign-on" }
            }
            label for="token" { "Access token" }
            input #token name="token" type="password" autocomplete="current-password" required autofocus[!has_sso];
            input type="hidden" name="next" value=(next);
            button.button.primary[!has_sso] { "Log in" }
            p.quiet {
                code { "pgstead access create NAME --role operator" } " makes a token. A login lasts up to 12 hours."
            }
        }
    }
}
