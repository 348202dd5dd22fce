//! Upgrades another copy of the sealed data with the head's delta. The copy's own table files are linked into the new data directory.

use super::delta::{Delta, Manifest};
use super::outcome::UpgradeError;
use super::seal::check_end;
use super::table_files::{Listing, relation_of};
use super::workspace::{Converted, NewVersion, clear_workspace, exchange_directories};
use crate::instance::copy::checksums::set_checksums;
use crate::instance::data_directory::create_data_directory;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::disk::sync::sync_all;
use crate::instance::wal::timelines;
use crate::instance::wal::wal_directory::link_wal_directory;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

impl Instance {
    /// Stops this standby at the delta's seal and converts its data. Afterwards the configuration names the new version, and Postgres is
    /// down. A refusal leaves the old data as it is.
    pub async fn apply_delta(&self, new: &NewVersion, delta: &Path, sha256: &str) -> Result<Converted, UpgradeError> {
        match self.earlier_conversion(new).await? {
            Some(converted) if converted.delta_sha256 == sha256 => return Ok(converted),
            Some(_) => return Err(bad("the data has taken those of another upgrade".to_string())),
            None => {}
        }
        let (delta, seal, converted) = self.open_delta(new, delta, sha256).await?;
        self.stop_at_seal(seal).await?;
        stage(&self.config(), new, delta).await?;
        self.adopt_staged(new, &converted).await?;
        Ok(converted)
    }

    /// Converts a restore that [`Instance::replay_restored`] has replayed to the end of the seal. The data stays marked as unfinished, so
    /// that the caller can replay the new cluster's WAL.
    pub async fn apply_delta_to_restored(
        &self,
        new: &NewVersion,
        delta: &Path,
        sha256: &str,
    ) -> Result<Converted, UpgradeError> {
        let config = self.config();
        self.must_be_down().await?;
        let (delta, seal, converted) = self.open_delta(new, delta, sha256).await?;
        let (pg_wal, control) = (config.pg_wal(), self.control_data().await?);
        let stopped = control.clean_stop().ok_or(UpgradeError::Interrupted)?;
        let fork = on_disk("read", &config.pg_wal(), move || timelines::read_fork(&pg_wal, stopped.timeline)).await?;
        check_end(fork.filter(|fork| fork.parent == seal.timeline).map(|fork| fork.at).unwrap_or_default(), seal)?;
        stage(&config, new, delta).await?;
        exchange_directories(&config).await?;
        self.set_config(config.of_version(new));
        clear_workspace(&config).await?;
        Ok(converted)
    }

    async fn open_delta(
        &self,
        new: &NewVersion,
        path: &Path,
        sha256: &str,
    ) -> Result<(Delta, CleanStop, Converted), UpgradeError> {
        let (file, expected) = (path.to_path_buf(), sha256.to_string());
        let delta = match on_disk("read", path, move || Delta::open(&file, &expected)).await {
            Err(InstanceError::File { error, .. }) if error.kind() == ErrorKind::InvalidData => {
                return Err(bad(error.to_string()));
            }
            opened => opened?,
        };
        let Manifest { old_system_identifier: old, seal, major, system_identifier, start, .. } = &delta.manifest;
        let own = self.system_identifier().await?;
        if (old, *major) != (&own, new.major) {
            return Err(bad(format!("they take system {old} to Postgres {major}, expected {own} and {}", new.major)));
        }
        let seal = seal.ok_or_else(|| bad("they come from a rehearsal".to_string()))?;
        let converted = Converted {
            major: *major,
            system_identifier: system_identifier.clone(),
            delta_sha256: sha256.to_string(),
            delta_bytes: delta.bytes,
            start: *start,
        };
        Ok((delta, seal, converted))
    }
}

fn bad(why: String) -> UpgradeError {
    UpgradeError::BadDelta { why }
}

/// Builds and syncs the new data directory beside the old one.
async fn stage(config: &InstanceConfig, new: &NewVersion, mut delta: Delta) -> Result<(), UpgradeError> {
    let (staged, data_dir) = (config.staged(new), config.data_dir.clone());
    let old = on_disk("list", &config.data_dir, move || Listing::of(&data_dir)).await?;
    let is_linked = |path: &str| relation_of(path).is_some_and(|relation| delta.manifest.linked.contains(relation));
    // This copy may have other forks and segments of a relation than the head had.
    let files = old.by_new_path(&delta.manifest.directories).into_iter().filter(|(new, _)| is_linked(new));
    let links: BTreeMap<String, String> = files.map(|(new, (old, _))| (new.into_owned(), old.to_string())).collect();
    if let Some(missing) = delta.manifest.linked.iter().find(|relation| !links.contains_key(*relation)) {
        return Err(bad(format!("they need the file {missing}, which this copy of the data lacks")));
    }
    clear_workspace(config).await?;
    create_data_directory(&staged).await?;
    link_wal_directory(&staged).await?;
    let data_dir = config.data_dir.clone();
    let build = move || {
        delta.unpack(&staged.data_dir, staged.owner())?;
        let Manifest { files, directories, .. } = &delta.manifest;
        for (new, old) in &links {
            fs::hard_link(data_dir.join(old), staged.data_dir.join(new))?;
        }
        sync_all(&staged.data_dir, &files.keys().collect::<Vec<_>>(), directories)
    };
    on_disk("write the upgraded data to", &config.staging_dir(), build).await?;
    // The control file is the head's, and the linked pages are this copy's.
    let staged = config.staged(new);
    if !ControlData::read(config).await?.has_checksums && ControlData::read(&staged).await?.has_checksums {
        set_checksums(&staged, false, &|_| {}).await?;
    }
    Ok(())
}
