//! Tells a role or a database from an earlier one of the same name.

use crate::protocol::messages::Oid;

/// The role and the database that a login has reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Oids {
    pub role: Oid,
    pub database: Oid,
}
