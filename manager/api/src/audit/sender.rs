//! Describes the sender of a request for the audit.

use crate::caller::Caller;
use crate::origin::ClientAddress;
use http::request::Parts;
use http::{Extensions, HeaderMap};
use pgstead_types::AccessTokenId;
use pgstead_types::access::audit::Requester;

/// A client may choose its request's id, and the record must stay small.
const REQUEST_ID_CHARS_MAX: usize = 64;

/// The parts of a sender that are known before its token is checked.
pub(crate) struct Arrival {
    address: Option<ClientAddress>,
    request_id: String,
}

impl Arrival {
    pub(crate) fn of(headers: &HeaderMap, extensions: &Extensions) -> Self {
        let id = headers.get("x-request-id").and_then(|id| id.to_str().ok()).unwrap_or_default();
        let request_id = id.chars().filter(char::is_ascii_graphic).take(REQUEST_ID_CHARS_MAX).collect();
        Self { address: extensions.get().copied(), request_id }
    }

    pub(crate) fn by(self, name: &str, token: Option<AccessTokenId>) -> Requester {
        let address = self.address.map(|address| address.0);
        Requester { name: name.to_string(), token, address, request_id: self.request_id }
    }
}

/// The sender of a request that has passed the check of its token. Only a joining host needs no access token. Its name has a
/// space, so no token can have that name.
pub(crate) fn requester(parts: &Parts) -> Requester {
    let arrival = Arrival::of(&parts.headers, &parts.extensions);
    match parts.extensions.get::<Caller>() {
        Some(caller) => arrival.by(&caller.name, Some(caller.token)),
        None => arrival.by("joining host", None),
    }
}
