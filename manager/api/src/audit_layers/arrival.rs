//! Finds the client's address before a request runs, and reports a refused token afterwards.

use super::subject::{cluster_in, printable, with_names};
use crate::app::App;
use crate::audit::sender::Arrival;
use crate::caller::RefusedToken;
use crate::masking::masked_path;
use crate::origin::Origin;
use crate::retry_headers::HONOURED;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use pgstead_types::access::audit::{Action, DeferredEvent};
use pgstead_types::record::ACCESS;
use pgstead_types::{EventKind, WallTime};

pub(crate) async fn observe(State(app): State<App>, mut request: Request, next: Next) -> Response {
    let origin = request.extensions().get::<Origin>();
    if let Some(address) = origin.and_then(|origin| origin.client_address(request.headers(), &app.record())) {
        request.extensions_mut().insert(address);
    }
    let arrival = Arrival::of(request.headers(), request.extensions());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let has_token = request.headers().contains_key(header::AUTHORIZATION);
    let mut answer = next.run(request).await;
    let record = app.record();
    match answer.extensions_mut().remove::<RefusedToken>() {
        Some(RefusedToken { token, name, why }) if record.has_format(ACCESS) => {
            let line = printable(&format!("{method} {}", masked_path(uri.path())));
            let cluster = cluster_in(uri.path(), &record);
            let event = DeferredEvent {
                exposes: None,
                action: Some(Action::refused(with_names(&line, cluster, &record))),
                at: WallTime::now(),
                kind: EventKind::RequestRefused,
                message: with_names(&format!("{line} was refused: {}", printable(&why)), cluster, &record),
                cluster,
                by: arrival.by(&name, Some(token)),
            };
            app.audit().defer_event(event).await;
        }
        None if has_token && answer.status() == StatusCode::UNAUTHORIZED => app.audit().count_unknown_token(),
        _ => {}
    }
    if record.has_format(ACCESS) {
        answer.headers_mut().insert(HONOURED, HeaderValue::from_static("honoured"));
    }
    answer
}
