//! The methods of [`Instance`] that a guest runs unchanged. One list generates both ends: the method of [`AnyInstance`], and the guest's entry.
//!
//! A running guest may be older than the daemon. So a method keeps its name and its arguments, and a changed one gets a new name.

use super::any_instance::AnyInstance;
use super::host::link::{Call, Lane};
use super::unanswered::Unanswered;
use super::wire::{Ask, from_value, to_value};
use crate::instance::*;
use pgstead_types::followers::FollowersSeen;
use pgstead_types::hot_blocks::{BlockRange, HotBlocks};
use pgstead_types::queries::{CancelAsked, CancelOutcome, QueriesSeen, StatementsSeen};
use pgstead_types::record::SyncSet;
use pgstead_types::report::*;
use pgstead_types::sessions::SessionsSeen;
use pgstead_types::settings::{Overrides, Settings};
use pgstead_types::sleep::AwakeReason;
use pgstead_types::slots::SlotsSeen;
use pgstead_types::software::SoftwareUsed;
use pgstead_types::spec::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::*;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

pub type Answering<'a> = Pin<Box<dyn Future<Output = Result<Value, String>> + Send + 'a>>;
type Entry = for<'a> fn(&'a Instance, Value, CloneProgress<'a>) -> Answering<'a>;
type Done<T = ()> = Result<T, InstanceError>;

/// An argument is `val` for `T`, `ref` for `&T`, or `opt` for `Option<&T>`.
macro_rules! argument {
    (lent val $kind:ty) => { $kind };
    (lent ref $kind:ty) => { &$kind };
    (lent opt $kind:ty) => { Option<&$kind> };
    (held ref $kind:ty) => { <$kind as ToOwned>::Owned };
    (held opt $kind:ty) => { Option<$kind> };
    (held val $kind:ty) => { $kind };
    (lend val $value:ident) => { $value };
    (lend ref $value:ident) => { &$value };
    (lend opt $value:ident) => { $value.as_ref() };
}

/// `now` marks a method that is not `async` in `Instance`.
macro_rules! answer_of {
    (now $call:expr) => {
        $call
    };
    ($call:expr) => {
        $call.await
    };
}

macro_rules! methods {
    ($($lane:ident $name:ident($($value:ident: $mode:tt $kind:ty),* $(; $progress:ident)?) $($now:ident)? -> $answer:ty;)*) => {
        impl AnyInstance {$(
            #[doc = concat!("See [`Instance::", stringify!($name), "`].")]
            pub async fn $name(&self, $($value: argument!(lent $mode $kind),)* $($progress: CloneProgress<'_>)?) -> $answer {
                let machine = match self {
                    Self::OnHost(instance) => return answer_of!($($now)? instance.$name($($value,)* $($progress)?)),
                    Self::InVm(machine) => machine,
                };
                let ask = Ask::Method { name: stringify!($name).to_string(), arguments: to_value(&($(&$value,)*)).unwrap_or_default() };
                let call = Call::new(Lane::$lane, ask);
                $(let call = Call { progress: Some($progress), ..call };)?
                machine.call(call).await.and_then(|mut answer| answer.read()).unwrap_or_else(Unanswered::unanswered)
            }
        )*}

        pub fn entry_of(name: &str) -> Option<Entry> {
            match name {
                $(stringify!($name) => Some(|instance, arguments, _progress| Box::pin(async move {
                    let ($($value,)*): ($(argument!(held $mode $kind),)*) = from_value(arguments)?;
                    $(let $progress = _progress;)?
                    to_value(&answer_of!($($now)? instance.$name($(argument!(lend $mode $value),)* $($progress)?)))
                })),)*
                _ => None,
            }
        }
    };
}

methods! {
    // Clients, roles and databases.
    Lasts ensure_consumer_role(consumer: opt Consumer) -> Done;
    Lasts ensure_gateway_role_once() -> Done;
    Lasts ensure_internal_roles() -> Done;
    Lasts ensure_session_memory(memory: val Option<Bytes>) -> Done<bool>;
    Lasts run_object_request(asked: ref ObjectsAsked) -> Done<ObjectsAnswer>;
    Lasts restrict_imported_roles(import: val ClusterId, allowed: ref BTreeSet<String>) -> Done<Vec<String>>;
    Asks has_gateway_role() -> Done<bool>;
    Asks try_login(host: ref str, database: ref str, role: ref str, password: ref Secret) -> LoginResult;
    Asks try_local_login(database: ref str) -> LoginResult;
    Asks test_login(database: ref str, last: opt service::Logins) -> Option<service::Logins>;
    Asks end_replay_blockers() -> Done<u64>;
    Asks setting_contexts() -> Done<BTreeMap<String, String>>;
    Asks refusal_in_session(database: ref str, settings: ref Settings, contexts: ref BTreeMap<String, String>) -> Option<String>;
    Steers open_clients() -> Done;
    Steers hold_clients() -> Done;
    Steers reject_new_clients() -> Done;
    Steers limit_writes(read_only: val bool) -> Done;
    Lasts await_clients_gone(time: val Duration) -> ();

    // The configuration.
    Asks overrides() now -> Option<Overrides>;
    Asks forget_overrides(saved: ref Overrides) now -> Done;
    Asks client_rule_errors() now -> BTreeSet<String>;
    Asks has_loaded_config() now -> bool;
    Asks has_loaded_certificates() now -> bool;
    Asks waiting_for_restart() -> Done<BTreeSet<String>>;
    Steers reload() -> Done;
    Asks client_connections() -> Done<ClientConnections>;
    Asks upstream_certificate() now -> Done<Option<UpstreamCertificate>>;
    Steers replace_upstream_certificate(held: ref UpstreamCertificate, cert_pem: ref str) -> Done<bool>;
    Asks upstream_address() now -> Option<(Upstream, String, u16)>;
    Asks running_version() -> Done<String>;
    Asks installed_version() -> Done<String>;

    // Replication and the roles of members.
    Steers cut_upstream() -> Done;
    Steers follow(source: ref UpstreamSource) -> Done;
    Steers follow_with(source: ref UpstreamSource, start: opt TimelineStart) -> Done;
    Steers prepare_promotion(
        epoch: val Epoch, timeline: val Timeline, oldest: val Timeline, sync_set: ref SyncSet, admitted: ref BTreeSet<Incarnation>
    ) -> Done;
    Steers promote(epoch: val Epoch, timeline: val Timeline) -> Done<Promoted>;
    Steers relay(epoch: val Epoch, incarnations: ref BTreeSet<Incarnation>) -> Done;
    Steers update_sync_set_within(
        epoch: val Epoch, sync_set: ref SyncSet, admitted: ref BTreeSet<Incarnation>, patience: val Duration
    ) -> Done;
    Boots check_admission(source: ref UpstreamSource) -> Done;
    Asks stream_refusal(source: ref UpstreamSource, position: val Position) -> Done<Option<String>>;
    Asks offer_timeline_start(epoch: val Epoch, standby: val Incarnation, from: val Position) -> Done<StartOffer>;
    Asks standby_minimums() -> Done<BTreeMap<String, u64>>;
    Asks settings_above_spec() -> Done<BTreeSet<String>>;
    Asks is_below_primary_settings() -> Done<bool>;
    Asks is_replay_paused() -> Done<bool>;
    Works lower_settings() -> Done<bool>;

    // The data directory and its copies.
    Works init_database(bootstrap: ref Bootstrap) -> Done<DataIdentity>;
    Works copy_from(source: ref UpstreamSource; progress) -> Done<DataIdentity>;
    Works copy_compressed_from(source: ref UpstreamSource; progress) -> Done<DataIdentity>;
    Works checkpoint_for_copy(leader: ref UpstreamSource, timeline: val Timeline) -> Done<Lsn>;
    Works is_copy_cheaper(leader: ref UpstreamSource) -> Done<bool>;
    Works rewind_from(source: ref UpstreamSource, divergence: val Divergence; progress) -> Done<DataIdentity>;
    Works enable_checksums(; progress) -> Done;
    Works make_safety_copy(pool_free: val Bytes; progress) -> Done<SafetyCopy>;
    Works set_data_aside(abandoned: val Option<Incarnation>) now -> Done<bool>;
    Asks has_kept_data() now -> bool;
    Lasts discard_kept_data() -> Done;
    Asks is_isolated(fork: val ClusterId) -> Done<bool>;
    Lasts isolate(isolation: ref Isolation) -> Done<bool>;
    Lasts checkpoint_for_backup() -> Done<Lsn>;

    // Restores.
    Works take_over_restore() -> Done<bool>;
    Boots awaits_replay() now -> bool;
    Works restored_databases() -> Done<Vec<String>>;
    Works outdated_collations(database: ref str) -> Done<Vec<String>>;
    Works rebuild_text_indexes(database: ref str) -> Done;
    Works check_restored(database: ref str) -> Done;
    Works run_drill_query(database: ref str, owner: ref str, query: ref str) -> Done;
    Works restored_prepared() -> Done<Vec<PreparedTransaction>>;
    Works roll_back_restored(prepared: ref [PreparedTransaction]) -> Done;
    Works try_start_restored() -> Done;
    Works load_objects(order: ref LoadOrder; progress) -> Done<Loaded>;
    Asks commit_objects() -> Done;
    Works compare_objects(into: ref server_address::ServerAddress) -> Done<Vec<backups::LeftOut>>;
    Asks prepared_before(time: val WallTime) -> Done<Vec<PreparedTransaction>>;

    // Replication slots.
    Lasts ensure_follower_role() -> Done;
    Asks observe_followers() -> Done<FollowersSeen>;
    Asks ensure_follower_slot(name: ref str, received: val Lsn) -> Done;
    Asks drop_follower_slots(kept: ref BTreeSet<String>) -> Done;
    Lasts sync_slot_copies(source: ref UpstreamSource) -> Done;
    Works copy_slots(source: ref UpstreamSource) -> Done<Vec<String>>;
    Lasts settle_waiting_consumers() -> Done;
    Asks is_logical() now -> bool;
    Asks slots_left_over() -> Done<BTreeSet<String>>;
    Lasts drop_slots_left_over(source: ref UpstreamSource) -> Done;
    Asks ensure_placeholder_slots() -> Done;
    Asks slots() -> Done<SlotsSeen>;
    Asks keep_slots(others: ref BTreeSet<Incarnation>, relayed: ref BTreeSet<Incarnation>) -> Done;
    Asks ensure_repository_slot(repository: val RepositoryId, sent: val Lsn) -> Done;
    Asks drop_repository_slots(kept: ref BTreeSet<RepositoryId>) -> Done;

    // WAL.
    Lasts checkpoint() -> Done;
    Lasts checkpoint_for(switchover: val OperationId, patience: val Duration) -> Done;
    Boots segments_between(own: val Lsn, upto: val Position) -> Done<Vec<Segment>>;
    Boots has_room_for(segments: ref [Segment]) -> Done;
    Works forget_timelines_after(own: val Timeline) -> Done;
    Works remove_old_histories(current: val Timeline) -> Done;
    Asks position() -> Done<Option<Position>>;
    Asks ends_inside_record(replayed: val Lsn, end: val Position) -> Done<bool>;
    Boots wal_on_disk() -> Done<WalOnDisk>;
    Asks oldest_wal() -> Option<Lsn>;
    Asks tablespace() -> Done<Option<PathBuf>>;
    Asks flushed_as_primary(timeline: val Timeline) -> Done<Lsn>;
    Lasts create_restore_point(name: ref str) -> Done<Lsn>;
    Lasts finish_wal() -> Done<Lsn>;
    Asks allow_sparse_segments() now -> ();
    Asks end_sparse_segments() -> Done;
    Asks archive_progress() -> Done<Vec<ArchiveProgress>>;
    Lasts tend_archive(timeline: val Timeline, heard: ref [ArchiveProgress]) -> Done<ArchiveSeen>;
    Lasts forget_archive() -> Done;

    // Observations.
    Lasts changed_collations(scan: val CollationScan) -> Done<Vec<String>>;
    Lasts dependencies() -> Done<Dependencies>;
    Asks recovery_progress() -> Option<RecoveryProgress>;
    Asks has_checksums() -> Done<bool>;
    Asks checksum_failures() -> Done<u64>;
    Lasts hot_blocks(known: val Option<u64>) -> Done<HotBlocks>;
    Lasts load_blocks(ranges: ref [BlockRange]) -> Done<Bytes>;
    Lasts recount_tables(database: ref str, after: val u32) -> Done<Recounted>;
    Asks take_false_sender() now -> Option<String>;
    Asks queries() -> Done<QueriesSeen>;
    Asks cancel_query(asked: val CancelAsked) -> Done<CancelOutcome>;
    Asks awake_reasons() -> Done<BTreeSet<AwakeReason>>;
    Lasts unlogged_reason() -> Done<Option<AwakeReason>>;
    Asks has_logins_under_way() -> Done<bool>;
    Asks sessions() -> Done<SessionsSeen>;
    Lasts software_used(epoch: val Epoch) -> Done<SoftwareUsed>;
    Asks top_statements() -> Done<StatementsSeen>;
    Asks statistics() -> Done<Statistics>;
    Asks active_sessions() -> Done<ActiveSessions>;
    Asks statement_counters(extension: val MissingExtension) -> Done<Option<Vec<StatementCounters>>>;
    Asks statement_texts(keys: ref [StatementKey]) -> Done<Vec<StatementText>>;
    Lasts ages() -> Done<Ages>;
    Lasts user_databases() -> Done<Vec<String>>;
    Lasts catalog_page(database: ref str, after: val u32) -> Done<CatalogPage>;
    Lasts missing_huge_pages() -> Done<Option<MissingHugePages>>;
    Lasts databases_bytes() -> Done<u64>;
    Lasts allowed_plugins() -> Done<Option<String>>;
    Lasts check_version_fits() -> Result<Vec<String>, (String, InstanceError)>;
}
