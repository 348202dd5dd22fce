//! Tracks a standby's copies of logical slots in a file beside the data directory, for Postgres 15 and 16. After a promotion, it drops the
//! copies that may be incomplete before consumers are admitted.

use super::advance::slots_in;
use super::readiness::{TrackedCopies, logical_slots};
use super::state_file::{self, SlotState};
use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::slot_copies_file::{may_have_copies, slot_copies_path};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::Tick;
use pgstead_types::report::Upstream;
use pgstead_types::slots::{SlotKind, SlotSeen};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::PoisonError;
use std::time::Duration;

/// How long dropping incomplete copies may take. Consumers and the member's next step wait for it. After a timeout, a later call retries.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(1);

/// Reads all slots in `pg_replslot`. The state is `None` for a slot that is not a valid, persistent logical slot.
pub(crate) fn slots_on_disk(config: &InstanceConfig) -> io::Result<BTreeMap<String, Option<SlotState>>> {
    let mut slots = BTreeMap::new();
    for entry in fs::read_dir(config.data_dir.join("pg_replslot"))? {
        let entry = entry?;
        let Some(name) = entry.file_name().to_str().map(str::to_string) else { continue };
        if !state_file::is_slot_name(&name) {
            continue;
        }
        let state = match entry.file_type()?.is_dir() {
            true => atomic_files::read_plain(&entry.path().join("state")).ok(),
            false => None,
        };
        let state = state.and_then(|state| SlotState::parse(&state)).filter(|state| state.name == name);
        slots.insert(name, state);
    }
    Ok(slots)
}

/// Tracks every logical slot on disk as left over from this member's time as leader, and so as not ready.
fn found(config: &InstanceConfig) -> io::Result<TrackedCopies> {
    let logical = slots_on_disk(config)?.into_iter().filter(|(_, state)| state.is_some());
    Ok(TrackedCopies::found(config.incarnation, logical.map(|(name, _)| name)))
}

impl Instance {
    /// Records that this member starts to follow the upstream `of`. It will replay that leader's removal of catalog rows, so its copies of
    /// logical slots stop being ready for a failover unless the upstream is unchanged. Slots that users create on it later are not tracked.
    pub(crate) async fn note_follows(&self, of: Upstream, is_head: bool) -> Result<(), InstanceError> {
        if !self.applied().copies_logical_slots(self.config().major) {
            return Ok(());
        }
        let _noting = self.copies.lock().await;
        if is_head && read_tracked_copies(&self.config())?.is_some_and(|note| note.is_adopted) {
            return Ok(());
        }
        self.note_under(of).await.map(drop)
    }

    /// Records `of` as the current upstream in the file that tracks copies of logical slots. The caller must hold the `copies` lock.
    async fn note_under(&self, of: Upstream) -> Result<TrackedCopies, InstanceError> {
        let next = tracked_copies_under(&self.config(), of)?;
        if read_tracked_copies(&self.config())?.as_ref() != Some(&next) {
            write_tracked_copies(&self.config(), next.clone()).await?;
        }
        Ok(next)
    }

    /// The state of this standby's copies of logical slots. `None` if its upstream is not `of`, or if pgstead does not copy slots to it.
    pub(crate) async fn copies_under(&self, of: Upstream) -> Result<Option<TrackedCopies>, InstanceError> {
        let follows = || self.applied().upstream() == Some(of);
        if !self.applied().copies_logical_slots(self.config().major) || !follows() {
            return Ok(None);
        }
        let _noting = self.copies.lock().await;
        // The tracking file may be missing if an older daemon started this Postgres, so create it if needed.
        if follows() { self.note_under(of).await.map(Some) } else { Ok(None) }
    }

    /// Records the logical slots that are about to be copied from the leader as not yet ready for a failover.
    pub(crate) async fn note_made(&self, of: Upstream, names: &[String]) -> Result<(), InstanceError> {
        let _noting = self.copies.lock().await;
        let mut note = tracked_copies_under(&self.config(), of)?;
        note.copies.extend(names.iter().map(|name| (name.clone(), Default::default())));
        write_tracked_copies(&self.config(), note).await
    }

    /// Saves which copies of logical slots are ready for a failover, unless the member has changed its upstream since they were checked.
    pub(crate) async fn save_readiness(&self, of: Upstream, note: TrackedCopies) -> Result<(), InstanceError> {
        let _noting = self.copies.lock().await;
        let held = read_tracked_copies(&self.config())?.filter(|held| held.life == note.life && held.of == Some(of));
        if held.is_none_or(|held| held == note) { Ok(()) } else { write_tracked_copies(&self.config(), note).await }
    }

    /// On a new leader, drops the copies of slots that may be incomplete, so that their consumers get an error instead of missing changes.
    /// The other copies become ordinary slots.
    async fn settle_copies(&self) -> Result<(), InstanceError> {
        let _noting = self.copies.lock().await;
        let begun = Tick::now();
        let too_slow = |_| InstanceError::NotInEffect {
            what: "possibly incomplete copies of slots still exist".to_string(),
            waited: Tick::now().since(begun),
        };
        if let Some(note) = read_tracked_copies(&self.config())? {
            tokio::time::timeout(SETTLE_TIME_MAX, self.drop_incomplete(&note)).await.map_err(too_slow)??;
        }
        let path = slot_copies_path(&self.config());
        on_disk("remove", &path.clone(), move || {
            atomic_files::remove(&path).and_then(|_| atomic_files::sync_parent(&path))
        })
        .await
    }

    /// Drops the copies of logical slots that could make a consumer miss changes, and repeats until none is left.
    async fn drop_incomplete(&self, note: &TrackedCopies) -> Result<(), InstanceError> {
        let doing = "drop incomplete copies of slots";
        let listed = logical_slots(self.config().major);
        let mut told = BTreeSet::new();
        loop {
            let there = slots_in(self.query_briefly(doing, &listed).await?)?;
            let incomplete: Vec<String> = there
                .into_iter()
                .filter(|slot| note.may_be_incomplete(&slot.name, slot.confirmed))
                .map(|slot| slot.name)
                .collect();
            if incomplete.is_empty() {
                return Ok(());
            }
            for name in incomplete.iter().filter(|name| told.insert((*name).clone())) {
                tracing::warn!(slot = %name, "the slot's copy was incomplete when this member was promoted, and is dropped: its consumer \
                     must start over");
            }
            let names = incomplete.iter().map(|name| format!("'{name}'")).collect::<Vec<_>>().join(", ");
            // First terminate any backend that is still advancing one of these slot copies, because an active slot cannot be dropped.
            let text = format!(
                "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name IN ({names}) AND active; \
                 SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ({names}) AND NOT active"
            );
            self.query_briefly(doing, &text).await?;
            tokio::time::sleep(BRIEF_QUERY_TIME_MAX / 100).await;
        }
    }

    /// Makes the next configuration reject consumers if this is a primary that may have incomplete copies of slots. Returns true in that
    /// case.
    pub(crate) async fn hold_consumers(&self) -> Result<bool, InstanceError> {
        let copies = self.applied().copies_logical_slots(self.config().major) && may_have_copies(&self.config());
        let wait = copies && !self.is_in_recovery().await?;
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).consumers_wait = wait;
        Ok(wait)
    }

    /// On a new leader, drops incomplete copies of slots, admits the blocked consumers, and tells standbys that the remaining slots are
    /// valid.
    pub async fn settle_waiting_consumers(&self) -> Result<(), InstanceError> {
        let applied = self.applied();
        let settled = applied.slots_settled && !applied.consumers_wait;
        if settled || !applied.copies_logical_slots(self.config().major) {
            return Ok(());
        }
        {
            let _changing = self.changing.lock().await;
            if self.is_in_recovery().await? {
                return Ok(());
            }
            self.settle_copies().await?;
            self.applied.lock().unwrap_or_else(PoisonError::into_inner).consumers_wait = false;
        }
        let told = self.reload().await;
        if told.is_err() {
            // The reload that admits consumers may not have taken effect. Save them as still blocked, so that this daemon or a restarted
            // one reloads again.
            let config = self.config();
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.consumers_wait = true;
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        told
    }

    /// Marks pgstead's copies in a standby's slot report as Postgres 17 would: `synced`, and `temporary` until they are ready.
    pub(crate) fn mark_copies(&self, slots: &mut [SlotSeen]) {
        if !self.applied().copies_logical_slots(self.config().major) {
            return;
        }
        let Ok(Some(note)) = read_tracked_copies(&self.config()) else { return };
        for slot in slots.iter_mut().filter(|slot| slot.kind == SlotKind::Logical) {
            if let Some(readiness) = note.copies.get(&slot.name).filter(|readiness| !readiness.left) {
                slot.synced = true;
                slot.temporary |= !readiness.ready;
            }
        }
    }
}

/// Reads the tracking file. `None` means that the member's logical slots are originals. If the file is unreadable or from another
/// incarnation, every logical slot counts as not ready.
pub(crate) fn read_tracked_copies(config: &InstanceConfig) -> Result<Option<TrackedCopies>, InstanceError> {
    match atomic_files::read_json::<TrackedCopies>(&slot_copies_path(config)) {
        Ok(None) => Ok(None),
        Ok(Some(note)) if note.life == config.incarnation => Ok(Some(note)),
        _ => found(config).map(Some).map_err(InstanceError::file("inspect the slots in", &config.data_dir)),
    }
}

/// The state of a standby's copies of logical slots, for the upstream `of`. Without a tracking file, its logical slots count as left over
/// from its time as leader.
pub(crate) fn tracked_copies_under(config: &InstanceConfig, of: Upstream) -> Result<TrackedCopies, InstanceError> {
    let known = match read_tracked_copies(config)? {
        Some(known) if !known.is_adopted => known,
        _ => found(config).map_err(InstanceError::file("inspect the slots in", &config.data_dir))?,
    };
    Ok(known.under(of))
}

/// Records that the logical slots in an adopted directory are originals. Later versions of Postgres invalidate outdated slots themselves.
pub(crate) async fn note_adopted_slots(config: &InstanceConfig) -> Result<(), InstanceError> {
    if pgstead_types::majors::SLOT_SYNC.is_in(config.major) {
        return Ok(());
    }
    write_tracked_copies(config, TrackedCopies { is_adopted: true, ..TrackedCopies::found(config.incarnation, []) })
        .await
}

async fn write_tracked_copies(config: &InstanceConfig, note: TrackedCopies) -> Result<(), InstanceError> {
    let (path, owner) = (slot_copies_path(config), config.owner());
    let write = move |path: PathBuf| atomic_files::replace_json(&path, &note, owner, Survives::PowerLoss);
    on_disk("write", &path.clone(), move || write(path)).await
}
