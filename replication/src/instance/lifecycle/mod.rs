//! Creates, starts, stops and promotes a Postgres, and changes its upstream, its cascaded standbys and its sync set.

pub mod cut_upstream;
pub mod follow_upstream;
pub mod initdb;
pub mod lost_counters;
pub mod promote;
pub mod relay;
mod shared_buffers;
pub mod single_user_recovery;
pub mod standby_minimums;
pub mod start_stop;
pub mod sync_set;
