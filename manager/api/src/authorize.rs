//! Checks a request's token, role and scope against its route, and ends a read whose token stops being valid.
//!
//! Each node on a request's way checks the token and the role. The node that answers checks the scope, because only its record is sure to
//! have a cluster that was just made.

use crate::app::App;
use crate::caller::{Caller, RefusedToken};
use crate::extract::find_cluster;
use crate::problem::{Code, ForbiddenBecause, Problem};
use crate::routing::{Reach, Route};
use axum::Extension;
use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header;
use http::request::Parts;
use pgstead_types::WallTime;
use pgstead_types::access::tokens::{AccessToken, Presented, Role};
use pgstead_types::record::Record;
use std::time::Duration;
use tokio::sync::watch;

const LOG_IN: &str = "log in again, in a terminal with `pgstead access login`";

/// A refusal. It names the token for the audit if the token is known.
struct Denied(Problem, Option<RefusedToken>);

impl Denied {
    fn of(caller: &Caller, code: Code, why: String) -> Self {
        Self(Problem::new(code, why.clone()), Some(caller.refused(why)))
    }
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        let mut answer = self.0.into_response();
        if let Some(refused) = self.1 {
            answer.extensions_mut().insert(refused);
        }
        answer
    }
}

/// The `{cluster}` of a route that the token's role may use.
#[derive(Clone)]
pub(crate) struct Target {
    pub cluster: String,
    pub route: &'static Route,
}

/// Admits a request whose token is valid and has the route's role, and gives it the extension [`Caller`].
pub async fn require_token(
    State(app): State<App>,
    Extension(route): Extension<&'static Route>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let cluster = cluster_in_path(&mut parts).await;
    // Subscribe before the record is read, so that no revocation falls between the two.
    let mut revision = app.watch_revision();
    revision.mark_unchanged();
    let (shown, token) = match admit(&app.record(), &mut parts, route, cluster) {
        Ok(admitted) => admitted,
        Err(denied) => return denied.into_response(),
    };
    let reads = parts.method.is_safe();
    let answer = next.run(Request::from_parts(parts, body));
    if !reads {
        // A change runs to its end, or its outcome would be unknown. It may also be the revocation of its own token.
        return with_refusal(answer.await, &token);
    }
    let answer = tokio::select! {
        answer = answer => with_refusal(answer, &token),
        denied = until_invalid(&app, &shown, token.expires_at, revision) => return denied.into_response(),
    };
    // The revocation's own event can end a long poll first.
    match authenticate(&app.record(), &shown) {
        Ok(_) => answer,
        Err(denied) => denied.into_response(),
    }
}

/// Refuses a request for a cluster outside the caller's scope.
pub async fn require_scope(State(app): State<App>, caller: Caller, request: Request, next: Next) -> Response {
    let denied = request.extensions().get::<Target>().and_then(|target| outside_scope(&app.record(), &caller, target));
    match denied {
        Some(denied) => denied.into_response(),
        None => next.run(request).await,
    }
}

async fn cluster_in_path(parts: &mut Parts) -> Option<String> {
    let params = RawPathParams::from_request_parts(parts, &()).await.ok()?;
    params.iter().find(|(name, _)| *name == "cluster").map(|(_, value)| value.to_string())
}

fn admit(
    record: &Record,
    parts: &mut Parts,
    route: &'static Route,
    cluster: Option<String>,
) -> Result<(Presented, AccessToken), Box<Denied>> {
    if record.deployment.is_none() {
        // A node without the record cannot check the token. This code makes clients ask another node.
        let why = "this node has just joined and has not received the record yet; nothing was done. Ask another node, or \
             try again shortly. If this persists, check that the other nodes can reach this one";
        return Err(Denied(Problem::new(Code::NoController, why), None).into());
    }
    let Some(shown) = bearer(parts).map(Presented::of) else {
        let why = "the request has no token; expected the header authorization: Bearer <token>";
        return Err(Denied(Problem::new(Code::Unauthorized, why), None).into());
    };
    let token = authenticate(record, &shown)?;
    let caller = Caller::of(&token);
    let (role, reach, line) = (route.role, route.reach, format!("{} {}", parts.method, route.path));
    // The audit's event begins with the request, so its reason does not repeat the route.
    let forbidden = |why: String| {
        let problem = Problem::new(Code::Forbidden, format!("{line} {why}"));
        Box::new(Denied(problem, Some(caller.refused(format!("it {why}")))))
    };
    // A name that cannot be decoded becomes the empty name, which no cluster has.
    let target = reach.names_cluster().then(|| Target { cluster: cluster.unwrap_or_default(), route });
    if caller.role < role {
        let why =
            format!("needs the role {role}, and token {} has the role {}; use another token", caller.name, caller.role);
        // A cluster outside the scope gets the same answer with every role.
        let hidden = target.filter(|_| !caller.sees_all()).and_then(|target| outside_scope(record, &caller, &target));
        return Err(hidden.map_or_else(|| forbidden(why), Box::new));
    }
    if reach == Reach::Deployment && !caller.sees_all() {
        let own = if caller.scope.project().is_some() { "project" } else { "cluster" };
        return Err(forbidden(format!(
            "needs a token for the whole deployment, and token {} is for one {own}; use another token",
            caller.name
        )));
    }
    if reach == Reach::Project && !caller.sees_all() && caller.scope.project().is_none() {
        return Err(forbidden(format!(
            "needs a token for a project or the whole deployment, and token {} is for one cluster; use another token",
            caller.name
        )));
    }
    if let Some(target) = target {
        parts.extensions.insert(target);
    }
    parts.extensions.insert(caller);
    Ok((shown, token))
}

pub(crate) fn bearer(parts: &Parts) -> Option<&str> {
    let value = parts.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token.trim())
}

fn authenticate(record: &Record, shown: &Presented) -> Result<AccessToken, Box<Denied>> {
    let tokens = record.access_tokens();
    let ended = |token: &AccessToken, why: String| Box::new(Denied::of(&Caller::of(token), Code::Unauthorized, why));
    if let Some(token) = tokens.by_id.get(&shown.id).filter(|token| token.accepts(shown)) {
        let name = &token.name;
        return match token.expires_at.filter(|end| *end <= WallTime::now()) {
            None => Ok(token.clone()),
            Some(end) if token.login.is_some() => {
                Err(ended(token, format!("the login of {name} expired {end}; {LOG_IN}")))
            }
            Some(end) => Err(ended(
                token,
                format!("token {name} expired {end}; run `pgstead access rotate {name}` with another token"),
            )),
        };
    }
    if let Some(token) = tokens.revoked.iter().find(|token| token.accepts(shown)) {
        let advice = if token.login.is_some() { LOG_IN } else { "ask for a new one" };
        return Err(ended(token, format!("token {} was revoked; {advice}", token.name)));
    }
    let why = "the token is not this deployment's, or it was rotated; check the token in your profile. Root on any host can \
         make a new one with `pgstead access recover`";
    // The record forgets expired logins.
    let why = if tokens.sso.is_some() { format!("{why}. If it is an old login, {LOG_IN}") } else { why.to_string() };
    Err(Denied(Problem::new(Code::Unauthorized, why), None).into())
}

/// Returns when the token is revoked, rotated or expired.
async fn until_invalid(
    app: &App,
    shown: &Presented,
    expires_at: Option<WallTime>,
    mut revision: watch::Receiver<u64>,
) -> Box<Denied> {
    loop {
        let left = |end: WallTime| Duration::from_millis(u64::try_from(end.0 - WallTime::now().0).unwrap_or(0) + 1);
        let woken = tokio::time::timeout(expires_at.map_or(Duration::MAX, left), revision.changed()).await;
        if let Err(denied) = authenticate(&app.record(), shown) {
            return denied;
        }
        if matches!(woken, Ok(Err(_))) {
            // The node is stopping, and the route answers by itself.
            std::future::pending::<()>().await;
        }
    }
}

fn outside_scope(record: &Record, caller: &Caller, target: &Target) -> Option<Denied> {
    let found = find_cluster(record, &target.cluster).ok().map(|cluster| cluster.id);
    let not_found = || Problem::not_found("cluster", &target.cluster);
    match found {
        Some(cluster) if caller.at(record).sees(cluster) => None,
        Some(cluster) => {
            let why = format!("cluster {cluster} is outside the scope of token {}", caller.name);
            Some(Denied(not_found(), Some(caller.refused(why))))
        }
        None if target.route.reach == Reach::NewCluster && caller.may_create() => None,
        None if target.route.reach == Reach::History && caller.role >= target.route.role => None,
        None if !caller.sees_all() => Some(Denied(not_found(), None)),
        None if target.route.reach == Reach::Archive && caller.role < Role::Admin => {
            let why = format!(
                "the deployment has no cluster {:?}, and only an admin may use the backups of a cluster that is gone",
                target.cluster.chars().take(80).collect::<String>()
            );
            Some(Denied::of(caller, Code::Forbidden, why))
        }
        None => None,
    }
}

/// Names the token for the audit if the route itself has refused it.
fn with_refusal(mut answer: Response, token: &AccessToken) -> Response {
    if let Some(ForbiddenBecause(why)) = answer.extensions_mut().remove::<ForbiddenBecause>() {
        answer.extensions_mut().insert(Caller::of(token).refused(why));
    }
    answer
}
