//! The commands that run without a daemon.

pub mod backup;
mod distance;
pub mod founding;
pub(crate) mod inject;
pub mod make_pool;
pub mod recover;
pub(crate) mod reference;
pub mod rotate_key;
