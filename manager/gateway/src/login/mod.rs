//! The gateway's part in a login. Postgres checks every password. The gateway steps in only if the client sees another channel than the
//! member does: another certificate, or no TLS. See `docs/decisions/0003-gateway-tls.md`.

pub(crate) mod exchange;
pub(crate) mod lookup;
mod scram;
mod verifier_cache;
mod verifier_query;
