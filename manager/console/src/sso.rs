//! The login by single sign-on: it sends the browser to the provider, and turns the code that it returns with into a session.
//!
//! Between the two, the login's secret is only in a cookie, so only the browser that began a login can finish it.

use crate::api::{Api, Guard, Part, parse};
use crate::console::Console;
use crate::frame;
use crate::login::{page_after, refusal};
use crate::session::SessionKey;
use axum::Router;
use axum::extract::{Query, State};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request::Parts;
use http::{Method, StatusCode, header};
use maud::html;
use pgstead_api::LoginView;
use pgstead_api::console::{authority, cookies};
use pgstead_api::origin::Origin;
use pgstead_api::percent::encode;
use pgstead_api::sso::{BegunLoginView, CALLBACK_PATH, INVALID_SCOPE_REMEDY};
use pgstead_api::view::AccessTokenView;
use pgstead_types::{Secret, WallTime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// The browser returns from another site, and would withhold a strict cookie.
const ATTRIBUTES: &str = "Path=/; HttpOnly; Secure; SameSite=Lax";
/// Longer than the provider and a quorum may take together.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// A browser drops a cookie above 4 kB.
const NEXT_BYTES_MAX: usize = 1500;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/login/sso", get(leave)).route(CALLBACK_PATH, get(come_back))
}

#[derive(Deserialize)]
struct Wish {
    next: Option<String>,
    project: Option<String>,
}

/// The content of the cookie.
#[derive(Serialize, Deserialize)]
struct Begun {
    secret: Secret,
    state: String,
    next: Option<String>,
    project: Option<String>,
}

/// What the provider gives the browser.
#[derive(Deserialize)]
struct Returned {
    state: Option<String>,
    code: Option<Secret>,
    error: Option<String>,
    error_description: Option<String>,
}

/// Each login has its own cookie, so that logins in two tabs both succeed.
fn cookie_name(state: &str) -> String {
    format!("__Host-pgstead-login-{}", String::from_iter(state.chars().filter(char::is_ascii_alphanumeric).take(8)))
}

/// The provider refuses a host that its client does not list.
fn redirect_uri(request: &Parts) -> String {
    format!("https://{}{CALLBACK_PATH}", authority(request).unwrap_or_default())
}

async fn ask<T: DeserializeOwned>(console: &Console, request: &Parts, path: &str, body: &Value) -> Part<T> {
    let origin = request.extensions.get::<Origin>().copied();
    let api = Api { router: console.api.clone(), token: Secret::default(), origin, is_counted: false };
    parse(&api.call(Method::POST, path, Some(body), Guard::default(), STEP_TIMEOUT).await?)
}

async fn leave(State(console): State<Console>, Query(wish): Query<Wish>, request: Parts) -> Response {
    let body = json!({ "redirect_uri": redirect_uri(&request) });
    let view: BegunLoginView = match ask(&console, &request, "/v1/login/begin", &body).await {
        Ok(view) => view,
        Err(unread) => return refusal(&console, unread.status(), wish.next.as_deref(), &unread.text()),
    };
    let next = wish.next.filter(|next| next.len() <= NEXT_BYTES_MAX);
    let begun = Begun { secret: view.secret, state: view.state.unwrap_or_default(), next, project: wish.project };
    let value = URL_SAFE_NO_PAD.encode(json!(begun).to_string());
    let cookie = format!("{}={value}; Max-Age={}; {ATTRIBUTES}", cookie_name(&begun.state), view.expires_in_s);
    ([(header::SET_COOKIE, cookie)], Redirect::to(&view.url)).into_response()
}

async fn come_back(State(console): State<Console>, Query(returned): Query<Returned>, request: Parts) -> Response {
    let open = |value: &str| serde_json::from_slice::<Begun>(&URL_SAFE_NO_PAD.decode(value).ok()?).ok();
    let is_this = |begun: &Begun| returned.state.as_ref() == Some(&begun.state);
    let name = cookie_name(returned.state.as_deref().unwrap_or_default());
    let Some(begun) = cookies(&request.headers, &name).filter_map(open).find(is_this) else {
        let why = "this browser has not begun this login, or has taken more than 10 minutes; try again";
        return refusal(&console, StatusCode::UNAUTHORIZED, None, why);
    };
    let refuse = |status: StatusCode, why: &str| refusal(&console, status, begun.next.as_deref(), why);
    let Some(code) = &returned.code else {
        let said = returned.error_description.as_deref().or(returned.error.as_deref()).unwrap_or("it gave no reason");
        let mut why = format!("the provider has refused the login ({said})");
        if returned.error.as_deref() == Some("invalid_scope") {
            why = format!("{why}; {INVALID_SCOPE_REMEDY}");
        }
        return refuse(StatusCode::UNAUTHORIZED, &why);
    };
    let body = json!({ "secret": begun.secret, "code": code, "redirect_uri": redirect_uri(&request), "project": begun.project });
    let login: LoginView = match ask(&console, &request, "/v1/login/finish", &body).await {
        Ok(login) => login,
        Err(unread) => return refuse(unread.status(), &unread.text()),
    };
    let key = SessionKey::of(&console.backend.record());
    let session =
        login.issued.and_then(|issued| Some((key?.begin(&Secret::new(issued.secret), WallTime::now())?, issued.token)));
    let Some((cookie, who)) = session else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "this node cannot make a session now; try another node");
    };
    let others = if begun.project.is_some() { Vec::new() } else { login.other_projects };
    let cookies = [(header::SET_COOKIE, cookie), (header::SET_COOKIE, format!("{name}=; Max-Age=0; {ATTRIBUTES}"))];
    (AppendHeaders(cookies), welcome(&who, page_after(begun.next.as_deref()), &others)).into_response()
}

/// A redirect would continue the visit from the provider's site, for which the browser withholds the session's cookie.
fn welcome(who: &AccessTokenView, next: &str, other_projects: &[String]) -> Response {
    let head = html! {
        @if other_projects.is_empty() { meta http-equiv="refresh" content={ "0; url=" (next) }; }
    };
    let content = html! {
        div.card {
            (frame::brand())
            h1 { "Logged in" }
            p { b { (who.name) } " has the role " (who.role.as_str()) " for "
                @match &who.project { Some(project) => { "project " (project) } None => { "the deployment" } } "."
            }
            a.button.primary href=(next) { "Continue" }
            @for project in other_projects {
                a.button href=(format!("/ui/login/sso?project={}&next={}", encode(project), encode(next))) {
                    "Log in for project " (project)
                }
            }
        }
    };
    frame::outside(StatusCode::OK, "Logged in", head, content)
}
