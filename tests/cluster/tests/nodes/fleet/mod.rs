//! Tests many clusters on shared hosts.

mod autoscale;
mod controller;
mod follow;
mod measure;
mod routes;
mod sleep;
mod warm;
