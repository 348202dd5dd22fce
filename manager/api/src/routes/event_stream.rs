//! `/v1/events/stream`: the events as they are recorded, as server-sent events or on a WebSocket. `events::feed` decides what is sent.

use super::events::{check_cluster, filter_of, parse_cursor};
use crate::app::App;
use crate::caller::Caller;
use crate::events::{Feed, Frame};
use crate::extract::Params;
use crate::origin::Origin;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::waiting::{Waiter, WaitsFor};
use axum::body::Body;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{FromRequestParts, Request, State};
use axum::response::{IntoResponse, Response};
use futures::{SinkExt, StreamExt};
use http::request::Parts;
use http::{HeaderName, header};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::mpsc;

/// A WebSocket's client has nothing to say but pings and its close.
const INCOMING_BYTES_MAX: usize = 4096;
const OUTGOING_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct StreamParams {
    /// Only events after this sequence number; `now` stands for the newest one, and is the default.
    #[param(value_type = Option<u64>)]
    after: Option<String>,
    /// Only events of this cluster, by name or id. A name also matches the clusters that had it earlier.
    cluster: Option<String>,
    /// Only events that this token caused, by name or id.
    by: Option<String>,
    /// Only events of these kinds, separated by commas.
    #[param(pattern = "^[a-z0-9_]{1,64}(,[a-z0-9_]{1,64}){0,99}$")]
    kinds: Option<String>,
}

/// Events as they are recorded: server-sent events, or a WebSocket if the request asks for that upgrade.
///
/// A server-sent message without a type is an `EventView`, and its `id` is the cursor. The other types are `beat`, `missed` and `end`.
#[route(get, path = "/v1/events/stream", tag = "events", operation_id = "streamEvents", params(
    StreamParams,
    ("last-event-id" = Option<String>, Header, description = "The cursor of a client that reconnects; it replaces `after`"),
), responses(
    (status = 200, body = String, content_type = "text/event-stream"),
))]
async fn stream(
    State(app): State<App>,
    caller: Caller,
    waiter: Waiter,
    Params(params): Params<StreamParams>,
    request: Request,
) -> Result<Response, Problem> {
    let (mut parts, _) = request.into_parts();
    let upgrade = upgrade_of(&mut parts).await?;
    let record = app.record();
    let filter = filter_of(&record, &caller, params.cluster, params.by, params.kinds.as_deref())?;
    let resumed = parts.headers.get("last-event-id").filter(|value| !value.is_empty());
    let after = parse_cursor("after", params.after.as_deref().unwrap_or("now"), &record)?;
    let after = match resumed {
        Some(value) => parse_cursor("Last-Event-ID", &String::from_utf8_lossy(value.as_bytes()), &record)?,
        None => after,
    };
    // A reader with a cursor may follow a cluster of which only the journal has a trace.
    if resumed.is_none() && params.after.as_deref().is_none_or(|after| after == "now") {
        check_cluster(&record, &filter)?;
    }
    // If the token was rotated since its check, that check is repeated on the way out, and refuses the request.
    let secret_sha256 = record.access_tokens().by_id.get(&caller.token).map(|token| token.secret_sha256.clone());
    let client = parts.extensions.get::<Origin>().filter(|origin| origin.node.is_none());
    let (slot, stall_limit) = (waiter.take_slot(WaitsFor::Events, &caller)?, waiter.link.stall_limit);
    let frames = Feed {
        app,
        caller,
        secret_sha256: secret_sha256.unwrap_or_default(),
        address: client.and_then(|origin| origin.address),
        filter,
        after,
        slot,
        link: waiter.link,
    }
    .start();
    Ok(match upgrade {
        Some(upgrade) => upgrade.on_upgrade(move |socket| serve_socket(socket, frames, stall_limit)),
        None => server_sent(frames),
    })
}

async fn upgrade_of(parts: &mut Parts) -> Result<Option<WebSocketUpgrade>, Problem> {
    if !parts.headers.get(header::UPGRADE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return Ok(None);
    }
    let upgrade = WebSocketUpgrade::from_request_parts(parts, &()).await.map_err(|why| {
        Problem::new(Code::Malformed, format!("the WebSocket cannot be opened: {why}; expected RFC 6455 over HTTP/1.1"))
    })?;
    let limited = upgrade.read_buffer_size(INCOMING_BYTES_MAX).max_write_buffer_size(OUTGOING_BYTES_MAX);
    Ok(Some(limited.max_message_size(INCOMING_BYTES_MAX).max_frame_size(INCOMING_BYTES_MAX)))
}

/// JSON has no raw line break, so the text is one line of a server-sent message.
fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("views are plain data")
}

fn server_sent(mut frames: mpsc::Receiver<Vec<Frame>>) -> Response {
    let message = |frame: &Frame| match frame {
        Frame::Event(event) => format!("id: {}\ndata: {}\n\n", event.sequence, json(event)),
        Frame::Beat(beat) => {
            let id = beat.after.map(|after| format!("id: {after}\n")).unwrap_or_default();
            format!("event: beat\n{id}data: {}\n\n", json(beat))
        }
        Frame::Missed(missed) => format!("event: missed\ndata: {}\n\n", json(missed)),
        Frame::End(why) => format!("event: end\ndata: {}\n\n", json(why)),
    };
    let texts = futures::stream::poll_fn(move |context| frames.poll_recv(context))
        .map(move |page| Ok::<String, !>(page.iter().map(message).collect()));
    // nginx would otherwise hold the messages back until its buffer is full.
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (HeaderName::from_static("x-accel-buffering"), "no")];
    (headers, Body::from_stream(texts)).into_response()
}

async fn serve_socket(socket: WebSocket, mut frames: mpsc::Receiver<Vec<Frame>>, stall_limit: Duration) {
    let (mut outgoing, mut incoming) = socket.split();
    let send = async {
        while let Some(page) = frames.recv().await {
            let mut messages: Vec<Message> = page.iter().map(|frame| Message::text(json(frame))).collect();
            if let Some(Frame::End(why)) = page.last() {
                let code = if why.status < 500 { close_code::POLICY } else { close_code::AWAY };
                messages.push(Message::Close(Some(CloseFrame { code, reason: why.code.as_str().into() })));
            }
            let mut messages = futures::stream::iter(messages).map(Ok);
            if !matches!(tokio::time::timeout(stall_limit, outgoing.send_all(&mut messages)).await, Ok(Ok(()))) {
                return;
            }
        }
    };
    // Reading answers the client's pings, and notices its close.
    let receive = async { while let Some(Ok(_)) = incoming.next().await {} };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
}
