//! The JSON bodies of requests between nodes, and of their answers. axum's `Json` also tracks the path to a wrong field, and needs a
//! second decoder of every type for that. Only the public API, whose bodies people write, is worth this.

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await.map_err(IntoResponse::into_response)?;
        serde_json::from_slice(&bytes).map(Self).map_err(|error| refusal(&error))
    }
}

/// The statuses are axum's, which the nodes of earlier releases use.
pub fn refusal(error: &serde_json::Error) -> Response {
    let status = if error.is_data() { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::BAD_REQUEST };
    (status, format!("the body cannot be read: {error}")).into_response()
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        answer(serde_json::to_vec(&self.0))
    }
}

fn answer(body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_gets_the_status_that_axum_gives_it() {
        for body in ["[1]", "[\"one\"]", "[1", "[1] 2", ""] {
            let request = || Request::post("/").header("content-type", "application/json").body(body.into()).unwrap();
            let ours = Json::<Vec<u8>>::from_request(request(), &()).await.into_response();
            let axums = axum::Json::<Vec<u8>>::from_request(request(), &()).await.into_response();
            assert_eq!(ours.status(), axums.status(), "{body}");
        }
    }
}
