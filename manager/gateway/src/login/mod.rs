//! Logins. Postgres checks every client's password, and the gateway learns the client's SCRAM key on the way. With that key it logs in
//! again when a session moves, and answers pooled clients itself. See `docs/decisions/0003-gateway-tls.md`.

pub(crate) mod by_credential;
pub(crate) mod choices;
pub(crate) mod credential;
pub(crate) mod dialogue;
pub(crate) mod door;
pub(crate) mod exchange;
pub(crate) mod greeting;
pub(crate) mod lookup;
pub(crate) mod oids;
pub(crate) mod own_answer;
mod scram;
pub(crate) mod side;
pub(crate) mod trusted;
mod verifier_cache;
mod verifier_query;
pub(crate) mod visitor;
pub(crate) mod wrong_passwords;
