//! Reads a server's answer.

use super::error::ClientError;
use crate::problem::{Code, Problem};
use bytes::Bytes;
use http::StatusCode;
use serde::de::DeserializeOwned;

pub(super) struct Answer {
    pub(super) server: String,
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
}

pub(super) fn describe(error: &hyper::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

pub(super) fn problem(answer: &Answer) -> Option<Problem> {
    if answer.status.is_success() {
        return None;
    }
    let read = serde_json::from_slice::<Problem>(&answer.body).ok();
    Some(read.unwrap_or_else(|| {
        let status = answer.status;
        Problem::new(
            Code::Other,
            format!("{} answered {status} without a problem document; is it a pgstead node?", answer.server),
        )
    }))
}

pub(super) fn parse<T: DeserializeOwned>(answer: Answer) -> Result<T, ClientError> {
    serde_json::from_slice(&answer.body).map_err(|error| ClientError::BadAnswer {
        server: answer.server,
        status: answer.status.as_u16(),
        why: error.to_string(),
    })
}
