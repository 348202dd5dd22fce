//! A disk of a throwaway node that can be filled: a tmpfs in the node's own mount namespace.

use crate::command;
use pgstead_types::Bytes;
use std::fs::{self, File};
use std::io::{self, Read};

/// Only what is written takes memory.
const SIZE: Bytes = Bytes(8 << 30);
/// A tmpfs cannot shrink below its contents, and Postgres may add some segments of WAL meanwhile.
const MARGIN: Bytes = Bytes(64 << 20);

pub struct Disk {
    /// A process in that namespace.
    pid: u32,
    path: String,
}

impl Disk {
    pub fn make(pid: u32, path: String) -> anyhow::Result<Self> {
        fs::create_dir(&path)?;
        let disk = Self { pid, path };
        disk.mount("mode=0755", SIZE).map(|()| disk)
    }

    fn mount(&self, option: &str, size: Bytes) -> anyhow::Result<()> {
        let (pid, options) = (self.pid.to_string(), format!("{option},size={}", size.0));
        command::output(&[
            "nsenter", "--target", &pid, "--mount", "mount", "-t", "tmpfs", "-o", &options, "disk", &self.path,
        ])
        .map(drop)
    }

    fn filler(&self) -> String {
        format!("/proc/{}/root{}/filler", self.pid, self.path)
    }

    /// Shrinks it first, so that little has to be written.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut filler = File::create(self.filler())?;
        let now = rustix::fs::fstatvfs(&filler)?;
        let size = Bytes((now.f_blocks - now.f_bfree) * now.f_frsize + MARGIN.0);
        self.mount("remount", size)?;
        match io::copy(&mut io::repeat(0).take(size.0), &mut filler) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            other => anyhow::bail!("the disk did not fill up: {other:?}"),
        }
    }

    pub fn ensure_free(&self) -> anyhow::Result<()> {
        if !fs::exists(self.filler())? {
            return Ok(());
        }
        fs::remove_file(self.filler())?;
        self.mount("remount", SIZE)
    }
}
