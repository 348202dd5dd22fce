//! Keeps a member's WAL marks on the node's own disk, beside its notes. They change with every commit, so they are written in place, in
//! the background and at most once a second. Old marks are only less useful, and unreadable ones count as none.

use super::periodic::Periodic;
use crate::host::files;
use crate::tasks;
use pgstead_agent::wal_watch::WalWatch;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use pgstead_types::report::wal_marks::WalMarks;
use pgstead_types::{MemberId, Tick};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The damage of this much recent WAL is found only by the comparison with other members.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// One sector, which a disk writes whole.
const FILE_BYTES: usize = 512;

pub struct MarksFile {
    pub watch: WalWatch,
    path: PathBuf,
    saved: Option<WalMarks>,
    saving: Periodic<io::Result<Option<WalMarks>>>,
}

impl MarksFile {
    pub fn load(dir: &Path, member: MemberId) -> Self {
        let path = dir.join(format!("{member}.marks"));
        let saved = files::read_json::<Option<WalMarks>>(&path).ok().flatten().flatten();
        Self { watch: WalWatch::found(saved), path, saved, saving: Periodic::default() }
    }

    pub fn look(&mut self, cluster: &ClusterRecord, seen: &mut MemberReport) {
        self.watch.look(cluster, seen, Tick::now());
        match self.saving.take() {
            Some(Ok(saved)) => self.saved = saved,
            Some(Err(error)) => {
                tracing::warn!(%error, member = %seen.member, "cannot save how far the member's WAL reaches")
            }
            None => {}
        }
        let marks = self.watch.marks();
        if marks != self.saved && self.saving.is_due(SAVE_EVERY) {
            let path = self.path.clone();
            let saved = tasks::spawn_blocking(move || save(&path, marks).map(|()| marks));
            self.saving.start(None, async move { saved.await? });
        }
    }

    pub fn remove(&self) -> io::Result<()> {
        files::ensure_removed(&self.path)
    }
}

fn save(path: &Path, marks: Option<WalMarks>) -> io::Result<()> {
    let text = format!("{:FILE_BYTES$}", serde_json::to_string(&marks)?);
    let file = match pgstead_nofollow::open_to_write(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => pgstead_nofollow::create_new(path)?,
        opened => opened?,
    };
    file.write_all_at(text.as_bytes(), 0)?;
    file.sync_data()
}
