//! A worker's excerpt on disk: one line of JSON with the excerpt, and then one for each later update.

use crate::host::files;
use anyhow::Context;
use pgstead_types::RecoveryId;
use pgstead_types::record::excerpt::{UnusableUpdate, Update};
use pgstead_types::record::{FORM, Record};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The file is written again when its updates are larger than its first line, and than this.
const UPDATES_BYTES_MIN: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct SavedExcerpt {
    pub path: PathBuf,
    recovery: Option<RecoveryId>,
    /// How much may be appended. It is 0 unless the file is known to end with the node's excerpt.
    room_bytes: usize,
}

/// The saved excerpt, and the recovery of the record that it belongs to.
pub fn load(path: &Path) -> anyhow::Result<Option<(Option<RecoveryId>, Record)>> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let mut lines = bytes.split_inclusive(|byte| *byte == b'\n').peekable();
    // The parser's message could quote a secret.
    let first = lines.next().and_then(|line| serde_json::from_slice(line).ok());
    let (recovery, mut excerpt): (_, Record) = first.context("its first line is damaged")?;
    anyhow::ensure!(excerpt.form <= FORM, UnusableUpdate::NewerFormat(excerpt.form));
    while let Some(line) = lines.next() {
        let Ok(updates) = serde_json::from_slice::<Vec<Update>>(line) else {
            // A crash may cut the last line short. The node has not used that line, because its sync never returned.
            anyhow::ensure!(lines.peek().is_none(), "the line after revision {} is damaged", excerpt.revision);
            break;
        };
        excerpt = updates.iter().try_fold(excerpt, |held, update| held.updated(update))?;
    }
    Ok(Some((recovery, excerpt)))
}

impl SavedExcerpt {
    pub fn new(path: PathBuf, recovery: Option<RecoveryId>) -> Self {
        Self { path, recovery, room_bytes: 0 }
    }

    /// Applies `updates` to `held`. The result is durable when this returns.
    pub fn advance(&mut self, held: &Record, updates: &[Update]) -> anyhow::Result<Record> {
        let next = updates.iter().try_fold(held.clone(), |held, update| held.updated(update))?;
        // The secrets of a cluster that has left this node must leave the file too.
        let brought = updates.iter().flat_map(|update| &update.own).flat_map(|own| &own.held);
        let keeps_all = held.clusters.keys().chain(brought).all(|id| next.clusters.contains_key(id));
        let appended = line(&updates)?;
        self.room_bytes = match std::mem::take(&mut self.room_bytes).checked_sub(appended.len()) {
            Some(left) if held.is_excerpt() && keeps_all => {
                let mut file = OpenOptions::new().append(true).open(&self.path)?;
                file.write_all(&appended)?;
                file.sync_data()?;
                left
            }
            _ => {
                let whole = line(&(self.recovery, &next))?;
                files::write_durably(&self.path, &whole)?;
                whole.len().max(UPDATES_BYTES_MIN)
            }
        };
        Ok(next)
    }
}

fn line(of: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec(of)?;
    bytes.push(b'\n');
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::record::excerpt::{Feed, Subscription};
    use std::sync::Arc;

    fn whole(record: &Record) -> Update {
        let feed = Feed::new(Arc::new(record.clone()));
        let (_, own) = feed.subscribe(pgstead_api::fake::node(1), &Subscription::default());
        Update { common: vec![feed.whole_common()], own: Some(own), mark: feed.mark(Default::default()) }
    }

    #[test]
    fn a_torn_last_line_is_ignored_other_damage_is_refused_and_a_former_cluster_is_erased() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("excerpt.jsonl");
        let (mut saved, mut record) = (SavedExcerpt::new(path.clone(), None), pgstead_api::fake::record());
        let mut states = vec![Record::default()];
        for _ in 0..3 {
            record.revision += 1;
            states.push(saved.advance(states.last().unwrap(), &[whole(&record)]).unwrap());
        }
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.lines().count() == 3 && text.contains("cluster-key") && !text.contains("deployment-key"));
        assert_eq!(load(&path).unwrap().unwrap().1, states[3]);
        std::fs::write(&path, &text[..text.len() - 9]).unwrap();
        assert_eq!(load(&path).unwrap().unwrap().1, states[2]);
        std::fs::write(&path, text.replacen('\n', "\n?", 1)).unwrap();
        assert!(load(&path).is_err());

        record.clusters.clear();
        saved.advance(&states[3], &[whole(&record)]).unwrap();
        assert!(!std::fs::read_to_string(&path).unwrap().contains("cluster-key"));
    }
}
