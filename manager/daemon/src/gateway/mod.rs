//! Starts this node's gateway process and sends it the routes to the clusters' members.

mod leaves;
pub mod process;
pub mod routes;
