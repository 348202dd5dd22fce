//! The spec's table `[clients]`: which addresses, roles and databases are admitted, and how each role logs in.
//! Gateways call [`ClientRules::judge`]. Members get the same rules as lines of `pg_hba.conf`.

mod check;
mod judge;
mod ldap;
mod network;
mod pem_text;
mod rules;
mod sessions;
#[cfg(test)]
mod tests;
mod words;

pub use super::client_sessions::{ClusterSessions, SessionSeen};
pub use judge::{Client, Verdict, is_own_role};
pub use ldap::{Ldap, LdapServer};
pub use network::{BadNetwork, Network};
pub use rules::{Allow, ClientRules, Method, TlsNeed};
pub use sessions::{address_in_subject, is_pool_subject};
