//! Reads the kernel's counters, and turns two readings into rates.

use pgstead_types::resources::{Cpus, Figures, Permille};
use pgstead_types::{Bytes, Tick};
use std::io::Read;
use std::path::Path;

/// `USER_HZ` is 100 on every architecture that pgstead is built for.
pub const CLOCK_TICK_US: u64 = 10_000;

/// Totals that only grow. `None` if the kernel does not offer one.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counters {
    pub cpu_us: Option<u64>,
    pub refaults: Option<u64>,
    pub read_bytes: Option<u64>,
    pub written_bytes: Option<u64>,
    pub network_bytes: Option<u64>,
    pub cpu_wait_us: Option<u64>,
    pub memory_wait_us: Option<u64>,
    pub disk_wait_us: Option<u64>,
}

/// Remembers the last reading of one source.
#[derive(Default)]
pub struct Rates(Option<(Tick, Counters)>);

impl Rates {
    /// The rates since the last reading. A counter that has gone back was reset, and gives no rate.
    pub fn advance(&mut self, at: Tick, now: Counters) -> Figures {
        let Some((then, before)) = self.0.replace((at, now)) else { return Figures::default() };
        let per_second = |counter: fn(&Counters) -> Option<u64>| {
            let growth = counter(&now)?.checked_sub(counter(&before)?)?;
            u64::try_from((u128::from(growth) * 1_000_000).checked_div(at.since(then).as_micros())?).ok()
        };
        let share = |us: u64| Permille((us / 1000).min(1000) as u16);
        Figures {
            cpu: per_second(|all| all.cpu_us).map(|us| Cpus::from_thousandths(us / 1000)),
            refaults: per_second(|all| all.refaults),
            disk_read: per_second(|all| all.read_bytes).map(Bytes),
            disk_write: per_second(|all| all.written_bytes).map(Bytes),
            network: per_second(|all| all.network_bytes).map(Bytes),
            cpu_wait: per_second(|all| all.cpu_wait_us).map(share),
            memory_wait: per_second(|all| all.memory_wait_us).map(share),
            disk_wait: per_second(|all| all.disk_wait_us).map(share),
            ..Figures::default()
        }
    }
}

/// Reads a file of the kernel. `fs::read_to_string` would first ask for its size, which these files do not have.
pub fn read(path: impl AsRef<Path>) -> Option<String> {
    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::with_capacity(4096);
    std::fs::File::open(path).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// The number after `key` in the line that begins with it. `key` ends with its separator.
pub fn value(text: &str, key: &str) -> Option<u64> {
    word(text.lines().find_map(|line| line.strip_prefix(key))?, 0)
}

/// The number at `place`, counted from 0.
pub fn word(text: &str, place: usize) -> Option<u64> {
    text.split_ascii_whitespace().nth(place)?.parse().ok()
}

/// The total of a pressure file's first line: `some avg10=0.00 avg60=0.00 avg300=0.00 total=1234`.
pub fn read_pressure_us(path: impl AsRef<Path>) -> Option<u64> {
    word(read(path)?.strip_prefix("some ")?.split_once("total=")?.1, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_reading_and_a_reset_counter_give_no_rate() {
        let mut rates = Rates::default();
        let mut cpu = |ms, cpu_us| rates.advance(Tick::from_millis(ms), Counters { cpu_us, ..Counters::default() }).cpu;
        assert_eq!(cpu(0, Some(1_000_000)), None);
        assert_eq!(cpu(2000, Some(4_000_000)), Some(Cpus(1500)));
        assert_eq!(cpu(4000, Some(5)), None);
        assert_eq!(cpu(6000, Some(5)), Some(Cpus(0)));
        assert_eq!(cpu(6000, Some(9)), None);
        assert_eq!(cpu(8000, None), None);
    }
}
