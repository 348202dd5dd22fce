//! The HTTP API under `/v1`: what an operator may ask of a deployment, how the answers look, and a typed client.
//!
//! `backend` is what the daemon provides; `view` makes answers from the record and what nodes report, purely; `routes`
//! has the table of routes and a file per resource; `forward` takes a request to the node that can answer it.

pub mod access;
pub mod audit;
pub mod autoscale;
pub mod backend;
pub mod backups;
pub mod ca_bundle;
pub mod caller;
pub mod certificates;
pub mod client;
pub mod console;
pub mod events;
pub mod history;
pub mod images;
pub mod imports;
pub mod lock_outs;
pub mod minor_upgrade;
pub mod network;

mod app;
mod apply;
mod audit_layers;
mod authority;
mod authorize;
mod backend_answers;
mod cluster_needs;
mod compromised;
mod controller_change;
mod extract;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
mod fixed_fields;
pub mod followers;
mod forward;
mod guard;
mod inputs;
pub mod links;
mod masking;
pub mod openapi;
pub mod origin;
mod page;
pub mod percent;
pub mod problem;
pub mod queries;
pub mod rate_limits;
pub mod retry_headers;
mod router;
mod routes;
mod routing;
mod runtime_consent;
mod schema;
pub mod servers;
pub mod sessions;
mod spec_change;
mod spec_limits;
pub mod sso;
pub mod stores;
pub mod system_paths;
mod throttle;
mod unknown_input;
pub mod view;
mod wait;
pub mod waiting;
pub mod webhooks;
mod whole_body;

pub use apply::secrets::{HIDDEN, hidden as hidden_spec, hidden_settings, is_secret};
pub use apply::wanted::how_to_change;
pub use backend::{
    Accepted, Backend, JoinAnswer, JoinRequest, MemberSeen, NewJoinToken, NodeSeen, Observations, RaftSeen, Rejected,
};
pub use extract::{parse_duration, parse_since};
pub use masking::masked;
pub use page::Page;
pub use problem::{Code, Problem};
pub use router::router;
pub use routes::apply::{ExportedView, PlanAction, PlanView, PutParams};
pub use routes::autoscale::FiguresBody;
pub use routes::balancer::{BalancerBody, BalancerView};
pub use routes::clusters::ForkCluster;
pub use routes::connection::ConnectionParams;
pub use routes::leaders::{FailoverBody, SwitchoverBody};
pub use routes::logins::LoginView;
pub use routes::moves::MoveBody;
pub use routes::objects::{CreateDatabase, CreateExtension, CreateRole, PasswordBody};
pub use routes::placement::PlacementParams;
pub use routes::queries::CancelParams;
pub use routes::rollback::RollBackBody;
pub use routes::snapshots::TakeSnapshot;
pub use routes::spec_checks::{DifferenceView, UpdateCheckView};
pub use routes::table_recovery::RecoverBody;
pub use routes::tokens::NewToken;
pub use routes::top::TopParams;
pub use routes::undo::UndoCheckView;
pub use routes::upgrades::UpgradeBody;
pub use routes::{ROUTES, route_for};
pub use routing::Route;
pub use spec_change::SpecChange;
pub use spec_limits::check_spec_size;

#[cfg(test)]
mod tests;
