//! The commands that run without a daemon.

pub mod backup;
pub mod founding;
pub mod make_pool;
pub mod recover;
pub mod rotate_key;
