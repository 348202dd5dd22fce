//! The WAL of one Postgres: where it ends, its timelines, its directory, checkpoints, and segments that are fetched from other members.

pub mod checkpoints;
pub mod copy_segments;
pub mod end_of_wal;
pub mod fetch_after_rewind;
mod incomplete_record;
mod record_reader;
pub mod repository_wal;
mod segment_file;
mod sparse_segments;
pub mod timeline_start;
pub mod timelines;
pub mod unfinished_segment;
pub mod upstream_wal_check;
pub mod wal_directory;
