//! `/v1/tokens`: join tokens. Only their hashes are kept, so one is shown once.

use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, OptionalBody, Params, parse_duration};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::{JoinTokenView, TokenView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::WallTime;
use pgstead_types::access::tokens::AccessChange;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const TTL_DEFAULT: Duration = Duration::from_secs(3600);
/// A token that lies around is a way in; a week spans a rollout.
const TTL_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// A join token to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// How long the token is valid, such as `30m` or `24h`: up to 7 days, 1 hour if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// The token admits an edge, which runs only a gateway, and no full node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub edge: bool,
    /// The token admits the witness, which only votes, and no full node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// Creates a join token for one host.
#[route(post, path = "/v1/tokens", tag = "nodes", operation_id = "createToken", request_body = Option<NewToken>, responses(
    (status = 201, body = TokenView),
))]
async fn create(
    State(app): State<App>,
    caller: Caller,
    OptionalBody(asked): OptionalBody<NewToken>,
) -> Result<(StatusCode, Json<TokenView>), Problem> {
    let ttl = match asked.ttl.as_deref() {
        None => TTL_DEFAULT,
        Some(text) => parse_duration(text).map_err(|why| Problem::new(Code::Invalid, format!("ttl: {why}")))?,
    };
    if ttl.is_zero() || ttl > TTL_MAX {
        return Err(Problem::new(Code::Invalid, "ttl is out of range; expected more than 0 and at most 7 days (168h)"));
    }
    // A join token does not outlast the token that makes it.
    let own_end = app.record().tokens.by_id.get(&caller.token).and_then(|own| own.expires_at);
    let left = own_end.map(|end| Duration::from_millis(u64::try_from(end.0 - WallTime::now().0).unwrap_or(0)));
    let ttl = left.map_or(ttl, |left| ttl.min(left));
    let made = match (asked.edge, asked.witness) {
        (true, true) => {
            return Err(Problem::new(Code::Invalid, "edge and witness exclude each other; set one of them"));
        }
        (true, false) => app.network().create_edge_token(ttl, caller.token).await?,
        (false, true) => app.network().create_witness_token(ttl, caller.token).await?,
        (false, false) => app.create_join_token(ttl, caller.token).await?,
    };
    let token = made.token.expose().to_string();
    Ok((StatusCode::CREATED, Json(TokenView { id: made.id, token, expires_at: made.expires_at.to_string() })))
}

/// The join tokens that a host can still use.
#[route(get, path = "/v1/tokens", tag = "nodes", operation_id = "listTokens", params(PageParams), responses(
    (status = 200, body = Page<JoinTokenView>),
))]
async fn list(State(app): State<App>, Params(page): Params<PageParams>) -> Result<Json<Page<JoinTokenView>>, Problem> {
    let (record, now) = (app.record(), WallTime::now());
    let makers = record.access_tokens();
    let usable = record.join_tokens.values().filter(|token| token.used_by.is_none() && token.expires_at > now);
    cut(&page, usable.map(|token| (token.id, token)), |token| JoinTokenView::new(&makers, token)).map(Json)
}

/// Revokes a join token that no host has used.
#[route(delete, path = "/v1/tokens/{token}", tag = "nodes", operation_id = "revokeToken",
    params(("token" = String, Path, description = "Id")), responses(
    (status = 204, description = "Revoked"),
))]
async fn revoke(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    // The text may be the token itself, so the error does not repeat it.
    let not_an_id =
        |_| Problem::new(Code::NotFound, "that is not the id of a join token; GET /v1/tokens shows the ids");
    app.access().change_tokens(AccessChange::RevokeJoinToken { id: asked.parse().map_err(not_an_id)? }).await?;
    Ok(StatusCode::NO_CONTENT)
}
