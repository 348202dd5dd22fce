//! Whom nodes, members and clients trust: node keys, certificate authorities with their rotation, and users' own certificates.
//! This module has the recorded data. The daemon makes and checks the certificates.

pub mod authority;
pub mod change;
pub mod cluster;
pub mod deployment;
pub mod key_list;
pub mod lock_out;
pub mod seen;
pub mod server_name;
