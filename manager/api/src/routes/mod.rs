//! The table of all routes, with a file for each resource. The middleware, the description and the console read a route's facts here.
//! A handler without a line is dead code, which fails the build's lints.

pub mod access_tokens;
pub mod addresses;
pub mod adoptions;
pub mod apply;
pub(crate) mod autoscale;
pub mod backups;
pub mod balancer;
pub mod by_hand;
pub mod certificates;
mod client_warnings;
pub mod clients;
pub mod clusters;
pub mod connection;
pub mod diagnosis;
pub mod dns;
pub mod edges;
pub mod event_stream;
pub mod events;
pub mod followers;
mod gateway_ports;
mod gateway_warnings;
pub mod handover;
pub mod health;
pub mod history;
mod history_search;
pub mod images;
pub mod imports;
pub mod join;
pub mod keepers;
pub mod leaders;
pub mod lines;
pub mod links;
mod listed_roles;
pub mod lock_outs;
pub mod logical_imports;
pub mod logins;
pub mod losses;
pub mod maintenance;
pub mod members;
pub mod mesh;
pub(crate) mod minor_upgrade;
pub mod moves;
pub mod nodes;
mod noted_grants;
mod noted_reads;
pub mod objects;
pub mod operations;
mod patience;
pub mod pauses;
pub mod placement;
pub mod ports;
pub mod projects;
pub mod queries;
pub mod removals;
pub mod replays;
pub mod repositories;
mod role_limits;
pub mod rollback;
mod room_warnings;
pub mod sessions;
pub mod settings;
mod shared;
pub mod shared_port;
pub mod sleep;
pub mod snapshots;
pub mod spec_checks;
pub mod sso;
pub mod status;
pub mod table_recovery;
pub mod tokens;
pub mod top;
pub mod undo;
pub mod upgrades;
pub mod verifications;
pub mod volumes;
pub mod webhooks;

use crate::routing::{Answerer::*, Effect::*, Needs::*, Reach::*, Route, Spec};
use pgstead_types::access::tokens::Role::{Admin, Operator, Owner, Viewer};
use shared::{Look, accepted, accepted_with, at_revision};

/// Each line has the lowest role, the reach of the token's scope, who answers, what the cluster must offer, and the effect.
/// A route whose body is a spec says so.
pub static ROUTES: &[Route] = &[
    // Tokens.
    access_tokens::WHOAMI.with(Viewer, Filtered, Local, Free, Nothing),
    access_tokens::LIST.with(Owner, Filtered, Controller, Free, Nothing),
    access_tokens::CREATE.with(Owner, Filtered, Controller, Free, Recorded),
    access_tokens::REVOKE.with(Owner, Filtered, Controller, Free, Recorded),
    access_tokens::ROTATE.with(Viewer, Filtered, Controller, Free, Recorded),
    tokens::LIST.with(Admin, Deployment, Controller, Free, Nothing),
    tokens::CREATE.with(Admin, Deployment, Controller, Free, Recorded),
    tokens::REVOKE.with(Admin, Deployment, Controller, Free, Recorded),
    join::JOIN.with(Admin, NoToken, Controller, Free, Recorded),
    // Single sign-on.
    sso::SHOW.with(Admin, Deployment, Controller, Free, Nothing),
    sso::ENABLE.with(Admin, Deployment, Controller, Free, Recorded),
    sso::DISABLE.with(Admin, Deployment, Controller, Free, Recorded),
    sso::MAP.with(Admin, Deployment, Controller, Free, Recorded),
    sso::UNMAP.with(Admin, Deployment, Controller, Free, Recorded),
    logins::BEGIN.with(Admin, NoToken, Controller, Free, Nothing),
    logins::FINISH.with(Admin, NoToken, Controller, Free, Recorded),
    logins::LOG_OUT.with(Viewer, Filtered, Controller, Free, Recorded),
    // Imports and promotions.
    imports::CHECK.with(Admin, Deployment, Controller, Free, Nothing),
    imports::BEGIN.with(Admin, Deployment, Controller, Free, Recorded),
    imports::FINISH.with(Admin, Deployment, Controller, Free, Recorded),
    imports::PROMOTE.with(Admin, Cluster, Controller, Free, Recorded),
    imports::CANCEL.with(Admin, Cluster, Controller, Free, Recorded),
    adoptions::CHECK.with(Admin, Deployment, Controller, Free, Nothing),
    adoptions::ADD.with(Admin, Deployment, Controller, Free, Recorded),
    adoptions::GIVE_BACK.with(Admin, Cluster, Controller, Free, Recorded),
    // Projects.
    projects::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    projects::CREATE.with(Admin, Deployment, Controller, Free, Recorded),
    projects::SHOW.with(Viewer, Filtered, Controller, Free, Nothing),
    projects::PUT.with(Admin, Deployment, Controller, Free, Recorded),
    projects::DELETE.with(Admin, Deployment, Controller, Free, Recorded),
    // Links.
    links::LIST.with(Viewer, Deployment, Controller, Free, Nothing),
    links::CREATE.with(Admin, Deployment, Controller, Free, Recorded),
    links::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    links::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    verifications::OF_LINK.with(Admin, Deployment, Controller, Free, Nothing),
    verifications::BEGIN_FOR_LINK.with(Admin, Deployment, Controller, Free, Outside("begin verification")),
    logical_imports::CHANGE_SOURCE.with(Admin, Deployment, Controller, Free, Recorded),
    logical_imports::PROMOTE.with(Admin, Deployment, Controller, Free, Recorded),
    logical_imports::HAND_BACK.with(Admin, Deployment, Controller, Free, Recorded),
    logical_imports::CANCEL.with(Admin, Deployment, Controller, Free, Recorded),
    logical_imports::BEGIN.with(Admin, Deployment, Controller, Free, Recorded),
    logical_imports::CHECK.with(Admin, Deployment, Controller, Free, Nothing),
    verifications::OF_CLUSTER.with(Admin, Cluster, Controller, Free, Nothing),
    verifications::BEGIN_FOR_CLUSTER.with(Admin, Cluster, Controller, Postgres, Outside("begin verification")),
    // The whole deployment.
    status::STATUS.with(Viewer, Filtered, Polled, Free, Nothing),
    status::FINDINGS.with(Viewer, Filtered, Polled, Free, Nothing),
    top::TOP.with(Viewer, Filtered, Controller, Free, Nothing),
    // Webhooks.
    webhooks::LIST.with(Owner, Filtered, Controller, Free, Nothing),
    webhooks::ADD.with(Owner, Filtered, Controller, Free, Recorded),
    webhooks::REMOVE.with(Owner, Filtered, Controller, Free, Recorded),
    webhooks::SEND_TEST.with(Owner, Filtered, Controller, Free, Outside("test webhook")),
    webhooks::ROTATE.with(Owner, Filtered, Controller, Free, Recorded),
    webhooks::REPLAY.with(Owner, Filtered, Controller, Free, Recorded),
    // Images.
    images::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    images::ADD.with(Admin, Deployment, Controller, Free, Job("add image")),
    images::SHOW.with(Viewer, Filtered, Controller, Free, Nothing),
    images::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    // An archive has thousands of parts, and has no effect until the audited request that adds it.
    images::UPLOAD.with(Admin, Deployment, Controller, Free, Nothing),
    // Nodes.
    nodes::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    nodes::SHOW.with(Viewer, Filtered, Controller, Free, Nothing),
    nodes::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    lock_outs::CHECK.with(Admin, Deployment, Trusted, Free, Nothing),
    lock_outs::LOCK_OUT.with(Admin, Deployment, Trusted, Free, Recorded),
    edges::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    edges::SHOW.with(Viewer, Filtered, Controller, Free, Nothing),
    edges::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    lock_outs::LIST.with(Viewer, Deployment, Controller, Free, Nothing),
    lock_outs::CLOSE.with(Admin, Deployment, Controller, Free, Recorded),
    nodes::SET_SERVICE.with(Operator, Deployment, Controller, Free, Recorded),
    maintenance::BEGIN.with(Operator, Deployment, Controller, Free, Recorded),
    maintenance::FINISH.with(Operator, Deployment, Controller, Free, Recorded),
    maintenance::CANCEL.with(Operator, Deployment, Controller, Free, Recorded),
    maintenance::CHECK.with(Viewer, Deployment, Controller, Free, Nothing),
    maintenance::CHECK_DRAIN.with(Viewer, Deployment, Controller, Free, Nothing),
    lines::SHOW.with(Viewer, Deployment, Local, Free, Nothing),
    patience::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    patience::CHOOSE.with(Admin, Deployment, Controller, Free, Recorded),
    pauses::PAUSE_CLUSTER.with(Operator, Cluster, Controller, Free, Recorded),
    pauses::RESUME_CLUSTER.with(Operator, Cluster, Controller, Free, Recorded),
    pauses::PAUSE_ALL.with(Operator, Deployment, Controller, Free, Recorded),
    pauses::RESUME_ALL.with(Operator, Deployment, Controller, Free, Recorded),
    placement::REBALANCE.with(Operator, Deployment, Controller, Free, Nothing),
    placement::OF_NEW.with(Viewer, Deployment, Controller, Free, Nothing),
    // Followers.
    followers::LIST.with(Viewer, Cluster, Controller, Free, Nothing),
    followers::ADD.with(Admin, Cluster, Controller, Postgres, Recorded),
    followers::REMOVE.with(Admin, Cluster, Controller, Free, Recorded),
    handover::CREATE.with(Admin, Deployment, Controller, Free, Recorded),
    handover::DEMOTE.with(Admin, Cluster, Controller, Postgres, Recorded),
    handover::FOLLOW.with(Admin, Cluster, Controller, Postgres, Recorded),
    // Replays.
    replays::LIST.with(Viewer, Deployment, Controller, Free, Nothing),
    replays::PUT.with(Admin, Deployment, Controller, Free, Recorded),
    replays::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    mesh::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    mesh::ENABLE.with(Admin, Deployment, Controller, Free, Recorded),
    mesh::DISABLE.with(Admin, Deployment, Controller, Free, Recorded),
    // Clusters.
    clusters::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    clusters::CREATE.with(Owner, Project, Controller, Free, Recorded).taking(Spec::Whole),
    clusters::SHOW.with(Viewer, Cluster, Controller, Free, Nothing),
    apply::PUT_CLUSTER.with(Owner, NewCluster, Controller, Free, Recorded).taking(Spec::Whole),
    apply::PLAN_CLUSTER.with(Viewer, NewCluster, Controller, Free, Nothing).taking(Spec::Whole),
    apply::LIST_SPECS.with(Viewer, Filtered, Controller, Free, Nothing),
    clusters::UPDATE.with(Owner, Cluster, Controller, Free, Recorded).taking(Spec::Change),
    clusters::DELETE.with(Owner, Cluster, Controller, Free, Recorded),
    settings::CHECK_UPDATE.with(Owner, Cluster, Controller, Free, Nothing).taking(Spec::Change),
    clients::SHOW_CLIENTS.with(Viewer, Cluster, Controller, Free, Nothing),
    clients::CHECK_CLIENT.with(Viewer, Cluster, Controller, Free, Nothing),
    sessions::LIST_SESSIONS.with(Viewer, Cluster, Controller, Free, Nothing),
    sessions::END_SESSION.with(Operator, Cluster, Controller, Free, Outside("end session")),
    connection::SHOW.with(Owner, Cluster, Local, Free, Nothing),
    clusters::FORK.with(Owner, Cluster, Controller, Timelines, Recorded),
    minor_upgrade::BEGIN.with(Admin, Cluster, Controller, Postgres, Recorded),
    minor_upgrade::SHOW.with(Viewer, Cluster, Controller, Free, Nothing),
    rollback::BEGIN.with(Owner, Cluster, Controller, Leader, Recorded),
    rollback::CANCEL.with(Owner, Cluster, Controller, Free, Recorded),
    undo::CHECK_ROLLBACK_UNDO.with(Owner, Cluster, Controller, Free, Nothing),
    upgrades::SHOW.with(Viewer, Cluster, Controller, Free, Nothing),
    upgrades::BEGIN.with(Admin, Cluster, Controller, Postgres, Recorded),
    upgrades::CANCEL.with(Admin, Cluster, Controller, Free, Recorded),
    undo::CHECK_UPGRADE_UNDO.with(Admin, Cluster, Controller, Free, Nothing),
    clusters::TRASH.with(Owner, Cluster, Controller, Free, Recorded),
    clusters::UNDELETE.with(Owner, Cluster, Controller, Free, Recorded),
    sleep::SLEEP.with(Operator, Cluster, Controller, Free, Recorded),
    sleep::WAKE.with(Operator, Cluster, Controller, Free, Recorded),
    // Autoscaling.
    autoscale::EXPLAIN.with(Viewer, Cluster, Controller, Free, Nothing),
    // A figure is a measurement. An audit of each would write to Raft at rest.
    autoscale::POST.with(Operator, Cluster, Controller, Free, Nothing),
    // Queries.
    queries::LIST_QUERIES.with(Operator, Cluster, Local, Awake, Nothing),
    queries::CANCEL_QUERY.with(Operator, Cluster, Controller, Free, Outside("cancel query")),
    queries::CHECK_CANCEL.with(Operator, Cluster, Local, Free, Nothing),
    queries::LIST_STATEMENTS.with(Operator, Cluster, Local, Awake, Nothing),
    // The domain.
    dns::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    dns::ENABLE.with(Admin, Deployment, Controller, Free, Recorded),
    dns::DISABLE.with(Admin, Deployment, Controller, Free, Recorded),
    // Shared addresses.
    addresses::LIST.with(Viewer, Deployment, Controller, Free, Nothing),
    addresses::PUT.with(Admin, Deployment, Controller, Free, Recorded),
    addresses::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    // The clusters' ports.
    ports::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    ports::ADD.with(Admin, Deployment, Controller, Free, Recorded),
    // The keepers of the record.
    keepers::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    keepers::LIMIT.with(Admin, Deployment, Controller, Free, Recorded),
    // The shared port.
    shared_port::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    shared_port::ENABLE.with(Admin, Deployment, Controller, Free, Recorded),
    shared_port::DISABLE.with(Admin, Deployment, Controller, Free, Recorded),
    // Load balancers.
    balancer::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    balancer::ENABLE.with(Admin, Deployment, Controller, Free, Recorded),
    balancer::DISABLE.with(Admin, Deployment, Controller, Free, Recorded),
    // CAs and certificates.
    certificates::SHOW_CA.with(Viewer, Filtered, Controller, Free, Nothing),
    certificates::STEP_CA.with(Admin, Deployment, Controller, Free, Recorded),
    certificates::SHOW_CLUSTER_CA.with(Viewer, Cluster, Controller, Free, Nothing),
    certificates::STEP_CLUSTER_CA.with(Admin, Cluster, Controller, Free, Recorded),
    certificates::SHOW_CERTIFICATE.with(Viewer, Cluster, Controller, Free, Nothing),
    certificates::SET_CERTIFICATE.with(Owner, Cluster, Controller, Free, Recorded),
    certificates::REMOVE_CERTIFICATE.with(Owner, Cluster, Controller, Free, Recorded),
    // Members and leaders.
    members::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    members::OF_CLUSTER.with(Viewer, Cluster, Controller, Free, Nothing),
    placement::OF_CLUSTER.with(Viewer, Cluster, Controller, Free, Nothing),
    moves::BEGIN.with(Operator, Cluster, Controller, Postgres, Recorded),
    moves::CANCEL.with(Operator, Cluster, Controller, Free, Recorded),
    by_hand::RESTART.with(Operator, Cluster, Controller, Leader, Recorded),
    by_hand::STOP.with(Operator, Cluster, Controller, Leader, Recorded),
    by_hand::START.with(Operator, Cluster, Controller, Free, Recorded),
    by_hand::REBUILD.with(Owner, Cluster, Controller, Leader, Recorded),
    by_hand::CHECKSUMS.with(Operator, Cluster, Controller, Leader, Recorded),
    by_hand::CANCEL.with(Operator, Cluster, Controller, Free, Recorded),
    by_hand::CHECK.with(Viewer, Cluster, Controller, Free, Nothing),
    clusters::RESTART.with(Operator, Cluster, Controller, Postgres, Recorded),
    maintenance::CHECK_RESTART.with(Viewer, Cluster, Controller, Free, Nothing),
    settings::PLAN_RESTART.with(Operator, Cluster, Controller, Free, Recorded),
    settings::CANCEL_RESTART.with(Operator, Cluster, Controller, Free, Recorded),
    leaders::SWITCHOVER.with(Operator, Cluster, Controller, Leader, Recorded),
    leaders::CANCEL.with(Operator, Cluster, Controller, Free, Recorded),
    leaders::CHECK_SWITCHOVER.with(Viewer, Cluster, Controller, Awake, Nothing),
    leaders::FAILOVER.with(Owner, Cluster, Controller, NoHead, Recorded),
    leaders::CANCEL_FAILOVER.with(Owner, Cluster, Controller, Free, Recorded),
    leaders::CHECK_FAILOVER.with(Viewer, Cluster, Controller, Free, Nothing),
    // History.
    history::OVERVIEW.with(Viewer, Filtered, Local, Free, Nothing),
    history::SERIES.with(Viewer, History, Local, Free, Nothing),
    history::LOGS.with(Operator, History, Local, Free, Nothing),
    history::OLDEST_SESSIONS.with(Operator, History, Local, Free, Nothing),
    diagnosis::WHY.with(Operator, History, Local, Free, Nothing),
    // Roles, databases and extensions.
    objects::LIST_ROLES.with(Viewer, Cluster, Controller, Leader, Nothing),
    objects::CREATE_ROLE.with(Owner, Cluster, Controller, Leader, Outside("create or alter role")),
    objects::DROP_ROLE.with(Owner, Cluster, Controller, Leader, Outside("drop role")),
    objects::CHANGE_PASSWORD.with(Owner, Cluster, Controller, Leader, Recorded),
    objects::LIST_DATABASES.with(Viewer, Cluster, Controller, Leader, Nothing),
    objects::CREATE_DATABASE.with(Owner, Cluster, Controller, Leader, Outside("create or alter database")),
    objects::DROP_DATABASE.with(Owner, Cluster, Controller, Leader, Outside("drop database")),
    objects::LIST_EXTENSIONS.with(Viewer, Cluster, Controller, Leader, Nothing),
    objects::CREATE_EXTENSION.with(Owner, Cluster, Controller, Leader, Outside("create extension")),
    objects::DROP_EXTENSION.with(Owner, Cluster, Controller, Leader, Outside("drop extension")),
    objects::UPDATE_EXTENSION.with(Owner, Cluster, Controller, Leader, Outside("update extension")),
    // Volumes and snapshots.
    volumes::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    volumes::REMOVE.with(Admin, Deployment, Controller, Free, Outside("delete volume")),
    snapshots::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    snapshots::REMOVE.with(Owner, Filtered, Controller, Free, Outside("delete snapshot")),
    snapshots::TAKE.with(Operator, Cluster, Controller, Timelines, Job("take snapshot")),
    // Repositories and backups.
    repositories::LIST.with(Viewer, Filtered, Controller, Free, Nothing),
    repositories::ADD.with(Admin, Deployment, Controller, Free, Recorded),
    repositories::SHOW.with(Viewer, Deployment, Controller, Free, Nothing),
    repositories::UPDATE.with(Admin, Deployment, Controller, Free, Recorded),
    repositories::REMOVE.with(Admin, Deployment, Controller, Free, Recorded),
    repositories::CHECK.with(Admin, Deployment, Controller, Free, Nothing),
    repositories::REPAIR.with(Admin, Deployment, Controller, Free, Outside("repair repository")),
    repositories::PREVIEW.with(Admin, Deployment, Controller, Free, Nothing),
    backups::LIST.with(Viewer, Archive, Controller, Free, Nothing),
    backups::TAKE.with(Operator, Cluster, Controller, Leader, Job("take backup")),
    backups::SHOW.with(Viewer, Archive, Controller, Free, Nothing),
    backups::VERIFY.with(Operator, Archive, Controller, Postgres, Nothing),
    // Like logs and queries, the answer has the names of tables.
    losses::FIND.with(Operator, Archive, Controller, Free, Nothing),
    backups::KEEP.with(Operator, Archive, Controller, Free, Outside("keep backup")),
    backups::RELEASE.with(Owner, Archive, Controller, Free, Outside("stop keeping backup")),
    removals::CHECK.with(Owner, Archive, Controller, Free, Nothing),
    removals::REMOVE.with(Owner, Archive, Controller, Free, Job("delete backups")),
    backups::RESTORE.with(Owner, Archive, Controller, Free, Recorded),
    // The report has definitions and Postgres' messages, which may quote data.
    table_recovery::SHOW.with(Owner, Cluster, Controller, Free, Nothing),
    table_recovery::BEGIN.with(Owner, Cluster, Controller, Leader, Recorded),
    table_recovery::CANCEL.with(Owner, Cluster, Controller, Free, Recorded),
    backups::MARK.with(Operator, Cluster, Controller, Leader, Outside("create restore point")),
    // Operations and events.
    operations::LIST.with(Viewer, Filtered, Local, Free, Nothing),
    operations::SHOW.with(Viewer, Filtered, Local, Free, Nothing),
    events::LIST.with(Viewer, Filtered, Local, Free, Nothing),
    event_stream::STREAM.with(Viewer, Filtered, Local, Free, Nothing),
];

/// The route that takes a request. The path may have a query, and may have `{cluster}` and the like in place of names.
pub fn route_for(method: &str, path: &str) -> Option<&'static Route> {
    let asked = || path.split('?').next().unwrap_or(path).split('/');
    let takes = |route: &&Route| {
        let mut pairs = route.path.split('/').zip(asked());
        route.method == method
            && pairs.all(|(own, given)| own == given || own.starts_with('{'))
            && route.path.split('/').count() == asked().count()
    };
    // As in the router, a fixed segment wins over a name.
    ROUTES.iter().filter(takes).min_by_key(|route| route.path.matches('{').count())
}
