//! The names under which pgstead and the members log in to Postgres: roles, certificates and `application_name`.

pub use pgstead_types::spec::CONSUMER_ROLE;

/// The role that standbys stream as, and read the leader's slots as.
pub const REPLICATION_ROLE: &str = "pgstead_replication";

/// The role that `pg_rewind` and the checkpoint before it use.
pub const REWIND_ROLE: &str = "pgstead_rewind";

/// The superuser, reachable only through the Unix socket.
pub const SUPERUSER: &str = "postgres";

/// For pgstead alone, where people have renamed the other one, locked it or taken its rights.
pub const OWN_SUPERUSER: &str = "pgstead_superuser";

/// The common name in the certificate of an incarnation under an epoch: an older epoch's certificate opens nothing.
pub fn common_name(incarnation: pgstead_types::Incarnation, epoch: pgstead_types::Epoch) -> String {
    format!("{incarnation}.e{epoch}")
}

/// What a member calls itself where it streams, and what its slot is called, as a pattern.
pub(crate) const MEMBER_NAME: &str = "^[0-9a-f]{32}_[0-9]+$";
