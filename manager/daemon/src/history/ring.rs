//! A file of samples with one slot for each step. A slot is reused when its time comes round again, so the file never grows beyond its
//! size and needs no cleaning. Writes are not synced; a checksum hides a slot that a crash has torn.

use pgstead_api::history::figures::FIGURE_COUNT;
use pgstead_api::history::grid::{COARSE_KEPT_SECONDS, COARSE_SECONDS, FINE_KEPT_SECONDS, FINE_SECONDS};
use pgstead_types::WallTime;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// The step's number, the role, three bytes for each figure, and three of a checksum.
const SLOT_BYTES: usize = CHECKED_BYTES + 3;
const CHECKED_BYTES: usize = 4 + 1 + 3 * FIGURE_COUNT;

/// The figures of one member at one time, in the order of `FIGURES`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub at: WallTime,
    pub leads: bool,
    pub values: [Option<f64>; FIGURE_COUNT],
}

#[derive(Clone, Copy)]
pub struct Ring {
    name: &'static str,
    step_ms: i64,
    slots: i64,
    slot_bytes: usize,
}

pub const FINE: Ring = Ring::new("10s.ring", FINE_SECONDS, FINE_KEPT_SECONDS, SLOT_BYTES);
pub const COARSE: Ring = Ring::new("5min.ring", COARSE_SECONDS, COARSE_KEPT_SECONDS, SLOT_BYTES);

impl Ring {
    pub const fn new(name: &'static str, step_seconds: u32, kept_seconds: u32, slot_bytes: usize) -> Self {
        Self { name, step_ms: step_seconds as i64 * 1000, slots: (kept_seconds / step_seconds) as i64, slot_bytes }
    }

    /// The start of the step that `at` is in.
    pub fn floor(self, at: WallTime) -> WallTime {
        WallTime(at.0.saturating_sub(at.0.rem_euclid(self.step_ms)))
    }

    /// The start of the step after the one that `at` is in.
    pub fn next(self, at: WallTime) -> WallTime {
        WallTime(self.floor(at).0.saturating_add(self.step_ms))
    }

    fn offset(self, step: i64) -> u64 {
        step.rem_euclid(self.slots) as u64 * self.slot_bytes as u64
    }

    pub fn write(self, directory: &Path, sample: &Sample) -> io::Result<()> {
        self.write_slot(directory, sample.at, |step| encode(step, sample))
    }

    /// The samples from `from` up to but without `until`, oldest first. A missing or unreadable file has none.
    pub fn read(self, directory: &Path, from: WallTime, until: WallTime) -> Vec<Sample> {
        self.read_slots(directory, from, until, |slot, step| decode(slot.try_into().ok()?, step, self.step_ms))
    }

    /// `encode` gets the number of the step, and must fill the slot.
    pub fn write_slot(self, directory: &Path, at: WallTime, encode: impl FnOnce(i64) -> Vec<u8>) -> io::Result<()> {
        let path = directory.join(self.name);
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let step = at.0.div_euclid(self.step_ms);
        file.write_all_at(&encode(step), self.offset(step))
    }

    /// `decode` gets each slot with the number of the step that it should have.
    pub fn read_slots<T>(
        self,
        directory: &Path,
        from: WallTime,
        until: WallTime,
        decode: impl Fn(&[u8], i64) -> Option<T>,
    ) -> Vec<T> {
        let Ok(file) = File::open(directory.join(self.name)) else { return Vec::new() };
        let length = file.metadata().map_or(0, |found| found.len());
        let end = until.0.div_euclid(self.step_ms);
        // The range may reach beyond the newest sample, so it can be longer than the ring.
        let mut step = from.0.div_euclid(self.step_ms).max(end - 2 * self.slots);
        let mut found = Vec::new();
        while step < end {
            let count = (end - step).min(self.slots - step.rem_euclid(self.slots));
            let present = length.saturating_sub(self.offset(step));
            let mut bytes = vec![0; (count as u64 * self.slot_bytes as u64).min(present) as usize];
            if file.read_exact_at(&mut bytes, self.offset(step)).is_ok() {
                let slots = bytes.chunks_exact(self.slot_bytes).zip(step..);
                found.extend(slots.filter_map(|(slot, step)| decode(slot, step)));
            }
            step += count;
        }
        found
    }
}

/// FNV-1a.
pub fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// A figure is a 32-bit float without its last byte. That keeps four decimal digits, and counts up to 65,536 exactly.
fn encode(step: i64, sample: &Sample) -> Vec<u8> {
    let mut slot = (step as u32).to_be_bytes().to_vec();
    slot.push(sample.leads.into());
    for value in sample.values {
        let value = value.map(|value| value as f32).filter(|value| value.is_finite()).unwrap_or(f32::NAN);
        slot.extend_from_slice(&value.to_bits().saturating_add(0x80).to_be_bytes()[..3]);
    }
    let sum = checksum(&slot).to_be_bytes();
    slot.extend_from_slice(&sum[..3]);
    slot
}

fn decode(slot: &[u8; SLOT_BYTES], step: i64, step_ms: i64) -> Option<Sample> {
    let (checked, sum) = slot.split_at(CHECKED_BYTES);
    if checked[..4] != (step as u32).to_be_bytes() || *sum != checksum(checked).to_be_bytes()[..3] {
        return None;
    }
    let values = std::array::from_fn(|figure| {
        let bytes = &checked[5 + 3 * figure..];
        Some(f64::from(f32::from_be_bytes([bytes[0], bytes[1], bytes[2], 0]))).filter(|value| value.is_finite())
    });
    Some(Sample { at: WallTime(step.checked_mul(step_ms)?), leads: checked[4] == 1, values })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A multiple of both rings' lengths.
    pub const START: i64 = 1_500 * 14 * 86_400_000;

    /// A sample whose figures all have one value.
    pub fn sample(second: i64, leads: bool, value: f64) -> Sample {
        Sample { at: WallTime(START + second * 1000), leads, values: [Some(value); FIGURE_COUNT] }
    }

    fn read(directory: &Path, from: i64, until: i64) -> Vec<Sample> {
        FINE.read(directory, WallTime(START + from * 1000), WallTime(START + until * 1000))
    }

    #[test]
    fn a_slot_is_reused_after_a_day_and_a_range_may_wrap() {
        let directory = tempfile::tempdir().unwrap();
        let all = [sample(0, true, 1.0), sample(10, true, 2.0), sample(86_390, false, 3.0), sample(86_400, true, 0.0)];
        all.iter().for_each(|one| FINE.write(directory.path(), one).unwrap());
        assert_eq!(read(directory.path(), 0, 86_500), all[1..]);
        assert_eq!(read(directory.path(), 86_390, 86_420), all[2..]);
        assert_eq!(std::fs::metadata(directory.path().join(FINE.name)).unwrap().len(), 691_200);
        assert_eq!((FINE.slots + COARSE.slots) as usize * SLOT_BYTES, 1_013_760);
    }

    #[test]
    fn unknown_figures_stay_unknown_and_others_keep_four_digits() {
        let mut written = sample(0, true, 65_536.0);
        written.values[..4].copy_from_slice(&[None, Some(f64::INFINITY), Some(0.001_234), Some(7.123e12)]);
        let read = decode(&encode(7, &written).try_into().unwrap(), 7, 10_000).unwrap().values;
        assert_eq!((read[0], read[1], read[4]), (None, None, Some(65_536.0)));
        for figure in [2, 3] {
            assert!((read[figure].unwrap() / written.values[figure].unwrap() - 1.0).abs() < 1e-4);
        }
    }

    #[test]
    fn a_damaged_or_cut_slot_is_a_gap() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FINE.name);
        let intact = sample(0, true, 1.0);
        [&intact, &sample(10, true, 2.0)].into_iter().for_each(|one| FINE.write(directory.path(), one).unwrap());
        let whole = std::fs::read(&path).unwrap();
        for at in SLOT_BYTES..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            for bytes in [&damaged[..], &whole[..at]] {
                std::fs::write(&path, bytes).unwrap();
                assert_eq!(read(directory.path(), 0, 60), std::slice::from_ref(&intact), "{at}");
            }
        }
    }
}
