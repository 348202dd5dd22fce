//! The format versions of the record. Hosts upgrade one at a time, so a feature waits until every host knows its version.
//!
//! `record/transitions/formats.rs` begins a version, and `assessments/formats.rs` of the controller says when.

/// The newest format version of the record's entries. It rises with each kind of entry at which an older voter would stop.
/// Such an entry is proposed only when every reachable node reports this version ([`crate::report::NodeReport::record_form`]).
pub const FORM: u32 = SITES;
/// The format version for a node's processor and its address for clients, for a second client of single sign-on, and for the patience.
/// It also has the keys `tuning` and `backups_needed` of a spec.
pub const SITES: u32 = 14;
/// The format version in which the operator can overrule the controller: pauses, members that differ, stopped members and host
/// maintenance. It also has the keys for the server log and for balancers.
pub const OPERATOR: u32 = 13;
/// The format version in which rights and backups follow a cluster's name through an undo, and events name the rights that they grant.
pub const RIGHTS: u32 = 12;
/// The format version for images, and for clusters that run in containers.
pub const RUNTIMES: u32 = 11;
/// The format version for reservations, sleep, autoscaling, and deployments in which most nodes hold only a part of the record.
pub const FLEET: u32 = 10;
/// The format version for standby clusters, followers, links, and upgrades of Postgres.
pub const MOVING: u32 = 9;
/// The format version for projects, webhooks, and events with fields for programs.
pub const CONSOLE: u32 = 8;
/// The format version for the network settings, home regions, and the keys of a spec that choose where clients are served.
pub const REGIONS: u32 = 7;
/// The format version for the table `[gateway]`, the limits of roles, and planned changes that keep sessions.
pub const SESSIONS: u32 = 6;
/// The format version for access tokens, the audit, node keys, rotation of CAs, and rules for clients.
pub const ACCESS: u32 = 5;
/// The format version for entries and fields that pgstead 0.2.0 does not know. `Record::has_safeguards` finds them in a record.
pub const SAFEGUARDS: u32 = 4;
/// The format version for specs that survive the loss of a zone or a region.
pub const SURVIVAL: u32 = 3;
/// The format version for repositories, restores, and the backup options of a spec.
pub const BACKUPS: u32 = 2;
/// The format version for changes of Postgres settings, planned restarts, and changes of passwords.
pub const SETTINGS_CHANGE: u32 = 1;
/// The format version for several member moves at once (`ClusterChange::AlsoMoveMember`).
pub const SEVERAL_MOVES: u32 = 1;
