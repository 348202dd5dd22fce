//! Ballast is disk space that is reserved in advance. An operator releases it when a pool is full, to gain time to find the cause.

use crate::ballast_error::BallastError;
use crate::dir::DirConfig;
use crate::lvm::LvmConfig;
use crate::{dir, lvm};
use pgstead_types::Bytes;
use std::io;

/// Reserves ballast in a directory pool. The call is idempotent, and may run while a daemon uses the pool.
pub async fn reserve_in_dir(pool: DirConfig, size: Bytes) -> Result<Bytes, BallastError> {
    let path = pool.path.clone();
    let made = tokio::task::spawn_blocking(move || dir::ballast::reserve(&pool, size)).await;
    made.map_err(|error| BallastError::Io { path, source: io::Error::other(error) })?
}

/// Reserves ballast in the volume group of an LVM pool.
pub async fn reserve_in_group(pool: &LvmConfig, size: Bytes) -> Result<Bytes, BallastError> {
    lvm::ballast::reserve(pool, size).await
}

/// Releases the ballast of a directory pool, and returns its size.
pub fn release_in_dir(pool: &DirConfig) -> Result<Bytes, BallastError> {
    dir::ballast::release(pool)
}

/// Releases the ballast of an LVM pool to its volume group. The next extension of the thin pool can use the space.
pub async fn release_in_group(pool: &LvmConfig) -> Result<Bytes, BallastError> {
    lvm::ballast::release(pool).await
}
