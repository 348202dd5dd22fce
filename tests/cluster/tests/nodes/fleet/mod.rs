//! Tests many clusters on shared hosts.

mod autoscale;
mod controller;
mod fair_shares;
mod follow;
mod measure;
mod routes;
mod sleep;
mod warm;
