//! Starts this node's gateway, replaces it after an upgrade, sends it the routes to the clusters' members, and reads its sessions.

mod addresses;
mod findings;
mod follower_routes;
pub mod health;
mod leaves;
pub mod process;
mod route_book;
pub mod routes;
pub mod sessions;
mod starter;
mod table;
