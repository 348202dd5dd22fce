//! Reaches a bucket: a client for each service, their `connection`, the store's certificate (`trust`), and an access key that a host
//! renews (`host_key`). Every client gets its key from here, so none asks a cloud's metadata service for one.

pub mod azure;
mod command;
pub mod conditional_writes;
mod connection;
pub mod google;
pub mod host_key;
pub mod s3;
pub(crate) mod trust;
