//! The headers that make a request safe to repeat. The server and the client both use them.

use http::HeaderName;

/// The client's key for one changing request and its repetitions.
pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Marks an answer that was kept from an earlier request with the same key.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");
/// Every answer has this header once the deployment honours keys. It then honours them for good.
pub const HONOURED: HeaderName = HeaderName::from_static("pgstead-idempotency");
/// The record holds 1000 keys, so they must be short.
pub const KEY_BYTES_MAX: usize = 255;
