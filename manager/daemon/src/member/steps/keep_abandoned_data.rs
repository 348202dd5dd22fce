//! Keeps a data directory that returned after a forced failover or the loss of its node had declared it lost. It may hold commits that no
//! other member has. The last few such incarnations stay beside the member's data, until an operator removes them or the cluster is
//! deleted.

use pgstead_nofollow as fs;
use pgstead_types::{Finding, Incarnation};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// How many old data directories a member keeps after they were declared lost and then returned. Each is as large as the database.
const KEPT_MAX: usize = 2;

const BETWEEN: &str = ".given-up-";

/// Renames the data directory to make way for a new copy. Deletes the oldest abandoned directory first if there are too many.
pub fn keep(data_dir: &Path, incarnation: Incarnation) -> io::Result<()> {
    let mut kept = kept(data_dir)?;
    while kept.len() >= KEPT_MAX {
        fs::remove_dir_all(kept.remove(0).1)?;
    }
    let mut name = data_dir.file_name().unwrap_or_default().to_os_string();
    name.push(format!("{BETWEEN}{}", incarnation.number));
    let target = data_dir.with_file_name(name);
    match fs::remove_dir_all(&target) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    fs::rename(data_dir, target)
}

/// The abandoned data directories with their incarnation numbers, oldest first.
fn kept(data_dir: &Path) -> io::Result<Vec<(u32, PathBuf)>> {
    let (Some(directory), Some(name)) = (data_dir.parent(), data_dir.file_name().and_then(|name| name.to_str())) else {
        return Ok(Vec::new());
    };
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?.collect::<io::Result<Vec<_>>>()?,
    };
    let number_of = |entry: &fs::DirEntry| {
        let found = entry.file_name();
        found.to_str()?.strip_prefix(name)?.strip_prefix(BETWEEN)?.parse().ok()
    };
    let mut kept: Vec<(u32, PathBuf)> =
        entries.iter().filter_map(|entry| Some((number_of(entry)?, entry.path()))).collect();
    kept.sort();
    Ok(kept)
}

/// The numbers of the abandoned incarnations that are kept. An unreadable directory is an error, because it may contain some.
pub fn incarnations(data_dir: &Path) -> io::Result<BTreeSet<u32>> {
    Ok(kept(data_dir)?.into_iter().map(|(number, _)| number).collect())
}

/// Whether the member's data directory is on this volume and the volume is present. Otherwise, finding no abandoned data beside that
/// directory does not prove that the volume has none.
pub fn is_on_volume(volume: &Path, data_dir: &Path) -> bool {
    data_dir.starts_with(volume) && volume.is_dir()
}

/// Returns a finding that tells the operator where a member's abandoned data directories are kept. If `own` is set, the member is being
/// removed, and its current data directory is listed too.
pub fn finding(data_dir: &Path, name: &str, own: bool) -> Option<Finding> {
    let kept = kept(data_dir).unwrap_or_default().into_iter().map(|(_, path)| path);
    let paths: Vec<String> = kept.chain(own.then(|| data_dir.into())).map(|path| path.display().to_string()).collect();
    (!paths.is_empty()).then(|| {
        let text = format!(
            "abandoned data of {name} is kept in {}: remove it when it is no longer needed",
            paths.join(" and ")
        );
        Finding::info("data_kept", text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    #[test]
    fn the_last_incarnations_are_kept_and_reported() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("pgdata");
        assert_eq!((finding(&data, "app-1", false), incarnations(&data).unwrap()), (None, [].into()));
        for number in [9, 10, 11] {
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join("number"), number.to_string()).unwrap();
            keep(&data, Incarnation { member: MemberId::from_u128(1), number }).unwrap();
        }
        assert!(!data.exists());
        let numbers: Vec<u32> = kept(&data).unwrap().into_iter().map(|(number, _)| number).collect();
        assert_eq!(numbers, [10, 11]);
        assert_eq!(incarnations(&data).unwrap(), [10, 11].into());
        assert!(is_on_volume(directory.path(), &data) && !is_on_volume(&directory.path().join("another"), &data));
        let unmounted = directory.path().join("unmounted");
        assert!(!is_on_volume(&unmounted, &unmounted.join("pgdata")));
        // If the directory cannot be read, listing its abandoned data must fail. An empty list would claim that there is none.
        assert!(incarnations(&directory.path().join("pgdata.given-up-10/number/pgdata")).is_err());
        let told = finding(&data, "app-1", false).unwrap();
        assert!(told.message.contains("pgdata.given-up-11") && !told.message.contains("pgdata:"), "{told}");
        assert!(finding(&data, "app-1", true).unwrap().message.contains("pgdata:"));
    }
}
