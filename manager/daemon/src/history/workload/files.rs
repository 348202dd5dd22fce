//! Keeps a member's workload in two rings, like its series. A slot has the step's number, a length, a checksum, and JSON in zstd.
//!
//! A slot has the texts of its statements, so a text goes when its last slot does. The slots of idle steps stay holes in the file.

use crate::history::ring::{Ring, checksum};
use pgstead_api::history::grid::{COARSE_KEPT_SECONDS, COARSE_SECONDS, FINE_SECONDS, Grid, STEPS_MAX};
use pgstead_api::history::workload::{FINE_KEPT_SECONDS, Workload};
use pgstead_types::WallTime;
use std::io;
use std::path::Path;
use std::time::Duration;

/// One block of the file system. Twenty usual statements fit.
const SLOT_BYTES: usize = 4096;
const HEAD_BYTES: usize = 4 + 4 + 2;
/// A slot's content cannot be longer, unless it is damaged.
const JSON_BYTES_MAX: usize = 1 << 20;
const LEVEL: i32 = 3;

const FINE: Ring = Ring::new("workload-10s.ring", FINE_SECONDS, FINE_KEPT_SECONDS, SLOT_BYTES);
const COARSE: Ring = Ring::new("workload-5min.ring", COARSE_SECONDS, COARSE_KEPT_SECONDS, SLOT_BYTES);

/// Adds a sample to its step in both rings. If the member led during a step, only that time counts.
pub fn add(directory: &Path, sample: &Workload) -> io::Result<()> {
    for ring in [FINE, COARSE] {
        let at = ring.floor(sample.at);
        let sum = match ring.read_slots(directory, at, ring.next(at), decode).pop() {
            Some(before) if before.leads == sample.leads => Workload::sum([&before, sample]),
            Some(before) if before.leads => continue,
            _ => Workload { at, ..sample.clone() },
        };
        let content = compressed(sum)?;
        ring.write_slot(directory, at, |step| encode(step, &content))?;
    }
    Ok(())
}

/// The grid's steps in which sessions worked, oldest first. `is_wanted` picks samples.
pub fn read(directory: &Path, grid: Grid, is_wanted: impl Fn(&Workload) -> bool) -> Vec<Workload> {
    let step = Duration::from_secs(grid.step_seconds.max(1).into());
    let ring = if grid.step_seconds.is_multiple_of(COARSE_SECONDS) { COARSE } else { FINE };
    let mut samples = ring.read_slots(directory, grid.from, grid.from.plus(step * grid.steps.min(STEPS_MAX)), decode);
    samples.retain(is_wanted);
    let start =
        |sample: &Workload| WallTime(sample.at.0 - (sample.at.0 - grid.from.0).rem_euclid(step.as_millis() as i64));
    let steps = samples.chunk_by(|one, next| start(one) == start(next));
    steps.map(|samples| Workload { at: start(&samples[0]), ..Workload::sum(samples) }).collect()
}

/// Drops the statements with the least time until the rest fits, and then whatever else has a text.
fn compressed(mut load: Workload) -> io::Result<Vec<u8>> {
    loop {
        let content = zstd::bulk::compress(&serde_json::to_vec(&load)?, LEVEL)?;
        if content.len() <= SLOT_BYTES - HEAD_BYTES {
            return Ok(content);
        }
        let has_shrunk =
            if load.statements.len() > 1 { load.statements.pop().is_some() } else { load.changes.pop().is_some() };
        if !has_shrunk && load.statements.pop().is_none() && load.pile_up.take().is_none() {
            return Err(io::Error::other("the waits of a step do not fit into its slot"));
        }
    }
}

fn encode(step: i64, content: &[u8]) -> Vec<u8> {
    let head = [(step as u32).to_be_bytes(), checksum(content).to_be_bytes()];
    let mut slot = [head.as_flattened(), &(content.len() as u16).to_be_bytes(), content].concat();
    slot.resize(SLOT_BYTES, 0);
    slot
}

fn decode(slot: &[u8], step: i64) -> Option<Workload> {
    let (head, rest) =
        slot.split_first_chunk::<HEAD_BYTES>().filter(|(head, _)| head[..4] == (step as u32).to_be_bytes())?;
    let content = rest.get(..u16::from_be_bytes([head[8], head[9]]).into())?;
    if head[4..8] != checksum(content).to_be_bytes() {
        return None;
    }
    serde_json::from_slice(&zstd::bulk::decompress(content, JSON_BYTES_MAX).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::ring::tests::START;
    use pgstead_api::history::workload::StatementLoad;

    /// Its statements have texts that hardly compress.
    fn sample(second: i64, leads: bool, statements: std::ops::Range<i64>) -> Workload {
        let text =
            |id: i64| (0..50).map(|part: i64| format!("{:08x}", checksum(&(id * 64 + part).to_le_bytes()))).collect();
        let statement =
            |id| StatementLoad { id: (5, id), text: text(id), calls: 1.0, total_ms: id as f32, ..Default::default() };
        let (at, statements) = (WallTime(START + second * 1000), statements.map(statement).collect());
        let mut load = Workload { at, leads, seconds: 10.0, statements, ..Workload::default() };
        load.rank_statements();
        load
    }

    fn steps(directory: &Path, step_seconds: u32) -> Vec<Workload> {
        read(directory, Grid { from: WallTime(START), step_seconds, steps: 100 }, |_| true)
    }

    #[test]
    fn samples_add_up_in_longer_steps_and_a_leaders_time_replaces_a_standbys() {
        let directory = tempfile::tempdir().unwrap();
        for one in [sample(0, false, 1..2), sample(10, true, 2..3), sample(20, true, 2..4), sample(40, false, 1..2)] {
            add(directory.path(), &one).unwrap();
        }
        let seconds =
            |step| Vec::from_iter(steps(directory.path(), step).iter().map(|it| (it.at.0 - START, it.seconds)));
        assert_eq!(seconds(10), [(0, 10.0), (10_000, 10.0), (20_000, 10.0), (40_000, 10.0)]);
        assert_eq!(seconds(30), [(0, 30.0), (30_000, 10.0)]);
        assert_eq!(seconds(300), [(0, 20.0)]);
        assert_eq!(steps(directory.path(), 300)[0].statement((5, 2)).unwrap().calls, 2.0);
    }

    #[test]
    fn five_thousand_statements_leave_the_costliest_and_the_files_keep_their_size() {
        let directory = tempfile::tempdir().unwrap();
        let last_second = i64::from(COARSE_KEPT_SECONDS - FINE_SECONDS);
        for second in [0, last_second, last_second + 310] {
            add(directory.path(), &sample(second, true, 0..5000)).unwrap();
        }
        let kept = &steps(directory.path(), 10)[0].statements;
        assert!(kept.len() >= 10 && kept[0].id.1 == 4999, "{}", kept.len());
        let files = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        assert_eq!(files.sum::<u64>(), 20_938_752);
    }

    #[test]
    fn a_damaged_slot_or_one_of_another_day_is_a_gap() {
        let content = compressed(sample(0, true, 1..2)).unwrap();
        let slot = encode(7, &content);
        assert!(decode(&slot, 7).is_some() && decode(&slot, 8).is_none() && decode(&[0; SLOT_BYTES], 0).is_none());
        for at in 0..HEAD_BYTES + content.len() {
            let mut damaged = slot.clone();
            damaged[at] ^= 0x10;
            assert!(decode(&damaged, 7).is_none() && decode(&slot[..at], 7).is_none(), "{at}");
        }
    }
}
