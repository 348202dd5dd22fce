//! `/v1/access-tokens` and `/v1/whoami`: the tokens for this API. Only their hashes are kept, so a secret is shown once.

use crate::access::{NEVER, NewAccessToken, RotateAccessToken};
use crate::app::App;
use crate::backend::Rejected;
use crate::caller::Caller;
use crate::extract::{Asked, Body, OptionalBody, Params, find_cluster, parse_duration};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{AccessTokenView, IssuedTokenView, PasswordReadView, RevokedView, node_named};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::access::sso::recorded_name;
use pgstead_types::access::tokens::{AccessChange, AccessToken, FOUNDING, Presented, Role, Scope, Tokens, token_text};
use pgstead_types::record::Record;
use pgstead_types::spec::check_name;
use pgstead_types::{AccessTokenId, NodeId, Secret, WallTime};
use std::time::Duration;

const DAY: u64 = 24 * 3600;
const TTL_DEFAULT: Duration = Duration::from_secs(90 * DAY);
/// A longer lifetime is a slip, or means `never`.
const TTL_MAX: Duration = Duration::from_secs(3650 * DAY);

/// The token of this request.
#[route(get, path = "/v1/whoami", tag = "access", operation_id = "whoami", responses(
    (status = 200, body = AccessTokenView),
))]
async fn whoami(State(app): State<App>, caller: Caller) -> Result<Json<AccessTokenView>, Problem> {
    let record = app.record();
    let tokens = record.access_tokens();
    Ok(Json(AccessTokenView::new(&record, &tokens, own_token(&tokens, &caller)?, WallTime::now())))
}

/// The access tokens with no higher role and no wider scope than the caller's, and the caller's descendants.
#[route(get, path = "/v1/access-tokens", tag = "access", operation_id = "listAccessTokens", params(PageParams), responses(
    (status = 200, body = Page<AccessTokenView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<AccessTokenView>>, Problem> {
    let (record, now) = (app.record(), WallTime::now());
    let tokens = record.access_tokens();
    let all = tokens.managed_by(caller.token).into_iter().map(|token| (token.id, token));
    cut(&page, all, |token| AccessTokenView::new(&record, &tokens, token, now)).map(Json)
}

/// Creates an access token. It cannot have a higher role, a wider scope or a later expiry than the caller's token.
#[route(post, path = "/v1/access-tokens", tag = "access", operation_id = "createAccessToken",
    request_body = NewAccessToken, responses(
    (status = 201, body = IssuedTokenView),
))]
async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(asked): Body<NewAccessToken>,
) -> Result<(StatusCode, Json<IssuedTokenView>), Problem> {
    check_name("token name", &asked.name).map_err(Rejected::from)?;
    let (record, now) = (app.record(), WallTime::now());
    let tokens = record.access_tokens();
    let maker = own_token(&tokens, &caller)?;
    let scope = scope_of(&record, &caller, &asked)?;
    let expires_at = expiry(asked.ttl.as_deref(), Some(TTL_DEFAULT), maker, now)?;
    maker.check_can_issue(asked.role, &scope, expires_at).map_err(|why| Problem::new(Code::Forbidden, why))?;
    let id = AccessTokenId::from_uuid(uuid::Uuid::now_v7());
    let secret = token_text(id, &app.access().random_secret());
    let token = AccessToken {
        id,
        name: asked.name,
        role: asked.role,
        scope,
        secret_sha256: Presented::of(secret.expose()).sha256,
        created_at: now,
        expires_at,
        parents: [caller.token].into(),
        recovered_on: None,
        login: None,
    };
    let unconfirmed = app.access().change_tokens(AccessChange::Create { token, by: caller.token }).await?;
    Ok((StatusCode::CREATED, Json(issued(&app.record(), id, &secret, &unconfirmed)?)))
}

/// Gives an access token a new secret and expiry. The old secret stops working at once, and the token's descendants stay.
///
/// Every token can rotate itself, without a later expiry. Rotating another token needs the role owner, and makes the caller its parent.
#[route(post, path = "/v1/access-tokens/{token}/rotate", tag = "access", operation_id = "rotateAccessToken",
    params(("token" = String, Path, description = "Name or id")), request_body = Option<RotateAccessToken>, responses(
    (status = 200, body = IssuedTokenView),
))]
async fn rotate(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<RotateAccessToken>,
) -> Result<Json<IssuedTokenView>, Problem> {
    let (record, now) = (app.record(), WallTime::now());
    let tokens = record.access_tokens();
    if caller.role < Role::Owner && tokens.find(&asked).is_none_or(|token| token.id != caller.token) {
        let why = format!(
            "token {0} has the role {1}, and can rotate only itself; run `pgstead access rotate {0}`, or use an owner's token",
            caller.name, caller.role
        );
        return Err(Problem::new(Code::Forbidden, why));
    }
    let (maker, token) = (own_token(&tokens, &caller)?, find_token(&tokens, &caller, &asked)?);
    let lifetime = token.expires_at.map(|end| Duration::from_millis(end.0.abs_diff(token.created_at.0)));
    let expires_at = expiry(body.ttl.as_deref(), lifetime, maker, now)?;
    maker.check_can_issue(token.role, &token.scope, expires_at).map_err(|why| Problem::new(Code::Forbidden, why))?;
    let secret = token_text(token.id, &app.access().random_secret());
    let secret_sha256 = Presented::of(secret.expose()).sha256;
    let change = AccessChange::Rotate { id: token.id, secret_sha256, expires_at, by: caller.token };
    let unconfirmed = app.access().change_tokens(change).await?;
    issued(&app.record(), token.id, &secret, &unconfirmed).map(Json)
}

/// Revokes an access token, its descendants, their webhooks and their unused join tokens, and ends their open long polls.
///
/// A person's name ends all of the person's logins that the caller manages.
#[route(delete, path = "/v1/access-tokens/{token}", tag = "access", operation_id = "revokeAccessToken",
    params(("token" = String, Path, description = "Name or id")), responses(
    (status = 200, body = RevokedView),
))]
async fn revoke(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<Json<RevokedView>, Problem> {
    let (before, asked) = (app.record(), recorded_name(&asked));
    let tokens = before.access_tokens();
    let found = find_token(&tokens, &caller, &asked)?.id;
    let mut meant = tokens.managed_by(caller.token);
    meant.retain(|token| token.id == found || token.name == asked);
    let mut ids = Vec::from_iter(meant.iter().map(|token| token.id));
    // The caller's own token must last until the others are revoked.
    ids.sort_by_key(|id| *id == caller.token);
    let mut unconfirmed = Vec::new();
    for &id in &ids {
        unconfirmed = app.access().change_tokens(AccessChange::Revoke { id, by: caller.token }).await?;
    }
    let family = tokens.families(ids.into_iter().collect());
    let mut reads = app.access().passwords_read(&family).await;
    reads.retain(|event| event.cluster.is_some_and(|cluster| caller.sees(cluster)));
    let webhooks = before.webhooks.values().filter(|webhook| family.contains(&webhook.token));
    Ok(Json(RevokedView {
        tokens: family.iter().filter_map(|id| tokens.by_id.get(id)).map(|token| token.name.clone()).collect(),
        join_tokens: before.join_tokens_of(&family),
        webhooks: webhooks.map(|webhook| webhook.name.clone()).collect(),
        passwords_read: PasswordReadView::of_events(&before, &reads),
        unconfirmed_nodes: unconfirmed.iter().map(|node| node_named(&before, *node)).collect(),
    }))
}

fn own_token<'a>(tokens: &'a Tokens, caller: &Caller) -> Result<&'a AccessToken, Problem> {
    let revoked = || Problem::new(Code::Unauthorized, format!("token {} was revoked", caller.name));
    tokens.by_id.get(&caller.token).ok_or_else(revoked)
}

fn find_token<'a>(tokens: &'a Tokens, caller: &Caller, asked: &str) -> Result<&'a AccessToken, Problem> {
    if Presented::of(asked).id != FOUNDING {
        // An error must not repeat a secret.
        return Err(Problem::new(Code::Invalid, "that is a token's secret; expected its name or id"));
    }
    // The logins of one person share their name, and the caller may manage only some of them.
    let id = tokens.find(asked).map(|token| token.id);
    let is_meant = |token: &&AccessToken| Some(token.id) == id || (token.login.is_some() && token.name == asked);
    let managed = tokens.managed_by(caller.token).into_iter().find(is_meant);
    managed.ok_or_else(|| Problem::not_found("access token", asked))
}

fn scope_of(record: &Record, caller: &Caller, asked: &NewAccessToken) -> Result<Scope, Problem> {
    if asked.role == Role::Admin && (asked.cluster.is_some() || asked.project.is_some()) {
        let what = if asked.cluster.is_some() { "cluster" } else { "project" };
        let why =
            format!("the scope of an admin is always the deployment; leave out the {what}, or choose the role owner");
        return Err(Problem::new(Code::Invalid, why));
    }
    let name = match (&asked.cluster, &asked.project) {
        (None, None) => return Ok(Scope::Deployment),
        (Some(_), Some(_)) => {
            return Err(Problem::new(Code::Invalid, "cluster and project both name the token's scope; give only one"));
        }
        (None, Some(project)) if caller.sees_project(project) && record.quotas_of(project).is_some() => {
            return Ok(Scope::of_project(project));
        }
        (None, Some(project)) => return Err(Problem::not_found("project", project)),
        (Some(cluster), None) => cluster,
    };
    let cluster = find_cluster(record, name)?.id;
    if !caller.sees(cluster) {
        return Err(Problem::not_found("cluster", name));
    }
    Ok(Scope::Cluster { ids: record.ids_of_name(cluster).into_iter().filter(|id| caller.sees(*id)).collect() })
}

/// The expiry for a `ttl`. Without one, the default lifetime is cut to that of the maker.
fn expiry(
    ttl: Option<&str>,
    default: Option<Duration>,
    maker: &AccessToken,
    now: WallTime,
) -> Result<Option<WallTime>, Problem> {
    match ttl {
        None => Ok(default.map(|ttl| now.plus(ttl)).into_iter().chain(maker.expires_at).min()),
        Some(NEVER) => Ok(None),
        Some(text) => match parse_duration(text) {
            Ok(ttl) if !ttl.is_zero() && ttl <= TTL_MAX => Ok(Some(now.plus(ttl))),
            Ok(_) => Err(Problem::new(
                Code::Invalid,
                "ttl is out of range; expected more than 0 and at most 3650d, or never",
            )),
            Err(why) => Err(Problem::new(Code::Invalid, format!("ttl: {why}"))),
        },
    }
}

pub(super) fn issued(
    record: &Record,
    id: AccessTokenId,
    secret: &Secret,
    unconfirmed: &[NodeId],
) -> Result<IssuedTokenView, Problem> {
    let tokens = record.access_tokens();
    let is_recorded = |token: &&AccessToken| token.accepts(&Presented::of(secret.expose()));
    let changed =
        || Problem::new(Code::Conflict, "the token was rotated or revoked meanwhile; check it, and try again");
    let token = tokens.by_id.get(&id).filter(is_recorded).ok_or_else(changed)?;
    Ok(IssuedTokenView {
        secret: secret.expose().to_string(),
        token: AccessTokenView::new(record, &tokens, token, WallTime::now()),
        unconfirmed_nodes: unconfirmed.iter().map(|node| node_named(record, *node)).collect(),
    })
}
