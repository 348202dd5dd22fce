//! Bounds the headers of a tar. The `tar` crate reads long names, pax records and sparse maps into memory, whatever their size.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};

/// All headers of one entry. Go's tar reader, which container tools use, has the same limit for each header.
const HEADER_BYTES_MAX: u64 = 1 << 20;

/// The bytes that a [`Metered`] reader may still yield. `None` means any number.
#[derive(Default)]
pub(crate) struct Allowance(Cell<Option<u64>>);

impl Allowance {
    pub fn meter<R>(&self, inner: R) -> Metered<'_, R> {
        Metered { inner, allowance: self }
    }

    /// The next entry. Unless the archive seeks, the caller must have read the previous entry's data.
    pub fn next<I: Iterator>(&self, entries: &mut I) -> Option<I::Item> {
        self.0.set(Some(HEADER_BYTES_MAX));
        let entry = entries.next();
        self.0.set(None);
        entry
    }
}

pub(crate) struct Metered<'a, R> {
    inner: R,
    allowance: &'a Allowance,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if let Some(left) = self.allowance.0.get() {
            let too_large = || io::Error::new(io::ErrorKind::FileTooLarge, "an entry has more than 1 MiB of headers");
            self.allowance.0.set(Some(left.checked_sub(count as u64).ok_or_else(too_large)?));
        }
        Ok(count)
    }
}

impl<R: Seek> Seek for Metered<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.inner.seek(position)
    }
}
