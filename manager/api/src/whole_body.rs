//! Reads each request's body to its end before anything is done. A client that is answered while it still sends may take the end of its
//! stream for a broken connection, and never look at the answer.

use crate::extract::{BODY_BYTES_MAX, too_large};
use crate::problem::{Code, Problem};
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use http_body_util::BodyExt;

/// Up to this much of an oversized body is read and discarded, so that the sender can receive the error. A larger one may get no answer.
const DROPPED_BYTES_MAX: usize = 256 << 20;

pub async fn read(request: Request, next: Next) -> Response {
    let (parts, mut body) = request.into_parts();
    let (mut held, mut size) = (BytesMut::new(), 0_usize);
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            let text = "the body ended early; expected as many bytes as announced";
            return Problem::new(Code::Malformed, text).into_response();
        };
        let Some(data) = frame.data_ref() else { continue };
        size += data.len();
        if size <= BODY_BYTES_MAX {
            held.extend_from_slice(data);
        } else if size > DROPPED_BYTES_MAX {
            break;
        }
    }
    if size > BODY_BYTES_MAX {
        return too_large().into_response();
    }
    next.run(Request::from_parts(parts, Body::from(held.freeze()))).await
}
