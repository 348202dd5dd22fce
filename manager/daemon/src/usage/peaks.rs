//! Keeps the half-hour peaks of eight days: one file of 6 KiB for each cluster, with a slot for each half hour.
//! Writes are not synced. A slot never spans two sectors, so a crash cannot tear it.

use super::averages::LONG;
use crate::host::files::ensure_dir;
use crate::tasks;
use futures::FutureExt;
use pgstead_types::resources::{HalfHour, Peak};
use pgstead_types::{ClusterId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::task::JoinHandle;

const SLOTS: u32 = 8 * HalfHour::DAY;
const SLOT_BYTES: usize = 16;
const UNKNOWN: u32 = u32::MAX;

type Precedents = BTreeMap<ClusterId, Vec<Peak>>;

fn offset(at: HalfHour) -> u64 {
    u64::from(at.0 % SLOTS) * SLOT_BYTES as u64
}

fn read_slot(file: &File, at: HalfHour) -> Option<Peak> {
    let mut slot = [[0; 4]; 4];
    file.read_exact_at(slot.as_flattened_mut(), offset(at)).ok()?;
    let [stored, cpu, standbys_cpu, sessions] = slot.map(u32::from_be_bytes).map(|n| (n != UNKNOWN).then_some(n));
    (stored == Some(at.0)).then(|| Peak::from((at, cpu, standbys_cpu, sessions)))
}

/// Raises the stored peak, so a restart of the daemon lowers none.
fn save(directory: &Path, cluster: ClusterId, peak: Peak) -> io::Result<()> {
    ensure_dir(directory, 0o700)?;
    let path = directory.join(cluster.to_string());
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    let (at, cpu, standbys_cpu, sessions) = peak.raised_to(read_slot(&file, peak.at).unwrap_or_default()).into();
    let slot = [Some(peak.at.0), cpu, standbys_cpu, sessions].map(|n| n.unwrap_or(UNKNOWN).to_be_bytes());
    file.write_all_at(slot.as_flattened(), offset(at))
}

fn load(directory: &Path, cluster: ClusterId, now: HalfHour) -> Vec<Peak> {
    let Ok(file) = File::open(directory.join(cluster.to_string())) else { return Vec::new() };
    now.precedents().filter_map(|at| read_slot(&file, at)).collect()
}

/// Removes the files that were last written more than eight days ago.
fn prune(directory: &Path, now: HalfHour) -> io::Result<()> {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let written = HalfHour::of(WallTime(entry.metadata()?.mtime().saturating_mul(1000)));
        if now.0.saturating_sub(written.0) > SLOTS {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[derive(Default)]
pub struct Peaks {
    directory: PathBuf,
    unsaved: BTreeMap<ClusterId, Peak>,
    precedents: Precedents,
    /// The time and the arguments of the last access to the disk.
    last: Option<(Tick, HalfHour, BTreeSet<ClusterId>)>,
    /// No further access starts until this one ends, and no measurement waits for it.
    access: Option<JoinHandle<Precedents>>,
}

impl Peaks {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, ..Self::default() }
    }

    pub fn note(&mut self, cluster: ClusterId, seen: Peak) {
        let held = self.unsaved.entry(cluster).or_insert(seen);
        *held = if held.at == seen.at { held.raised_to(seen) } else { seen };
    }

    pub fn precedents_of(&self, cluster: ClusterId) -> Vec<Peak> {
        self.precedents.get(&cluster).cloned().unwrap_or_default()
    }

    /// Saves the noted peaks and loads the precedents of `wanted`, if that is due. Call it before noting the peaks of `now`.
    pub fn keep_up(&mut self, now: HalfHour, wanted: BTreeSet<ClusterId>) {
        if let Some(access) = &mut self.access {
            let Some(loaded) = access.now_or_never() else { return };
            (self.precedents, self.access) = (loaded.unwrap_or_default(), None);
        }
        let tick = Tick::now();
        if self.last.as_ref().is_some_and(|(at, then, had)| tick.since(*at) < LONG && *then == now && *had == wanted) {
            return;
        }
        self.last = Some((tick, now, wanted.clone()));
        let (directory, unsaved) = (self.directory.clone(), std::mem::take(&mut self.unsaved));
        self.access = Some(tasks::spawn_blocking(move || {
            let saved = unsaved.into_iter().try_for_each(|(cluster, peak)| save(&directory, cluster, peak));
            if let Err(error) = saved.and(prune(&directory, now)) {
                tracing::warn!(%error, directory = %directory.display(), "cannot save the peaks; forecasts will lack them");
            }
            wanted.into_iter().map(|cluster| (cluster, load(&directory, cluster, now))).collect()
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::resources::Cpus;

    fn peak(at: u32, cpu: u32) -> Peak {
        Peak { at: HalfHour(at), cpu: Some(Cpus(cpu)), ..Peak::default() }
    }

    #[test]
    fn a_file_keeps_eight_days_and_goes_when_they_are_over() {
        let (directory, app) = (tempfile::tempdir().unwrap(), ClusterId::from_u128(1));
        let (directory, now) = (directory.path(), HalfHour::of(WallTime::now()).0);
        for at in (now - 1000..now).filter(|at| *at != now - 47) {
            save(directory, app, peak(at, now - at)).unwrap();
            save(directory, app, peak(at, 0)).unwrap();
        }
        prune(directory, HalfHour(now)).unwrap();
        assert_eq!(load(directory, app, HalfHour(now)), [336, 335, 334, 48, 46].map(|ago| peak(now - ago, ago)));
        assert_eq!(directory.join(app.to_string()).metadata().unwrap().len(), 6144);
        prune(directory, HalfHour(now + SLOTS + 2)).unwrap();
        assert_eq!(load(directory, app, HalfHour(now)), []);
    }

    #[tokio::test]
    async fn the_highest_value_of_a_half_hour_returns_a_day_later() {
        let (directory, app) = (tempfile::tempdir().unwrap(), ClusterId::from_u128(1));
        let mut peaks = Peaks::new(directory.path().join("peaks"));
        for cpu in [100, 900, 200] {
            peaks.note(app, peak(5000, cpu));
        }
        while peaks.last.is_none() || peaks.access.is_some() {
            peaks.keep_up(HalfHour(5048), [app].into());
            tokio::task::yield_now().await;
        }
        assert_eq!(peaks.precedents_of(app), [peak(5000, 900)]);
    }
}
