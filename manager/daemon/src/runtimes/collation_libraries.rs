//! Finds the versions of the libraries with which an installation of Postgres sorts text.

use crate::tasks;
use pgstead_replication::{PostgresPrograms, Program};
use pgstead_types::images::CollationLibraries;
use std::path::Path;

/// A `postgres` with debug symbols has about 50 MB.
const PROGRAM_BYTES_MAX: u64 = 256 << 20;
const ICU: &[u8] = b"libicui18n.so.";

pub async fn observe(programs: &PostgresPrograms) -> CollationLibraries {
    let libc = programs.query_tool(Path::new("getconf"), "GNU_LIBC_VERSION").await.ok();
    let libc = libc.map(|text| text.trim().to_string()).filter(|text| text.starts_with("glibc ") && text.len() < 40);
    let root = programs.image_directory().unwrap_or(Path::new("/")).to_path_buf();
    let server = programs.path_of(Program::Postgres);
    let read = move || icu_of(&pgstead_images::read_in_root(&root, server.to_str()?, PROGRAM_BYTES_MAX).ok()?);
    CollationLibraries { libc, icu: tasks::spawn_blocking(read).await.ok().flatten() }
}

/// A program names the libraries that it is linked with, and ICU's names end in its major version.
fn icu_of(program: &[u8]) -> Option<String> {
    let version = program.split(|byte| *byte == 0).find_map(|word| word.strip_prefix(ICU))?;
    std::str::from_utf8(version).ok()?.parse::<u16>().ok().map(|major| major.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_icu_is_that_of_the_linked_library() {
        assert_eq!(icu_of(b"\x7fELF\0libssl.so.3\0libicui18n.so.72\0libicuuc.so.72\0"), Some("72".to_string()));
        assert_eq!(icu_of(b"#!/bin/sh\n"), None);
    }
}
