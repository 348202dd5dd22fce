//! One member's Postgres. Every method of [`Instance`] is idempotent. If the daemon is killed during a method, repeating it, or running
//! the step that the next probe calls for, gives the same result. Code that needs no running instance is a plain function.
//!
//! Each module uses only the modules before it in this list: `instance_config`, `error`, `disk`, `connection`, `handle`, `wal`,
//! `data_directory`, `config`, `slots`, `clients`, `archive`, `lifecycle`, `copy`, `following`, `restore`, `upgrade`, `table_recovery`,
//! `observe`, `error_on_wire`.

mod archive;
mod clients;
mod config;
mod connection;
mod copy;
mod data_directory;
mod disk;
mod error;
mod error_on_wire;
mod following;
mod handle;
mod instance_config;
mod lifecycle;
mod observe;
mod restore;
mod slots;
mod table_recovery;
mod upgrade;
mod wal;

pub use archive::progress::{ArchiveGap, ArchiveProgress};
pub use archive::upkeep::{ArchiveSeen, archive_bound, wal_size_in};
pub use clients::consumer_role::Consumer;
pub(crate) use clients::imported_roles;
pub use clients::login_check::LoginResult;
pub use clients::objects::{ObjectsWanted, PasswordsSeen};
pub use clients::untrusted_sessions::{EarlierLogins, TrustedIssuers};
pub use config::alter_system::Server;
pub use config::postgresql_conf::SAFE_SETTINGS;
pub use config::reserved_connections::ClientConnections;
pub use config::settings_check::{SettingsChecked, SettingsRefused, SettingsTrial, extract_error_text};
pub(crate) use connection::local_sql::Sql as LocalSql;
pub use connection::own_logins::OwnLogins;
pub use connection::process_titles::is_client as is_client_title;
pub use connection::process_titles::is_replication as is_replication_title;
pub use copy::adopt_fork::{Isolation, Seeded};
pub use copy::backup_session::{BackupEnd, BackupSession};
pub use copy::rewind::Divergence;
pub use copy::safety_copy::SafetyCopy;
pub use copy::snapshot_wal_check::WalNeeded;
pub use disk::directory_copy::{CloneProgress, copy_directory};
pub use disk::promotion_file::{Promoted, Promotion};
pub use error::InstanceError;
pub use following::adopted_directory::HANDED_OVER;
pub use following::source_check::SourceAnswer;
pub use following::source_login::SourceLogin;
pub use handle::guard_lease::LeaseEnforcement;
pub use handle::instance::Instance;
pub use handle::upstream_source::{UpstreamCertificate, UpstreamSource};
pub use instance_config::{InstanceConfig, RUN_DIR_BYTES_MAX, ServerTls};
pub use lifecycle::cut_upstream::{CutHook, CutStep};
pub use lifecycle::initdb::Bootstrap;
pub use lifecycle::lost_counters::Recounted;
pub use lifecycle::start_stop::{StartAs, Started};
pub use observe::active_sessions::{ActiveGroup, ActiveSessions, OldestSnapshot};
pub use observe::collations::CollationScan;
pub use observe::dependencies::{Dependencies, Outgoing};
pub use observe::health::RecoveryProgress;
pub use observe::hot_blocks::RANGES_PER_BATCH;
pub use observe::huge_pages::MissingHugePages;
pub use observe::limits::{Ages, CatalogPage, Counter, Holder, HolderKind, SequenceUse};
pub use observe::query_text::password_start;
pub use observe::statement_counters::{StatementCounters, StatementKey, StatementText};
pub use observe::statements::MissingExtension;
pub use observe::statistics::{OldSession, Statistics};
pub use restore::prepared_transactions::PreparedTransaction;
pub use restore::replay::Replayed;
pub use table_recovery::load::{LoadOrder, Loaded};
pub use table_recovery::outcome::settle_load;
pub(crate) use table_recovery::outcome::staging_database;
pub use upgrade::outcome::{Obstacle, UpgradeError};
pub use upgrade::prepare::{ChangedCollations, UpgradeSurvey};
pub use upgrade::slots::CarriedSlot;
pub use upgrade::workspace::{Converted, NewVersion};
pub use wal::copy_segments::Segment;
pub use wal::repository_wal::WalOnDisk;
pub use wal::timeline_start::{StartOffer, TimelineStart};
