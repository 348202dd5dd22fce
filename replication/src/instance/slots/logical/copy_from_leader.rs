//! Copies the leader's logical slots into `pg_replslot` while this member's Postgres is down. Postgres 15 and 16 cannot create such copies
//! on a running standby. `advance` then keeps them up to date.

use super::advance::SETTLED;
use super::copy_tracking::{slots_on_disk, tracked_copies_under};
use super::readiness::TrackedCopies;
use super::state_file::{STATE_BYTES_MAX, SlotState};
use crate::atomic_files::{self, Survives};
use crate::instance::config::postgresql_conf;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::handle::upstream_source::{UpstreamSource, try_connect_to_source};
use crate::instance::slots::placeholder_slots;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::Lsn;
use pgstead_types::majors;
use pgstead_types::slots::can_copy_slots;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio_postgres::SimpleQueryMessage;

/// The time limit for reading the leader's slots. An unresponsive leader must not delay this member's start.
const COPY_TIME_MAX: Duration = Duration::from_secs(2);
/// The size limit for a decoding snapshot file, which holds only a few bytes per transaction.
const SNAPSHOT_BYTES_MAX: usize = 16 << 20;

/// A logical slot as read from the leader's disk.
#[derive(Clone, PartialEq, Eq, Debug)]
struct LeaderSlot {
    state: Vec<u8>,
    slot: SlotState,
    /// The snapshot file that logical decoding needs to start at the slot's `restart_lsn`, from `pg_logical/snapshots`. `None` if the
    /// leader has no such file.
    snapshot: Option<Vec<u8>>,
}

/// The replication slots and the oldest WAL on this member's disk, which decide which of the leader's logical slots it can copy.
#[derive(Debug, Default)]
struct LocalSlots {
    /// This member's logical slots that a new copy from the leader may overwrite, because they may be incomplete: earlier copies, or slots
    /// from its time as leader.
    replaceable: BTreeSet<String>,
    others: BTreeSet<String>,
    /// How many more slots fit into `max_replication_slots`, after those reserved for members.
    free_slots: usize,
    oldest_wal: Option<Lsn>,
}

/// Splits the leader's slots into those to copy, and those to skip with the reason for each.
fn choose(offered: Vec<LeaderSlot>, local: &LocalSlots) -> (Vec<LeaderSlot>, BTreeMap<String, &'static str>) {
    let (mut chosen, mut skipped) = (Vec::new(), BTreeMap::new());
    let mut free_slots = local.free_slots;
    for offer in offered {
        let name = &offer.slot.name;
        let new = !local.replaceable.contains(name);
        let why = if local.others.contains(name) {
            "a slot with this name already exists"
        } else if local.oldest_wal.is_none_or(|oldest| offer.slot.restart < oldest) {
            "it needs WAL that this member does not have any more"
        } else if new && free_slots == 0 {
            "there is no free replication slot"
        } else {
            free_slots -= usize::from(new);
            chosen.push(offer);
            continue;
        };
        skipped.insert(name.clone(), why);
    }
    (chosen, skipped)
}

impl LocalSlots {
    fn read(config: &InstanceConfig, segment_bytes: u64, note: &TrackedCopies) -> io::Result<Self> {
        let mut local =
            Self { oldest_wal: timelines::oldest_segment(&config.pg_wal(), segment_bytes)?, ..Self::default() };
        for (name, logical) in slots_on_disk(config)? {
            if logical.is_some_and(|slot| note.may_be_incomplete(&name, slot.confirmed)) {
                local.replaceable.insert(name);
            } else if !placeholder_slots::is_placeholder(&name) {
                local.others.insert(name);
            }
        }
        let taken = local.replaceable.len() + local.others.len();
        local.free_slots =
            postgresql_conf::slots_max(config).saturating_sub(taken + placeholder_slots::PLACEHOLDERS as usize);
        Ok(local)
    }
}

/// Writes a copy of a slot atomically. A new slot is built in a `.tmp` directory, which Postgres removes at startup if it is left over.
fn write(config: &InstanceConfig, offer: &LeaderSlot) -> io::Result<()> {
    let (data, owner) = (&config.data_dir, config.owner());
    if let Some(snapshot) = &offer.snapshot {
        let path = data.join("pg_logical/snapshots").join(snapshot_name(offer.slot.restart));
        atomic_files::ensure(&path, snapshot, owner, Survives::PowerLoss)?;
    }
    let directory = data.join("pg_replslot").join(&offer.slot.name);
    if is_directory(&directory) {
        return atomic_files::replace(&directory.join("state"), &offer.state, owner, Survives::PowerLoss);
    }
    let fresh = directory.with_extension("tmp");
    if is_directory(&fresh) {
        fs::remove_dir_all(&fresh)?;
    }
    atomic_files::ensure_directory(&fresh, owner)?;
    atomic_files::replace(&fresh.join("state"), &offer.state, owner, Survives::PowerLoss)?;
    fs::rename(&fresh, &directory)?;
    atomic_files::sync_parent(&directory)
}

/// True for a real directory, and false for a symlink to one.
fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// The name that Postgres gives the decoding snapshot file for this LSN.
fn snapshot_name(at: Lsn) -> String {
    format!("{}.snap", at.to_string().replace('/', "-"))
}

/// Parses a `bytea` in hex format, such as `\x00ff`.
fn bytes_of(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?.as_bytes();
    let pair = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    if digits.len() % 2 == 0 { digits.chunks(2).map(pair).collect() } else { None }
}

impl Instance {
    /// Copies the leader's logical slots to this stopped member, and returns the names of the slots written. Existing copies that are ready
    /// are kept.
    pub async fn copy_slots(&self, source: &UpstreamSource) -> Result<Vec<String>, InstanceError> {
        let config = self.config();
        if majors::SLOT_SYNC.is_in(config.major) {
            return Ok(Vec::new());
        }
        let identity = self.present_data().await?;
        if identity.incarnation != config.incarnation {
            return Err(InstanceError::OtherIncarnation { found: identity.incarnation, expected: config.incarnation });
        }
        self.must_be_down().await?;
        let control: ControlData = self.control_data().await?;
        // Without `wal_level = logical`, Postgres would refuse to start with a logical slot.
        if !(config.logical_replication || control.logical || self.applied().logical) {
            return Ok(Vec::new());
        }
        can_copy(self.version().await?)?;
        let doing = "read the leader's logical slots";
        let too_slow = |_| InstanceError::SqlTooSlow { doing, waited: COPY_TIME_MAX };
        let offered = tokio::time::timeout(COPY_TIME_MAX, self.offered(source)).await.map_err(too_slow)??;
        let note = tracked_copies_under(&self.config(), source.of)?;
        let looked = config.clone();
        let local = on_disk("inspect the slots in", &config.data_dir, move || {
            LocalSlots::read(&looked, control.segment_bytes, &note)
        });
        let (chosen, skipped) = choose(offered, &local.await?);
        for (slot, why) in skipped {
            tracing::info!(member = %config.incarnation, slot, why, "the leader's slot is not copied");
        }
        let names: Vec<String> = chosen.iter().map(|offer| offer.slot.name.clone()).collect();
        if names.is_empty() {
            return Ok(names);
        }
        self.note_made(source.of, &names).await?;
        let written = config.clone();
        let write_all = move || chosen.iter().try_for_each(|offer| write(&written, offer));
        on_disk("write copies of slots in", &config.data_dir, write_all).await?;
        Ok(names)
    }

    /// Reads the state files and decoding snapshots of the leader's logical slots. It omits slots that advanced during the read.
    async fn offered(&self, source: &UpstreamSource) -> Result<Vec<LeaderSlot>, InstanceError> {
        let doing = "read the leader's logical slots";
        let leader = try_connect_to_source(&self.config(), source).await?;
        let state = format!("SELECT current_setting('server_version_num'), {SETTLED}::text");
        let answer = leader.simple_query(&state).await.map_err(InstanceError::sql(doing))?;
        let said = answer.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some((row.get(0)?.parse().ok()?, row.get(1)? == "true")),
            _ => None,
        });
        can_copy(said.map(|(version, _)| version))?;
        if said.is_none_or(|(_, settled)| !settled) {
            return Err(InstanceError::SlotsNotSettled);
        }
        let there = "FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary AND plugin IS NOT NULL \
             AND restart_lsn IS NOT NULL AND wal_status IS DISTINCT FROM 'lost' AND NOT pg_is_in_recovery()";
        let text = format!(
            "SELECT pg_read_binary_file('pg_replslot/' || slot_name || '/state', 0, {STATE_BYTES_MAX}, true), restart_lsn, \
               pg_read_binary_file('pg_logical/snapshots/' || replace(restart_lsn::text, '/', '-') || '.snap', 0, \
                 {SNAPSHOT_BYTES_MAX}, true) {there} ORDER BY slot_name; \
             SELECT slot_name, restart_lsn {there}"
        );
        let mut rows = Vec::new();
        for message in leader.simple_query(&text).await.map_err(InstanceError::sql(doing))? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push((0..row.len()).map(|at| row.get(at).map(str::to_string)).collect::<Vec<_>>());
            }
        }
        Ok(unchanged(&rows))
    }
}

fn can_copy(version: Option<u32>) -> Result<(), InstanceError> {
    can_copy_slots(version.unwrap_or_default()).map_err(|needed| InstanceError::MinorTooOld { needed })
}

/// Keeps the slots whose `restart_lsn` is the same in the state file and in the queries before and after reading it. While `restart_lsn`
/// stays the same, Postgres keeps the slot's snapshot file.
fn unchanged(rows: &[Vec<Option<String>>]) -> Vec<LeaderSlot> {
    let text = |row: &[Option<String>], at: usize| row.get(at).cloned().flatten();
    let after: BTreeMap<String, String> =
        rows.iter().filter(|row| row.len() == 2).filter_map(|row| Some((text(row, 0)?, text(row, 1)?))).collect();
    let offer = |row: &Vec<Option<String>>| {
        let state = bytes_of(&text(row, 0)?)?;
        let slot = SlotState::parse(&state)?;
        let snapshot = match text(row, 2) {
            Some(read) => Some(bytes_of(&read).filter(|bytes| bytes.len() < SNAPSHOT_BYTES_MAX)?),
            None => None,
        };
        let before = text(row, 1)?;
        let same = before.parse().ok() == Some(slot.restart) && after.get(&slot.name) == Some(&before);
        same.then_some(LeaderSlot { state, slot, snapshot })
    };
    rows.iter().filter(|row| row.len() == 3).filter_map(offer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(name: &str, restart: u64) -> LeaderSlot {
        let slot = SlotState { name: name.to_string(), restart: Lsn(restart), confirmed: Lsn(restart) };
        LeaderSlot { state: Vec::new(), slot, snapshot: None }
    }

    #[test]
    fn a_slot_is_copied_only_with_its_wal_a_free_slot_and_no_valid_namesake() {
        let set = |names: &[&str]| names.iter().map(|name| name.to_string()).collect::<BTreeSet<_>>();
        let local = LocalSlots {
            replaceable: set(&["old"]),
            others: set(&["mine"]),
            free_slots: 1,
            oldest_wal: Some(Lsn(100)),
        };
        let offered =
            ["mine", "early", "old", "one", "two"].map(|name| offer(name, if name == "early" { 99 } else { 100 }));
        let (chosen, skipped) = choose(offered.into(), &local);
        let chosen: Vec<_> = chosen.iter().map(|offer| offer.slot.name.as_str()).collect();
        assert_eq!(chosen, ["old", "one"]);
        assert_eq!(skipped.into_keys().collect::<Vec<_>>(), ["early", "mine", "two"]);
    }

    #[test]
    fn bytes_are_read_as_postgres_writes_them() {
        assert_eq!(bytes_of("\\x00ff10"), Some(vec![0, 255, 16]));
        assert_eq!(bytes_of("\\x"), Some(vec![]));
        for text in ["00ff", "\\x0", "\\xzz"] {
            assert_eq!(bytes_of(text), None, "{text}");
        }
        assert_eq!(snapshot_name(Lsn(0x1_0150_07C8)), "1-15007C8.snap");
    }
}
