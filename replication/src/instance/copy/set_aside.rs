//! Sets a member's old data directory aside before a rebuild.
//!
//! Data that returned after a forced failover or the loss of its node had declared it lost is "abandoned". So is data with acknowledged
//! WAL that the cluster lacks. It may hold commits that no other member has, and stays until an operator removes it or the cluster is deleted.

use crate::atomic_files::remove_directory;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

const BETWEEN: &str = ".given-up-";

impl InstanceConfig {
    pub fn abandoned_data(&self, number: u32) -> PathBuf {
        path_of(&self.data_dir, number)
    }
}

impl Instance {
    /// Renames the data directory to make way for a new copy. Returns false if there is none. Data that is not abandoned replaces
    /// [`Instance::kept_data`].
    pub fn set_data_aside(&self, abandoned: Option<Incarnation>) -> Result<bool, InstanceError> {
        let data_dir = &self.config().data_dir;
        let renamed = match abandoned {
            _ if !fs::exists(data_dir) => return Ok(false),
            Some(incarnation) => keep(data_dir, incarnation.number),
            None => replace(data_dir, &self.kept_data()),
        };
        renamed.map(|()| true).map_err(InstanceError::file("set aside", data_dir))
    }

    pub fn has_kept_data(&self) -> bool {
        fs::exists(self.kept_data())
    }

    /// The numbers of the abandoned incarnations that are kept. An unreadable directory is an error, because it may contain some.
    pub fn abandoned_incarnations(&self) -> Result<BTreeSet<u32>, InstanceError> {
        let data_dir = &self.config().data_dir;
        kept(data_dir).map_err(InstanceError::file("look for data beside", data_dir))
    }
}

fn path_of(data_dir: &Path, number: u32) -> PathBuf {
    let mut name = data_dir.as_os_str().to_os_string();
    name.push(format!("{BETWEEN}{number}"));
    name.into()
}

fn replace(from: &Path, to: &Path) -> io::Result<()> {
    remove_directory(to)?;
    fs::rename(from, to)
}

fn keep(data_dir: &Path, number: u32) -> io::Result<()> {
    replace(data_dir, &path_of(data_dir, number))
}

fn kept(data_dir: &Path) -> io::Result<BTreeSet<u32>> {
    let (Some(directory), Some(name)) = (data_dir.parent(), data_dir.file_name().and_then(|name| name.to_str())) else {
        return Ok(BTreeSet::new());
    };
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        found => found?.collect::<io::Result<Vec<_>>>()?,
    };
    let number_of = |entry: &fs::DirEntry| {
        let found = entry.file_name();
        found.to_str()?.strip_prefix(name)?.strip_prefix(BETWEEN)?.parse().ok()
    };
    Ok(entries.iter().filter_map(number_of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_abandoned_incarnation_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("pgdata");
        assert_eq!(kept(&data).unwrap(), [].into());
        for number in [9, 10, 11] {
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join("number"), number.to_string()).unwrap();
            keep(&data, number).unwrap();
        }
        assert!(!data.exists());
        assert_eq!(kept(&data).unwrap(), [9, 10, 11].into());
        // If the directory cannot be read, listing its abandoned data must fail. An empty list would claim that there is none.
        assert!(kept(&directory.path().join("pgdata.given-up-10/number/pgdata")).is_err());
    }
}
