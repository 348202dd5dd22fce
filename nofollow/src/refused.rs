//! The error for a link that was not followed, and the list of such links from which the daemon makes a finding.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fmt, io};

/// Postgres' user can create any number of links. The oldest entry goes first, and returns when the link is met again.
const REMEMBERED_MAX: usize = 256;

/// One list for the process: callers deep in a copy or a backup know neither the member nor its report.
static REFUSED: Mutex<VecDeque<PathBuf>> = Mutex::new(VecDeque::new());

#[derive(Debug)]
struct LinkRefused(PathBuf);

impl fmt::Display for LinkRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is a link, and pgstead follows no link there; expected a plain file or directory", self.0)
    }
}
impl std::error::Error for LinkRefused {}

pub(crate) fn refuse(link: &Path) -> io::Error {
    let mut refused = REFUSED.lock().unwrap_or_else(PoisonError::into_inner);
    if !refused.iter().any(|known| known == link) {
        if refused.len() == REMEMBERED_MAX {
            refused.pop_front();
        }
        refused.push_back(link.to_path_buf());
    }
    io::Error::other(LinkRefused(link.to_path_buf()))
}

/// Whether an operation failed because of a link.
pub fn is_refusal(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<LinkRefused>())
}

pub(crate) fn remembered_below(directory: &Path) -> Vec<PathBuf> {
    let refused = REFUSED.lock().unwrap_or_else(PoisonError::into_inner);
    refused.iter().filter(|link| link.starts_with(directory)).cloned().collect()
}

pub(crate) fn forget(link: &Path) {
    REFUSED.lock().unwrap_or_else(PoisonError::into_inner).retain(|known| known != link);
}
