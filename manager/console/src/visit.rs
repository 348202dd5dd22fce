//! One request for a page: who sends it, and the API as that visitor's token sees it.

use crate::api::{Api, parse};
use crate::console::Console;
use crate::frame::{self, Header, Page};
use crate::session::SessionKey;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Redirect, Response};
use http::request::Parts;
use http::{HeaderMap, Method, header};
use maud::html;
use pgstead_api::client::Server;
use pgstead_api::origin::Origin;
use pgstead_api::view::{AccessTokenView, ClusterView};
use pgstead_api::{Code, Problem, percent};
use pgstead_types::access::tokens::Role;
use pgstead_types::record::{Activity, Request};
use pgstead_types::{Secret, WallTime};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

pub(crate) use crate::api::{Guard, Part, Unread};

/// A dry run may read a repository or ask Postgres.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the API's own limit, so that the API says whether the outcome is known.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(80);
/// The banner of an old page links to at most this many nodes.
const OTHER_NODES_MAX: usize = 6;

pub(crate) struct Visit {
    pub who: AccessTokenView,
    pub role: Role,
    pub now: WallTime,
    /// The node that draws the page.
    pub node_name: String,
    api: Api,
    console: Console,
    has_cookie: bool,
}

impl Visit {
    /// The request of a token that lacks the role is not sent, because the audit would record a refusal each minute.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Part<T> {
        parse(&self.read(path, self.console.patience).await?)
    }

    /// Like [`Self::get`], for a page that does not refresh, and whose read may take some seconds.
    pub async fn get_patiently<T: DeserializeOwned>(&self, path: &str) -> Part<T> {
        parse(&self.read(path, CHECK_TIMEOUT).await?)
    }

    async fn read(&self, path: &str, limit: Duration) -> Part<axum::body::Bytes> {
        self.check_may_read(path)?;
        self.api.read(path, limit).await
    }

    fn check_may_read(&self, path: &str) -> Part<()> {
        self.lacking_role("GET", path).map_or(Ok(()), |why| Err(Unread::Refused(Problem::new(Code::Forbidden, why))))
    }

    /// Why the token's role is too weak for a route. The API refuses a path that has no route.
    pub fn lacking_role(&self, method: &str, path: &str) -> Option<String> {
        lacking_role(self.role, pgstead_api::route_for(method, path)?.role)
    }

    /// The activity that blocks a request, by this node's record. The view shows that the token may see the cluster.
    pub fn obstacle_to(&self, cluster: &ClusterView, request: Request) -> Option<Activity> {
        self.console.backend.record().clusters.get(&cluster.id)?.obstacle_to(request)
    }

    /// Like [`Self::get`], but the read goes on after the page is drawn, and later pages reuse its answer for some seconds.
    pub async fn get_slowly<T: DeserializeOwned>(&self, path: &str) -> Part<T> {
        self.check_may_read(path)?;
        parse(&self.console.slow_reads.read(&self.api, self.who.id, path, self.console.patience).await?)
    }

    /// Runs a dry run.
    pub async fn check<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Part<T> {
        parse(&self.api.call(method, path, body, Guard::default(), CHECK_TIMEOUT).await?)
    }

    /// Makes a change. The change runs to its end even if the browser leaves, as it does at a second click.
    pub async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        guard: Guard,
    ) -> Part<T> {
        let (api, path, body) = (self.api.clone(), path.to_string(), body.cloned());
        let change = tokio::spawn(async move { api.call(method, &path, body.as_ref(), guard, CHANGE_TIMEOUT).await });
        let answer = change.await.unwrap_or(Err(Unread::Late(CHANGE_TIMEOUT)));
        self.console.slow_reads.forget(self.who.id);
        parse(&answer?)
    }

    pub fn show(&self, page: Page) -> Response {
        let other_nodes = self.has_cookie.then(|| self.other_nodes());
        frame::show(&Header { who: &self.who, node_name: &self.node_name, now: self.now, other_nodes }, page)
    }

    fn other_nodes(&self) -> Vec<(String, String)> {
        let (record, own) = (self.console.backend.record(), self.console.backend.node());
        let others = record.accepted_nodes().filter(|node| node.id != own).take(OTHER_NODES_MAX);
        let url = |host: &str, port: u16| format!("{}/ui", Server { host: host.to_string(), port });
        others.map(|node| (node.name.clone(), url(&node.host, node.port))).collect()
    }
}

pub(crate) fn lacking_role(role: Role, needed: Role) -> Option<String> {
    (role < needed).then(|| format!("This needs the role {}, and your token has {}.", needed.as_str(), role.as_str()))
}

/// Asks the API whose token this is. Every node answers that from its own record.
pub(crate) async fn identify(console: &Console, token: Secret, origin: Option<Origin>) -> Part<(Api, AccessTokenView)> {
    let api = Api { router: console.api.clone(), token, origin, is_counted: false };
    let who = parse(&api.read("/v1/whoami", CHECK_TIMEOUT).await?)?;
    Ok((Api { is_counted: true, ..api }, who))
}

pub(crate) fn bearer(headers: &HeaderMap) -> Option<Secret> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| Secret::new(token.trim()))
}

impl FromRequestParts<Console> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, Response> {
        let (record, now) = (console.backend.record(), WallTime::now());
        let given = bearer(&parts.headers);
        let has_cookie = given.is_none();
        let token = given.or_else(|| SessionKey::of(&record)?.token_in(&parts.headers, now));
        let token = token.ok_or_else(|| to_login(parts))?;
        match identify(console, token, parts.extensions.get::<Origin>().copied()).await {
            Ok((api, who)) => {
                let own = record.nodes.get(&console.backend.node());
                let node_name = own.map_or_else(|| "this node".to_string(), |node| node.name.clone());
                Ok(Self { role: who.role, who, now, node_name, api, console: console.clone(), has_cookie })
            }
            Err(unread) if has_cookie && unread.code() == Some(Code::Unauthorized) => Err(to_login(parts)),
            Err(unread) => {
                let content = html! { div.card { h1 { "This page cannot be shown" } p { (unread.text()) } } };
                Err(frame::outside(unread.status(), "Not shown", html! {}, content))
            }
        }
    }
}

/// The login returns to the page. It never repeats a form.
fn to_login(parts: &Parts) -> Response {
    let page = parts.uri.path_and_query().map_or("/ui", |page| page.as_str());
    let page = if parts.method.is_safe() { page } else { "/ui" };
    Redirect::to(&format!("/ui/login?next={}", percent::encode(page))).into_response()
}
