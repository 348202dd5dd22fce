//! Hosts that fail badly instead of dying: disks that damage or forget WAL, replay that is blocked or slow, and leaders that refuse logins
//! or flush slowly. `runs` draws these faults from a seed, and [`command`] gives them to the scenarios.

use crate::machine::{Machine, Mode};
use crate::scenario::resolve_machine;
use crate::world::World;
use pgstead_types::Lsn;
use pgstead_types::report::service::{Logins, ServiceSeen};
use std::time::Duration;

mod runs;

pub use runs::run_sick_seed;

const WAL_PAGE_BYTES: u64 = 8192;
const SLOW_REPLAY_PACE: Duration = Duration::from_millis(500);
/// The factor by which a sick disk is slower than a sound one, which flushes in about [`FLUSH_US`].
const SICK_DISK_FACTOR: u32 = 400;
const FLUSH_US: u64 = 2000;

/// What is wrong with one run of Postgres. A restart ends it.
#[derive(Clone, Copy, Default)]
pub struct Symptoms {
    /// A reader holds a lock that replay needs.
    pub blocks_replay: bool,
    pub refuses_logins: bool,
    /// A transaction has locked a catalog that every login reads.
    pub locks_catalog: bool,
}

impl Machine {
    pub(crate) fn service_seen(&self) -> ServiceSeen {
        let Some(run) = self.run.as_ref().filter(|run| run.postmaster && run.mode != Mode::Recovering) else {
            return ServiceSeen::default();
        };
        let logins = match run.symptoms {
            _ if run.hung => Logins::Hang,
            Symptoms { refuses_logins: true, .. } => Logins::Refused { why: "FATAL".into(), is_general: true },
            Symptoms { locks_catalog: true, .. } => Logins::WaitForLock { holder: None },
            _ => Logins::Work,
        };
        ServiceSeen {
            logins: Some(logins),
            flush_us: Some(FLUSH_US * u64::from(self.slow.max(self.slow_volume))),
            is_cut_off: false,
        }
    }
}

impl World {
    fn change_symptoms(&mut self, n: usize, change: impl Fn(&mut Symptoms)) {
        self.machines[n].run.iter_mut().for_each(|run| change(&mut run.symptoms));
        self.touch(n);
    }

    fn lock_catalog(&mut self, is_locked: bool) {
        // The standbys replay the lock.
        (0..self.members).for_each(|n| self.change_symptoms(n, |it| it.locks_catalog = is_locked));
    }

    /// Damages a record that lies `back` records before the end of the member's WAL. A running Postgres never reads a record twice.
    fn damage_wal(&mut self, n: usize, back: usize) {
        self.checks.copies_vary = true;
        let machine = &mut self.machines[n];
        let replayed = machine.run.as_ref().map_or(1, |run| run.replayed);
        let Some(data) = machine.disk.data.as_mut() else { return };
        let sound = data.flushed.saturating_sub(back).max(replayed);
        data.damaged_at = (sound < data.flushed).then_some(sound);
        data.clean = None;
        self.say(format!("fault     the WAL of n{} is damaged after {sound} records", n + 1));
    }

    fn take_snapshot(&mut self, n: usize) {
        let mut disk = self.machines[n].disk.clone();
        disk.data.iter_mut().for_each(|data| data.lose_after(0));
        self.machines[n].older_disk = Some(disk);
    }

    /// Sets the volume of a stopped host back to its snapshot. `with_notes` sets back what the daemon knows about the member too.
    fn restore_snapshot(&mut self, n: usize, with_notes: bool) {
        self.checks.copies_vary = true;
        let machine = &mut self.machines[n];
        let Some(older) = machine.older_disk.take() else { return };
        machine.disk.data = older.data;
        if with_notes {
            machine.disk.notes = older.notes;
        }
        self.say(format!(
            "fault     the {} of n{} is older than it was",
            if with_notes { "host" } else { "volume" },
            n + 1
        ));
    }

    /// Lets the leader flush and send the first pages of a long record.
    fn begin_long_record(&mut self) {
        for data in self.machines.iter_mut().filter_map(|machine| machine.disk.data.as_mut()) {
            let end = Lsn((data.flushed_lsn().0 + 1).next_multiple_of(WAL_PAGE_BYTES));
            data.unfinished_record = Some((data.flushed, end));
        }
    }
}

/// Runs a scenario's command, or returns `None` if it is none of these faults.
pub fn command(world: &mut World, words: &[&str]) -> Option<Result<(), String>> {
    let mut on =
        |whom: &str, fault: &dyn Fn(&mut World, usize)| Some(resolve_machine(world, whom).map(|n| fault(world, n)));
    match words {
        ["damage", "the", "last", back, "records", "of", member] => {
            let back = back.parse().ok()?;
            on(member, &|world, n| world.damage_wal(n, back))
        }
        ["take", "a", "snapshot", "of", node] => on(node, &World::take_snapshot),
        ["restore", "the", what @ ("host" | "volume"), "of", node] => {
            on(node, &|world, n| world.restore_snapshot(n, *what == "host"))
        }
        ["only", node, "knows", "the", "last", "rows"] => on(node, &|world, n| world.checks.absent_copy = Some(n)),
        ["block", "replay", "of", member] => {
            on(member, &|world, n| world.change_symptoms(n, |it| it.blocks_replay = true))
        }
        ["slow", "replay", "of", member] => on(member, &|world, n| world.machines[n].replay_pace = SLOW_REPLAY_PACE),
        ["refuse", "logins", "on", member] => {
            on(member, &|world, n| world.change_symptoms(n, |it| it.refuses_logins = true))
        }
        ["stall", "disk", "of", node] => on(node, &|world, n| world.machines[n].slow_volume = SICK_DISK_FACTOR),
        [what @ ("lock" | "unlock"), "a", "catalog"] => on("leader", &|world, _| world.lock_catalog(*what == "lock")),
        ["begin", "a", "long", "record"] => on("leader", &|world, _| world.begin_long_record()),
        _ => None,
    }
}
