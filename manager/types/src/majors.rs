//! The major versions of Postgres that this build knows, and how they differ. No other file compares a major version with a number.
//!
//! To support another version, compare [`ControlFile`] and the layouts in `backups/src/wal` and `backups/src/find` with its sources, add
//! what differs here, and raise [`NEWEST`]. `docs/internals/postgres-versions.md` lists the steps.

use std::ops::RangeInclusive;

pub const OLDEST: u16 = 15;
pub const NEWEST: u16 = 18;
/// The versions that pgstead chooses, imports and upgrades to. It reads their control files and their WAL.
pub const KNOWN: RangeInclusive<u16> = OLDEST..=NEWEST;
/// The versions that a stored spec may name. Earlier builds accepted all of these, and their clusters keep running.
pub const STORED: RangeInclusive<u16> = OLDEST..=99;
/// Earlier sources have other catalogs, and print floating-point numbers differently.
pub const OLDEST_LOGICAL_SOURCE: u16 = 12;

/// Refuses a version after [`NEWEST`]. Each use has its own rule for old versions.
pub fn check_not_too_new(major: u16) -> Result<(), String> {
    match major <= NEWEST {
        true => Ok(()),
        false => Err(format!("this version of pgstead does not know Postgres {major}; expected at most {NEWEST}")),
    }
}

/// Something that Postgres has from one major version on.
#[derive(Clone, Copy, Debug)]
pub struct Since(pub u16);

impl Since {
    pub const fn is_in(self, major: u16) -> bool {
        major >= self.0
    }
}

/// libpq's `channel_binding`.
pub const CHANNEL_BINDING: Since = Since(13);
/// libpq's `target_session_attrs=primary`.
pub const TARGET_PRIMARY: Since = Since(14);
/// `pg_parameter_acl`.
pub const PARAMETER_PRIVILEGES: Since = Since(15);
/// `pg_stat_subscription_stats`.
pub const SUBSCRIPTION_STATISTICS: Since = Since(15);

/// A subscription applies changes as each table's owner.
pub const APPLY_AS_OWNER: Since = Since(16);
/// Each grant of a role has its own `INHERIT` option, and only its grantor can revoke it.
pub const GRANT_OPTIONS: Since = Since(16);
/// `promote_trigger_file` is gone.
pub const NO_TRIGGER_FILE: Since = Since(16);
/// A subscription's `origin = none`, which two-way links need.
pub const ORIGIN_FILTER: Since = Since(16);
pub const RESERVED_CONNECTIONS: Since = Since(16);
/// A standby decodes logical slots, and `pg_replication_slots` has `conflicting`.
pub const STANDBY_DECODING: Since = Since(16);

pub const ALLOW_ALTER_SYSTEM: Since = Since(17);
/// Event triggers on `login`, and the setting `event_triggers`.
pub const LOGIN_TRIGGERS: Since = Since(17);
/// The privilege `MAINTAIN` on tables.
pub const MAINTAIN: Since = Since(17);
/// `db_user_namespace` is gone.
pub const NO_USER_NAMESPACE: Since = Since(17);
/// `pg_rewind` accepts a tablespace that is a directory in `pg_tblspc`.
pub const REWIND_IN_PLACE_TABLESPACES: Since = Since(17);
/// Postgres synchronises failover slots to standbys. `pg_replication_slots` has `failover`, `synced` and `invalidation_reason`.
pub const SLOT_SYNC: Since = Since(17);

/// `initdb` enables checksums unless it gets `--no-data-checksums`.
pub const CHECKSUMS_BY_DEFAULT: Since = Since(18);
/// `pg_constraint` has `conenforced`, which moves `conrelid` by 4 bytes.
pub const CONENFORCED: Since = Since(18);
/// `idle_replication_slot_timeout`.
pub const IDLE_SLOT_TIMEOUT: Since = Since(18);
/// `max_active_replication_origins` limits the origins of subscriptions. Before, `max_replication_slots` did.
pub const OWN_LIMIT_OF_ORIGINS: Since = Since(18);
/// `pg_class` has `relallfrozen`, which moves its later columns by 4 bytes.
pub const RELALLFROZEN: Since = Since(18);
/// Text search and `pg_trgm` change the case of letters as the database's locale provider does, no longer as the C library does.
pub const TEXT_SEARCH_BY_PROVIDER: Since = Since(18);
/// `pg_upgrade` carries the planner's statistics over.
pub const UPGRADE_KEEPS_STATISTICS: Since = Since(18);
/// `xl_xact_stats_item` has 16 bytes instead of 12.
pub const WIDE_STATISTICS_ITEMS: Since = Since(18);

/// Sizes and offsets from `pg_control.h`, in bytes. All [`KNOWN`] versions agree on them.
pub struct ControlFile;

impl ControlFile {
    /// A checkpoint's record in the WAL: a header of 24 bytes, 2 that announce the data, and the struct `CheckPoint`.
    pub const CHECKPOINT_RECORD_BYTES: usize = 24 + 2 + 88;
    pub const WAL_LEVEL_AT: usize = 172;
    /// `MaxConnections`, which four more limits follow.
    pub const LIMITS_AT: usize = 180;
    pub const TRACK_COMMIT_TIMESTAMP_AT: usize = 200;
}

/// Reads `postgres (PostgreSQL) 17.2 (Debian 17.2-1)` or `initdb (PostgreSQL) 18beta1` as the major version and the whole one.
pub fn parse_version(printed: &str) -> Option<(u16, String)> {
    let word = printed.split_whitespace().find(|word| word.starts_with(|first: char| first.is_ascii_digit()))?;
    let version: String = word.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '.').take(32).collect();
    Some((version.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?, version))
}

/// Betas, release candidates and builds from the development branch have no minor version. Their formats may still change.
pub fn is_release(version: &str) -> bool {
    version.contains('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_from_each_kind_of_build() {
        assert_eq!(parse_version("postgres (PostgreSQL) 17.2 (Debian 17.2-1)\n"), Some((17, "17.2".into())));
        assert_eq!(parse_version("initdb (PostgreSQL) 18beta1"), Some((18, "18beta1".into())));
        assert_eq!(parse_version("postgres (PostgreSQL) 9.6.24"), Some((9, "9.6.24".into())));
        assert_eq!((parse_version("hello"), parse_version("postgres 99999999")), (None, None));
        assert_eq!(["17.2", "18beta1", "18rc1", "19devel"].map(is_release), [true, false, false, false]);
    }
}
