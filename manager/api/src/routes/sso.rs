//! `/v1/sso`: the OpenID Connect provider, and the roles of its groups.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Body, parse_duration};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::servers::servers_of;
use crate::sso::{CALLBACK_PATH, GroupBody, GroupView, ProviderView, SsoBody, SsoView};
use axum::Json;
use axum::extract::State;
use pgstead_types::access::sso::{Grant, Provider, SITES_OPTIONS, SsoChange, TerminalClient};
use pgstead_types::access::tokens::{AccessChange, Role};
use pgstead_types::record::{OPERATOR, Record, SITES};
use pgstead_types::webhooks::url::WebhookUrl;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

/// As long as a session of the console.
const TTL_DEFAULT: Duration = Duration::from_secs(12 * 3600);
/// A person who has left keeps a login until it expires.
const TTL_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const TEXT_BYTES_MAX: usize = 500;
const CA_BYTES_MAX: usize = 16 * 1024;
const LIST_MAX: usize = 50;

/// The settings of single sign-on.
#[route(get, path = "/v1/sso", tag = "access", operation_id = "getSso", responses(
    (status = 200, body = SsoView),
))]
async fn show(State(app): State<App>) -> Json<SsoView> {
    Json(view(&app.record()))
}

/// Lets people log in at an OpenID Connect provider, which must answer now. Another issuer than before ends all logins and groups.
#[route(put, path = "/v1/sso", tag = "access", operation_id = "enableSso", request_body = SsoBody, responses(
    (status = 200, body = SsoView),
))]
async fn enable(State(app): State<App>, caller: Caller, Body(body): Body<SsoBody>) -> Result<Json<SsoView>, Problem> {
    let provider = provider_of(body).map_err(|why| Problem::new(Code::Invalid, why))?;
    let warnings = app.access().provider().check(&provider).await?;
    if provider.needs_sites_format() {
        app.require_format(SITES, SITES_OPTIONS).await?;
    }
    let Json(mut view) = change(&app, &caller, SsoChange::Enable { provider }).await?;
    view.warnings.extend(warnings);
    Ok(Json(view))
}

/// Turns single sign-on off, forgets its groups, and ends all logins with the tokens that they have made.
#[route(delete, path = "/v1/sso", tag = "access", operation_id = "disableSso", responses(
    (status = 200, body = SsoView),
))]
async fn disable(State(app): State<App>, caller: Caller) -> Result<Json<SsoView>, Problem> {
    change(&app, &caller, SsoChange::Disable).await
}

/// Gives a group's members a role, in place of the group's earlier one. Logins with rights that the group loses end.
#[route(put, path = "/v1/sso/groups/{group}", tag = "access", operation_id = "mapGroup",
    params(("group" = String, Path, description = "As the provider names it")), request_body = GroupBody, responses(
    (status = 200, body = SsoView),
))]
async fn map(
    State(app): State<App>,
    caller: Caller,
    Asked(group): Asked,
    Body(body): Body<GroupBody>,
) -> Result<Json<SsoView>, Problem> {
    let invalid = |why: String| Problem::new(Code::Invalid, why);
    check_text("the group", &group).map_err(invalid)?;
    if body.role == Role::Admin && !body.projects.is_empty() {
        let why = "the scope of an admin is always the deployment; leave out the project, or choose the role owner";
        return Err(invalid(why.to_string()));
    }
    if body.projects.len() > LIST_MAX {
        return Err(invalid(format!("a group has at most {LIST_MAX} projects")));
    }
    let grant = Grant { role: body.role, projects: body.projects.into_iter().collect() };
    change(&app, &caller, SsoChange::Map { group, grant }).await
}

/// Takes a group's role away, and ends its logins with the tokens that they have made.
#[route(delete, path = "/v1/sso/groups/{group}", tag = "access", operation_id = "unmapGroup",
    params(("group" = String, Path, description = "As the provider names it")), responses(
    (status = 200, body = SsoView),
))]
async fn unmap(State(app): State<App>, caller: Caller, Asked(group): Asked) -> Result<Json<SsoView>, Problem> {
    if !app.record().tokens.sso.as_ref().is_some_and(|sso| sso.groups.contains_key(&group)) {
        return Err(Problem::new(
            Code::NotFound,
            "no mapped group has this name; `pgstead access sso show` lists them",
        ));
    }
    change(&app, &caller, SsoChange::Unmap { group }).await
}

async fn change(app: &App, caller: &Caller, sso: SsoChange) -> Result<Json<SsoView>, Problem> {
    app.require_format(OPERATOR, "single sign-on").await?;
    let unconfirmed = app.access().change_tokens(AccessChange::Sso { sso, by: caller.token }).await?;
    let record = app.record();
    let mut view = view(&record);
    for node in unconfirmed.iter().filter_map(|id| record.nodes.get(id)) {
        view.warnings
            .push(format!("node {} has not confirmed the change; an ended login may still read there", node.name));
    }
    Ok(Json(view))
}

fn view(record: &Record) -> SsoView {
    let sso = record.tokens.sso.as_ref();
    let provider = sso.map(|sso| &sso.provider).map(|held| ProviderView {
        issuer: held.issuer.clone(),
        client_id: held.client_id.clone(),
        has_client_secret: held.client_secret.is_some(),
        terminal_client_id: held.terminal_client.as_ref().map(|client| client.id.clone()),
        has_terminal_client_secret: held.terminal_client.as_ref().is_some_and(|client| client.secret.is_some()),
        has_own_ca: held.ca_pem.is_some(),
        groups_claim: held.groups_claim.clone(),
        scopes: held.scopes.clone(),
        no_groups_scope: held.no_groups_scope,
        ttl_s: held.ttl_s,
    });
    let groups = sso.iter().flat_map(|sso| &sso.groups).map(|(group, grant)| GroupView {
        group: group.clone(),
        role: grant.role,
        projects: grant.projects.iter().cloned().collect(),
    });
    let redirect_uris = servers_of(record).iter().map(|server| format!("{server}{CALLBACK_PATH}")).collect();
    SsoView { provider, groups: groups.collect(), redirect_uris, warnings: Vec::new() }
}

/// No error quotes a value, because a secret may stand in the wrong place.
fn provider_of(body: SsoBody) -> Result<Provider, String> {
    if !WebhookUrl::parse(&body.issuer).is_ok_and(|url| url.is_https) || body.issuer.contains('?') {
        return Err(
            "the issuer is not an https URL without a query; expected one such as https://id.example.com".into()
        );
    }
    if body.issuer.contains("/.well-known/") {
        return Err("the issuer is the provider's URL without /.well-known/openid-configuration".into());
    }
    check_text("the client id", &body.client_id)?;
    body.client_secret.iter().try_for_each(|secret| check_text("the client secret", secret.expose()))?;
    let terminal_client = match (body.terminal_client_id, body.terminal_client_secret) {
        (Some(id), secret) => {
            check_text("the terminal client id", &id)?;
            secret.iter().try_for_each(|secret| check_text("the terminal client secret", secret.expose()))?;
            Some(TerminalClient { id, secret })
        }
        (None, Some(_)) => return Err("terminal_client_secret needs terminal_client_id; give both".into()),
        (None, None) => None,
    };
    let groups_claim = body.groups_claim.unwrap_or_else(|| "groups".to_string());
    check_text("the groups claim", &groups_claim)?;
    body.scopes.iter().try_for_each(|scope| check_text("a scope", scope))?;
    if body.scopes.len() > LIST_MAX || body.scopes.iter().any(|scope| scope.contains(' ')) {
        return Err(format!("expected at most {LIST_MAX} scopes, each without spaces"));
    }
    if let Some(pem) = &body.ca_pem
        && (pem.len() > CA_BYTES_MAX || pem.contains("PRIVATE KEY") || !has_certificate(pem))
    {
        return Err(
            "the provider's CA cannot be used; expected at most 16 KiB of certificates in PEM, and no key".into()
        );
    }
    let ttl = body.ttl.as_deref().map_or(Ok(TTL_DEFAULT), parse_duration).map_err(|why| format!("ttl: {why}"))?;
    if ttl.as_secs() == 0 || ttl > TTL_MAX {
        return Err("ttl is out of range; expected 1s to 7d".into());
    }
    Ok(Provider {
        issuer: body.issuer,
        client_id: body.client_id,
        client_secret: body.client_secret,
        terminal_client,
        ca_pem: body.ca_pem,
        groups_claim,
        scopes: body.scopes,
        no_groups_scope: body.no_groups_scope,
        ttl_s: ttl.as_secs(),
        stamp: uuid::Uuid::now_v7().to_string(),
    })
}

fn has_certificate(pem: &str) -> bool {
    RootCertStore::empty().add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten()).0 > 0
}

fn check_text(what: &str, text: &str) -> Result<(), String> {
    match (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) && text.trim() == text {
        true => Ok(()),
        false => Err(format!(
            "{what} cannot be used; expected one line of 1 to {TEXT_BYTES_MAX} bytes, without spaces around it"
        )),
    }
}
