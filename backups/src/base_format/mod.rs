//! The stored form of a base backup: its manifest, its packs, and Postgres' data pages. `base` writes it, and `restore` reads it.

pub mod manifest;
pub mod pack;
pub mod pages;
