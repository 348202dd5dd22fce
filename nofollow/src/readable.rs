//! Read access to a member's files, wherever they are: on this host, or in a microVM.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    File {
        bytes: u64,
    },
    Directory,
    /// A link or a special file.
    Other,
}

/// Every call blocks. None follows a link.
pub trait Files: Send + Sync {
    /// Leaves out entries that are removed meanwhile.
    fn list(&self, directory: &Path) -> io::Result<Vec<(OsString, Kind)>>;
    fn kind(&self, path: &Path) -> io::Result<Kind>;
    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>>;
}

pub trait OpenFile: Send + Sync {
    fn size_bytes(&self) -> io::Result<u64>;
    /// Fills `into`, unless the file ends before. Returns the number of bytes.
    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// The files of this host.
pub struct OnHost;

fn kind_of(found: &crate::Metadata) -> Kind {
    match () {
        () if found.is_file() => Kind::File { bytes: found.len() },
        () if found.is_dir() => Kind::Directory,
        () => Kind::Other,
    }
}

impl Files for OnHost {
    fn list(&self, directory: &Path) -> io::Result<Vec<(OsString, Kind)>> {
        let mut entries = Vec::new();
        for entry in crate::read_dir(directory)? {
            let entry = entry?;
            match entry.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                found => entries.push((entry.file_name(), kind_of(&found?))),
            }
        }
        Ok(entries)
    }

    fn kind(&self, path: &Path) -> io::Result<Kind> {
        crate::symlink_metadata(path).map(|found| kind_of(&found))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(crate::open(path)?))
    }
}

impl OpenFile for crate::File {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < into.len() {
            match self.read_at(&mut into[filled..], offset + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        Ok(filled)
    }
}
