//! The types that all crates share: ids, WAL positions, specs, the replicated record, and the reports of nodes.
//! This crate does no I/O: it opens no file or socket, and only `time` reads a clock.

pub mod access;
pub mod autoscale;
pub mod backups;
pub mod codes;
pub mod finding;
pub mod followers;
mod formats;
pub mod handover;
pub mod hooks;
pub mod hot_blocks;
pub mod ids;
pub mod images;
pub mod json;
mod leader_changes;
pub mod lease;
pub mod links;
pub mod majors;
pub mod network;
pub mod older_messages;
pub mod patience;
pub mod placement;
pub mod position;
mod processor;
pub mod projects;
pub mod queries;
pub mod rebalance;
pub mod record;
pub mod report;
pub mod resources;
pub mod routes;
pub mod secret;
pub mod server_address;
pub mod settings;
pub mod shared_map;
pub mod sleep;
pub mod slots;
pub mod software;
pub mod source_facts;
pub mod spec;
mod spec_values;
pub mod step;
pub mod survival;
pub mod text;
pub mod time;
pub mod timing;
pub mod trust;
pub mod upgrades;
pub mod webhooks;

pub use codes::{EventKind, FindingCode};
pub use finding::{Finding, Severity};
pub use ids::{
    AccessTokenId, BackupId, ClusterId, DeploymentId, Incarnation, LinkId, MemberId, NodeId, OperationId, RecoveryId,
    RepositoryId, SnapshotId, TokenId, VolumeId, WebhookId,
};
pub use position::{Bytes, Epoch, Lsn, Position, Timeline};
pub use processor::Processor;
pub use report::member_trouble::Trouble;
pub use report::{sessions, storage};
pub use secret::Secret;
pub use shared_map::SharedMap;
pub use spec::{locale, objects};
pub use spec_values::{
    io_limits, maintenance_window, memory, replace_after, size, snapshot_schedule, volume_growth, wait,
};
pub use step::Step;
pub use time::{Tick, WallTime};
