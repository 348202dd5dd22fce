//! Finds and removes settings that were changed outside the spec. Postgres 15 and 16 cannot refuse `ALTER SYSTEM`, and its
//! file wins over `postgresql.conf`. The daemon reports what was found; the controller decides what follows.

use super::sync_standby_names;
use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::applied_config::{Applied, SyncNames};
use crate::instance::{Instance, InstanceError};
use crate::user::RunAs;
use pgstead_types::settings::Overrides;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::PoisonError;

/// The file that `ALTER SYSTEM` writes, in the data directory.
const AUTO_CONF: &str = "postgresql.auto.conf";
/// Holds the file until its names are saved. Base backups leave out files with this prefix.
const SET_ASIDE: &str = "pgsql_tmp.auto.conf";

const SYNC_NAMES: &str = "synchronous_standby_names";

/// The settings that pgstead passes on the postmaster's command line, so that no configuration file can override them. Roles and sessions
/// can still set `synchronous_commit`.
const PINNED: [(&str, &str); 4] =
    [("fsync", "on"), ("full_page_writes", "on"), ("synchronous_commit", "on"), ("restart_after_crash", "off")];

/// Postgres' limit for the name of a setting.
const NAME_BYTES_MAX: usize = 63;

/// Whether a postmaster may be running on the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Server {
    Running,
    Stopped,
}

pub(crate) fn pinned_arguments() -> impl Iterator<Item = String> {
    PINNED.into_iter().flat_map(|(name, value)| ["-c".to_string(), format!("{name}={value}")])
}

fn names_in(text: &str) -> BTreeSet<String> {
    let name = |line: &str| -> String {
        let letters = line.trim_start().chars().take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
        letters.take(NAME_BYTES_MAX).map(|c| c.to_ascii_lowercase()).collect()
    };
    text.lines().map(name).filter(|name| !name.is_empty()).collect()
}

/// The names of the settings in a file, or `None` if the file is empty or missing.
fn names_in_file(path: &Path) -> Option<BTreeSet<String>> {
    match atomic_files::read_plain(path) {
        Ok(bytes) if bytes.is_empty() => None,
        Ok(bytes) => Some(names_in(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        // The file is unreadable, for example because it is a symlink. Postgres follows symlinks, so any setting may have been overridden.
        Err(_) => Some(BTreeSet::new()),
    }
}

/// Moves `postgresql.auto.conf` away unless it is empty, and returns its names. `ALTER SYSTEM` may replace the file at any moment, so only
/// a file that has been moved is known to be the one that was read.
fn set_aside(data_dir: &Path, owner: RunAs) -> io::Result<Option<BTreeSet<String>>> {
    let (path, aside) = (data_dir.join(AUTO_CONF), data_dir.join(SET_ASIDE));
    if names_in_file(&aside).is_none() && names_in_file(&path).is_some() {
        // `ALTER SYSTEM` opens its new file again to fsync it, and fails if the name is gone. So an empty file takes the name in the same
        // step. A full disk, or a file system without that exchange, must not keep the override in place.
        atomic_files::replace(&aside, b"", owner, Survives::Processes)
            .and_then(|()| pgstead_nofollow::exchange(&path, &aside))
            .or_else(|_| pgstead_nofollow::rename(&path, &aside))?;
    }
    Ok(names_in_file(&aside))
}

/// Removes what was set aside. An empty `postgresql.auto.conf` takes its old place, unless that name exists.
fn discard(data_dir: &Path, owner: RunAs) -> io::Result<()> {
    let aside = data_dir.join(SET_ASIDE);
    atomic_files::replace(&aside, b"", owner, Survives::Processes)?;
    match pgstead_nofollow::hard_link(&aside, data_dir.join(AUTO_CONF)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => atomic_files::remove(&aside).map(drop),
    }
}

/// True if overriding the named settings can change when a commit is acknowledged. An empty list means that any setting may have been set
/// and reset. `synchronous_commit` counts because older pgstead builds did not fix its value on the postmaster's command line.
fn affect_commits(names: &BTreeSet<String>) -> bool {
    let affects = |name: &String| name == SYNC_NAMES || name == "synchronous_commit" || name.starts_with("include");
    names.is_empty() || names.iter().any(affects)
}

impl Instance {
    /// Empties `postgresql.auto.conf`, and keeps its names for [`Instance::overrides`]. Afterwards the configuration counts as
    /// not loaded, so the next steps reload it.
    pub async fn remove_overrides(&self, server: Server) -> Result<(), InstanceError> {
        let _removing = self.removing_overrides.lock().await;
        let (data_dir, owner) = (self.config().data_dir.clone(), self.config().owner());
        let path = data_dir.join(AUTO_CONF);
        // The first round may only find what an interrupted call has set aside.
        for _ in 0..2 {
            let (taken_in, emptied_in) = (data_dir.clone(), data_dir.clone());
            let Some(names) = on_disk("empty", &path, move || set_aside(&taken_in, owner)).await? else { break };
            // While Postgres is stopped, a `postgresql.auto.conf` with only comments is no override, because `initdb` leaves such a file.
            // Every start of Postgres empties the file.
            if server == Server::Running || !names.is_empty() {
                self.note_overrides(names)?;
            }
            on_disk("empty", &path, move || discard(&emptied_in, owner)).await?;
        }
        Ok(())
    }

    /// The `ALTER SYSTEM` settings that pgstead has removed since the last call of [`Instance::forget_overrides`].
    pub fn overrides(&self) -> Option<Overrides> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).overrides.clone()
    }

    /// Clears the list of removed `ALTER SYSTEM` settings, after the caller has saved that list. A list that has grown since then stays.
    pub fn forget_overrides(&self, saved: &Overrides) -> Result<(), InstanceError> {
        self.change_applied(|applied| drop(applied.overrides.take_if(|listed| listed == saved)))
    }

    fn note_overrides(&self, names: BTreeSet<String>) -> Result<(), InstanceError> {
        self.change_applied(|applied| {
            let waits = matches!(&applied.wanted.sync_names, SyncNames::Set(set) if set.needed > 0);
            // Generation 0 means an empty run directory, as after a reboot. This member may then have been the leader, so assume that it
            // was.
            let may_have_led = waits || applied.generation == 0;
            let commits_at_risk = may_have_led && affect_commits(&names);
            applied.set_overridden |= waits && commits_at_risk;
            applied.presented = None;
            applied.overrides.get_or_insert_default().merge(Overrides { names, commits_at_risk });
        })
    }

    /// True if a session has the `synchronous_standby_names` that pgstead wrote last.
    pub(crate) async fn runs_wanted_set(&self, sql: &Sql) -> Result<bool, InstanceError> {
        let running = sql.value("read the sync set", "SHOW synchronous_standby_names").await?;
        Ok(running.unwrap_or_default() == sync_standby_names::render(&self.wanted().sync_names))
    }

    /// True if the sync set was overridden outside pgstead, as by `ALTER SYSTEM`. It is then unknown which set each WAL sender uses, so the
    /// caller must apply the whole set again. The caller must hold the lock `changing`.
    pub(crate) async fn begin_set_repair(&self, sql: &Sql) -> Result<bool, InstanceError> {
        self.remove_overrides(Server::Running).await?;
        if self.applied().sync_set().is_some() && !self.runs_wanted_set(sql).await? {
            self.note_overrides([SYNC_NAMES.to_string()].into())?;
            self.change_applied(|applied| applied.set_overridden = true)?;
        }
        if !self.applied().set_overridden {
            return Ok(false);
        }
        self.change_applied(|applied| (applied.set_overridden, applied.senders_pending) = (false, true))?;
        Ok(true)
    }

    fn change_applied(&self, change: impl FnOnce(&mut Applied)) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut applied);
        applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_are_taken_from_the_file() {
        let names = names_in("# Do not edit\nwork_mem = '9MB'\n  Primary_Conninfo 'password=secret'\n\na.b=1\n");
        assert_eq!(Vec::from_iter(&names), ["a.b", "primary_conninfo", "work_mem"]);
        assert!(!affect_commits(&names));
    }

    #[test]
    fn a_file_that_is_written_after_another_was_set_aside_is_found_too() {
        let data = tempfile::tempdir().unwrap();
        let (path, owner) = (data.path().join(AUTO_CONF), RunAs::myself());
        pgstead_nofollow::write(&path, "work_mem = '9MB'\n").unwrap();
        assert_eq!(set_aside(data.path(), owner).unwrap(), Some(names_in("work_mem")));
        pgstead_nofollow::write(&path, "jit = off\n").unwrap();
        for name in ["work_mem", "jit"] {
            assert_eq!(set_aside(data.path(), owner).unwrap(), Some(names_in(name)));
            discard(data.path(), owner).unwrap();
        }
        assert_eq!(set_aside(data.path(), owner).unwrap(), None);
        assert_eq!(pgstead_nofollow::read(&path).unwrap(), b"");
    }

    #[test]
    fn the_name_of_the_file_is_never_missing() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(AUTO_CONF);
        pgstead_nofollow::write(&path, "work_mem = '9MB'\n").unwrap();
        assert_eq!(set_aside(data.path(), RunAs::myself()).unwrap(), Some(names_in("work_mem")));
        assert_eq!(pgstead_nofollow::read(&path).unwrap(), b"");
    }

    #[test]
    fn an_override_is_set_aside_although_no_empty_file_can_be_made() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(AUTO_CONF);
        pgstead_nofollow::write(&path, "work_mem = '9MB'\n").unwrap();
        pgstead_nofollow::create_dir(data.path().join(format!("{SET_ASIDE}.new"))).unwrap();
        assert_eq!(set_aside(data.path(), RunAs::myself()).unwrap(), Some(names_in("work_mem")));
        assert_eq!(names_in_file(&path), None);
    }

    #[test]
    fn a_file_that_hides_its_settings_may_have_affected_commits() {
        for text in ["# Do not edit\n", "include 'other.conf'\n", "synchronous_standby_names = ''\n"] {
            assert!(affect_commits(&names_in(text)), "{text}");
        }
    }
}
