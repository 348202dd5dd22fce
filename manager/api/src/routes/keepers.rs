//! `/v1/keepers`: the nodes that keep the full record.

use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::KeepersView;
use axum::Json;
use axum::extract::State;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::{KEEPERS_MAX, KEEPERS_MIN};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepersBody {
    /// The default is 16. With 3 or 4 there are three voters, so the record survives the loss of only one.
    #[schema(minimum = 3, maximum = 16)]
    pub max: u8,
}

/// The nodes that keep the full record, with all secrets.
#[route(get, path = "/v1/keepers", tag = "nodes", operation_id = "getKeepers", responses(
    (status = 200, body = KeepersView),
))]
async fn show(State(app): State<App>) -> Json<KeepersView> {
    Json(KeepersView::new(&app.record(), &app.raft().voters))
}

/// Limits the number of keepers.
///
/// The controller changes the keepers within seconds of the answer.
#[route(put, path = "/v1/keepers", tag = "nodes", operation_id = "limitKeepers", request_body = KeepersBody, responses(
    (status = 200, body = KeepersView),
))]
async fn limit(State(app): State<App>, Body(body): Body<KeepersBody>) -> Result<Json<KeepersView>, Problem> {
    if !(KEEPERS_MIN..=KEEPERS_MAX).contains(&body.max) {
        return Err(Problem::new(
            Code::Invalid,
            format!("max is {}; expected {KEEPERS_MIN} to {KEEPERS_MAX}", body.max),
        ));
    }
    app.network().change_network(NetworkChange::LimitKeepers { max: body.max }).await?;
    Ok(show(State(app)).await)
}
