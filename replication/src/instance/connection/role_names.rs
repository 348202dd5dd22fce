//! The names under which pgstead and the members log in to Postgres: roles, certificates and `application_name`.

pub use pgstead_types::spec::{CONSUMER_ROLE, GATEWAY_ROLE};

/// The role that standbys use for streaming, for base backups and for slot synchronization.
pub const REPLICATION_ROLE: &str = "pgstead_replication";

/// The role that runs `pg_rewind`, the checkpoint before it, and members' other queries on the leader.
pub const REWIND_ROLE: &str = "pgstead_rewind";

/// The bootstrap superuser. It can log in only through the Unix socket.
pub const SUPERUSER: &str = "postgres";

/// pgstead's fallback superuser, for when an administrator has renamed `postgres`, locked it or revoked its rights.
pub const OWN_SUPERUSER: &str = "pgstead_superuser";

/// The common name in an incarnation's client certificate. It includes the epoch, so a certificate of an older epoch is rejected.
pub fn common_name(incarnation: pgstead_types::Incarnation, epoch: pgstead_types::Epoch) -> String {
    format!("{incarnation}.e{epoch}")
}

/// A regular expression for an incarnation's name, which a member uses as its `application_name` and as the name of its slot.
pub(crate) const MEMBER_NAME: &str = "^[0-9a-f]{32}_[0-9]+$";
