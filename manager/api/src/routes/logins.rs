//! `/v1/login` and `/v1/logout`: a person whom the provider vouches for gets an access token with the role of a group.
//!
//! The controller fetches the ID token from the provider itself, so no client ever holds one, or the client's secret.

use super::access_tokens::issued;
use crate::app::App;
use crate::audit::context::on_behalf_of;
use crate::audit::sender::requester;
use crate::caller::Caller;
use crate::extract::{Body, OptionalBody};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::sso::{BeginLogin, BegunLoginView, FinishLogin, Outcome, Person};
use crate::view::IssuedTokenView;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use http::request::Parts;
use pgstead_types::access::audit::{Action, DeferredEvent, Requester};
use pgstead_types::access::sso::{Choice, Login, Sso, login_name, login_secret};
use pgstead_types::access::tokens::{AccessChange, AccessToken, Presented, Scope, token_text};
use pgstead_types::text::shortened;
use pgstead_types::{AccessTokenId, EventKind, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The result of an attempt to finish a login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginView {
    /// `null` while the person has not confirmed the code.
    pub issued: Option<IssuedTokenView>,
    /// The provider asks for 5 s more between attempts.
    pub slow_down: bool,
    /// The projects in which another login would give the person rights that this one lacks.
    pub other_projects: Vec<String>,
}

/// Begins a login by single sign-on. It needs no token, and records nothing.
#[route(post, path = "/v1/login/begin", tag = "access", operation_id = "beginLogin", security(()),
    request_body = Option<BeginLogin>, responses(
    (status = 200, body = BegunLoginView),
))]
async fn begin(
    State(app): State<App>,
    OptionalBody(asked): OptionalBody<BeginLogin>,
) -> Result<Json<BegunLoginView>, Problem> {
    let sso = settings(&app)?;
    app.access().provider().begin(&sso.provider, &asked).await.map(Json)
}

/// Finishes a login by single sign-on, and makes its token. Without `code`, repeat the request until it has `issued`.
#[route(post, path = "/v1/login/finish", tag = "access", operation_id = "finishLogin", security(()),
    request_body = FinishLogin, responses(
    (status = 200, body = LoginView),
))]
async fn finish(
    State(app): State<App>,
    request: Parts,
    Body(asked): Body<FinishLogin>,
) -> Result<Json<LoginView>, Problem> {
    let sso = settings(&app)?;
    let person = match app.access().provider().finish(&sso.provider, &asked).await? {
        Outcome::Known(person) => person,
        Outcome::Waiting { slow_down } => {
            return Ok(Json(LoginView { issued: None, slow_down, other_projects: Vec::new() }));
        }
    };
    let (name, now) = (login_name(&person.name), WallTime::now());
    let by = Requester { name: name.clone(), ..requester(&request) };
    let choices = sso.choices(person.groups.as_deref().unwrap_or_default());
    let Some(choice) = choose(&choices, asked.project.as_deref()) else {
        let why = why_refused(&name, &person, &choices, &sso);
        let line = format!("the login of {name}");
        let event = DeferredEvent {
            at: now,
            kind: EventKind::RequestRefused,
            message: format!("{line} was refused: {why}"),
            cluster: None,
            by,
            exposes: None,
            action: Some(Action::refused(line)),
        };
        app.audit().defer_event(event).await;
        return Err(Problem::new(Code::Forbidden, why));
    };
    let id = AccessTokenId::from_uuid(uuid::Uuid::now_v7());
    let secret = token_text(id, &login_secret(&app.access().random_secret()));
    let token = AccessToken {
        id,
        name,
        role: choice.role,
        scope: choice.project.map_or(Scope::Deployment, Scope::of_project),
        secret_sha256: Presented::of(secret.expose()).sha256,
        created_at: now,
        expires_at: Some(now.plus(Duration::from_secs(sso.provider.ttl_s))),
        parents: Default::default(),
        recovered_on: None,
        login: Some(Login { subject: person.subject, group: choice.group.to_string() }),
    };
    let change = AccessChange::LogIn { token, stamp: sso.provider.stamp.clone() };
    let unconfirmed = on_behalf_of(Requester { token: Some(id), ..by }, app.access().change_tokens(change)).await?;
    let others = choices.iter().filter_map(|other| other.project).filter(|other| Some(*other) != choice.project);
    Ok(Json(LoginView {
        issued: Some(issued(&app.record(), id, &secret, &unconfirmed)?),
        slow_down: false,
        other_projects: others.map(str::to_string).collect(),
    }))
}

/// Ends the login by single sign-on that makes this request, and the tokens that it has made.
#[route(post, path = "/v1/logout", tag = "access", operation_id = "logOut", responses(
    (status = 204, description = "The login has ended"),
))]
async fn log_out(State(app): State<App>, caller: Caller) -> Result<StatusCode, Problem> {
    if !caller.is_login(&app.record()) {
        let why = format!("token {0} is no login by single sign-on; `pgstead access revoke {0}` ends it", caller.name);
        return Err(Problem::new(Code::Conflict, why));
    }
    app.access().change_tokens(AccessChange::Revoke { id: caller.token, by: caller.token }).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn settings(app: &App) -> Result<Sso, Problem> {
    let why = "this deployment has no single sign-on; use a token, or ask an admin to run `pgstead access sso enable`";
    app.record().tokens.sso.clone().ok_or_else(|| Problem::new(Code::Conflict, why))
}

/// The role for the deployment also serves a project in which the person has no higher one.
fn choose<'a>(choices: &[Choice<'a>], project: Option<&str>) -> Option<Choice<'a>> {
    let of = |project: Option<&str>| choices.iter().find(|choice| choice.project == project);
    of(project).or(of(None)).or(choices.first().filter(|_| project.is_none())).copied()
}

fn why_refused(name: &str, person: &Person, choices: &[Choice<'_>], sso: &Sso) -> String {
    let projects = Vec::from_iter(choices.iter().filter_map(|choice| choice.project));
    match &person.groups {
        _ if !projects.is_empty() => {
            format!("{name} has no role in that project, but has one in: {}", shortened(&projects.join(", ")))
        }
        None => format!(
            "the provider has sent no claim {:?} for {name}; an admin must let the provider send the person's groups, or \
             name their claim with `pgstead access sso enable --groups-claim`",
            sso.provider.groups_claim
        ),
        Some(groups) => format!(
            "{name} is in no group that has a role here (groups: {}); an admin gives a group a role with `pgstead access sso map`",
            shortened(&format!("{groups:?}"))
        ),
    }
}
