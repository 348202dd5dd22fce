//! File formats and file operations that need no running Postgres and no [`Instance`](crate::Instance).

pub mod blocking_io;
pub mod control_checksum;
pub mod control_data;
pub mod directory_copy;
pub mod promotion_file;
pub mod slot_copies_file;
pub mod sync;
