//! Tables for people, readable at 100 columns. Pure: a view and a width in, text out.

mod access;
mod autoscale;
mod backups;
mod certificates;
mod clients;
mod cluster;
mod diagnosis;
mod dns;
mod edges;
mod findings;
mod history;
mod images;
mod import;
mod layout;
mod leaders;
mod lines;
pub mod links;
mod lists;
mod lock_out;
mod log;
mod losses;
mod mesh;
mod objects;
mod patience;
mod placement;
mod projects;
mod queries;
mod removals;
mod sessions;
mod slots;
mod table_recovery;
mod top;
pub mod upgrades;
mod webhooks;

pub use access::{about_issued, access_token, access_tokens, join_tokens, revoked};
pub use autoscale::{autoscale, posted_figures};
pub use backups::{
    archives, backup, no_subscription_workers, reach, reach_before_deletion, repositories, repository, restore,
};
pub use certificates::{ca, certificate};
pub use clients::{admission, clients, sessions};
pub use cluster::{cluster, clusters, connection, connection_strings, describe_steps, members};
pub use diagnosis::diagnosis;
pub use dns::dns;
pub use edges::{about_token_for, edge, edges};
pub use findings::findings_with_remedies;
pub use history::{oldest_sessions, series_summary, series_values};
pub use images::{count_nodes, image, image_gap, images};
pub use import::import_plan;
pub use layout::table;
pub use leaders::{failover_check, switchover_check};
pub use lines::{host_lines, region_lines};
pub use lists::{Status, about_token, node, nodes_and_edges, snapshots, status, volumes};
pub use lock_out::{exposure, lock_out_check};
pub use log::{event, events, operation, operations};
pub use losses::losses;
pub use mesh::mesh;
pub use objects::{databases, extensions, roles};
pub use patience::patience;
pub use placement::placement;
pub use projects::{project, projects};
pub use queries::{cancel_check, queries, statements};
pub use removals::removals;
pub use sessions::{ending_sessions, gateway_sessions};
pub use table_recovery::table_recovery;
pub use top::{top_clusters, top_members};
pub use webhooks::webhooks;

#[cfg(test)]
mod tests;
