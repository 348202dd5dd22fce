//! Tells a role or a database from an earlier one of the same name, and its default settings from earlier ones.

use crate::protocol::messages::Oid;

/// The role and the database that a login has reached.
#[derive(Clone, Copy, Debug)]
pub struct Oids {
    pub role: Oid,
    pub database: Oid,
    /// A hash of the settings that `ALTER ROLE` and `ALTER DATABASE` have stored for this login.
    pub defaults: i64,
    /// A login runs the user's code, so no backend may serve a client that it was not opened for.
    pub has_login_trigger: bool,
}

impl Oids {
    pub fn is_same_role_and_database(self, other: Self) -> bool {
        (self.role, self.database) == (other.role, other.database)
    }
}
