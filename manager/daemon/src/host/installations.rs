//! Decides which of the host's Postgres installations the node uses, and refuses data of another processor. The daemon does both at its start.

use super::command;
use super::config::NodeConfig;
use super::files::{Layout, read_json, write_json};
use super::kept_postgres::has_copy_of;
use anyhow::{Context, bail, ensure};
use pgstead_types::{Processor, majors};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default)]
pub struct Installations {
    /// The directory of Postgres' programs for each major version. It includes unknown versions, whose existing clusters keep running.
    pub by_major: BTreeMap<u16, PathBuf>,
    /// One sentence for each installation that new clusters do not get.
    pub passed_over: Vec<String>,
}

impl Installations {
    /// Fails if an installation that `postgres_bin` lists is a beta or does not run. Without that key, the daemon passes over such an
    /// installation, unless members have used it.
    pub fn find(config: &NodeConfig) -> anyhow::Result<Self> {
        let mut found = Self::default();
        for bin in &config.postgres_bin {
            match released_major(bin) {
                Ok(major) => {
                    found.passed_over.extend(majors::check_not_too_new(major).err());
                    found.by_major.insert(major, bin.clone());
                }
                Err(why) if config.has_searched_postgres => {
                    // A package upgrade may be half done. systemd starts the daemon again, whereas a later repair would go unnoticed.
                    ensure!(
                        !has_copy_of(&Layout::new(&config.data_dir), bin),
                        "members have used a Postgres that fails now: {why}"
                    );
                    found.passed_over.push(why);
                }
                Err(why) => bail!("postgres_bin does not point to a usable Postgres: {why}"),
            }
        }
        ensure!(!found.by_major.is_empty(), "this host has no usable Postgres: {}", found.passed_over.join("; "));
        Ok(found)
    }
}

fn released_major(bin: &Path) -> Result<u16, String> {
    let (major, version) = command::postgres_version(bin)?;
    match majors::is_release(&version) {
        true => Ok(major),
        false => Err(format!("{} has Postgres {version}, which is no release", bin.display())),
    }
}

/// Notes the processor in the data directory, and refuses a directory whose disks have come from another kind.
pub fn ensure_processor(layout: &Layout, own: &Processor) -> anyhow::Result<()> {
    let file = layout.processor();
    match read_json::<Processor>(&file).with_context(|| format!("cannot read {}", file.display()))? {
        Some(noted) if noted == *own => Ok(()),
        Some(noted) => bail!(
            "this node's data was written on the processor {noted}, and this host has {own}, so some indexes would miss rows; \
             put the disks into a host with {noted}"
        ),
        None => {
            // A full disk must not keep the daemon from starting.
            if let Err(error) = write_json(&file, own) {
                tracing::warn!(%error, "cannot note the host's processor; is the disk of data_dir full?");
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each `postgres` is a link to a shell script, because a file that was just written may still be open in another test's child.
    fn config(root: &Path, printed: &[&str], has_searched_postgres: bool) -> NodeConfig {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/host/prints-its-directory.sh");
        let postgres_bin = Vec::from_iter(printed.iter().map(|version| root.join(version)));
        for bin in &postgres_bin {
            std::fs::create_dir(bin).unwrap();
            std::os::unix::fs::symlink(script, bin.join("postgres")).unwrap();
        }
        let config = toml::from_str("name = 'a'\nhost = 'a'\ndata_dir = '/a'").unwrap();
        NodeConfig { postgres_bin, has_searched_postgres, ..config }
    }

    fn find(printed: &[&str], has_searched: bool) -> Result<Installations, String> {
        let root = tempfile::tempdir().unwrap();
        Installations::find(&config(root.path(), printed, has_searched)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_search_passes_over_a_beta_and_a_broken_server_and_names_an_unknown_version() {
        let found = find(&["17.2", "18rc1", "99.1", "broken"], true).unwrap();
        assert_eq!(Vec::from_iter(found.by_major.into_keys()), [17, 99]);
        let expected = ["18rc1, which is no release", "does not know Postgres 99", "contains no version"];
        assert_eq!(found.passed_over.len(), expected.len());
        for (said, expected) in found.passed_over.iter().zip(expected) {
            assert!(said.contains(expected), "{said}");
        }
        assert!(find(&["15.18", "18.6"], true).unwrap().passed_over.is_empty());
    }

    #[test]
    fn a_named_beta_and_a_host_with_nothing_else_are_refused() {
        assert!(find(&["17.2", "19beta3"], false).unwrap_err().starts_with("postgres_bin does not"));
        assert!(find(&["19beta3"], true).unwrap_err().starts_with("this host has no usable Postgres"));
    }

    #[test]
    fn a_broken_server_that_members_have_used_is_not_passed_over() {
        let root = tempfile::tempdir().unwrap();
        let config = NodeConfig { data_dir: root.path().join("d"), ..config(root.path(), &["17.2", "broken"], true) };
        let find_with_copy_of = |name: &str| {
            let (copy, bin) = (Layout::new(&config.data_dir).kept_postgres().join("16.1"), root.path().join(name));
            let bin = bin.canonicalize().unwrap();
            let note = serde_json::json!({ "version": "16.1", "bin": bin, "share": "", "library": "", "modified": [] });
            std::fs::create_dir_all(&copy).unwrap();
            std::fs::write(copy.join("copied.json"), note.to_string()).unwrap();
            Installations::find(&config).map_err(|error| error.to_string())
        };
        assert_eq!(find_with_copy_of("17.2").unwrap().passed_over.len(), 1);
        assert!(find_with_copy_of("broken").unwrap_err().starts_with("members have used a Postgres that fails now"));
    }

    #[test]
    fn disks_from_another_processor_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let start = |own| ensure_processor(&Layout::new(root.path()), &own).map_err(|error| error.to_string());
        assert_eq!([start(Processor::X86_64), start(Processor::X86_64)], [Ok(()), Ok(())]);
        assert!(start(Processor::AARCH64).unwrap_err().ends_with("into a host with x86_64"));
    }
}
