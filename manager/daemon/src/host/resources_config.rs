//! The keys of `node.toml` that say how much of the host its members may have.

use pgstead_types::Bytes;
use pgstead_types::io_limits::IoRate;
use pgstead_types::memory::MemorySize;
use pgstead_types::resources::{Cpus, Reservation};
use serde::{Deserialize, Serialize};

const OVERCOMMIT_MAX: f64 = 100.0;
/// The kernel and pgstead's own processes need about this much on a small host.
const RESERVED_MEMORY_MIN: u64 = 256 << 20;

/// The table `[reserve]`: the part of the host that is kept for the system, for pgstead and for other programs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReserveConfig {
    pub cpu: Cpus,
    pub memory: Option<MemorySize>,
}

impl ReserveConfig {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The part of `host` that is left for members. A reserve larger than the host leaves nothing, and does not stop the daemon.
    pub fn left_of(self, host: Reservation) -> Reservation {
        let default = Bytes((host.memory.0 / 20).max(RESERVED_MEMORY_MIN));
        host.minus(Reservation { cpu: self.cpu, memory: self.memory.map_or(default, |size| size.0) })
    }
}

pub(super) fn check_overcommit(factor: Option<f64>) -> Result<(), String> {
    match factor.filter(|factor| !(1.0..=OVERCOMMIT_MAX).contains(factor)) {
        Some(factor) => Err(format!("cpu_overcommit = {factor} is out of range; expected 1 to {OVERCOMMIT_MAX}")),
        None => Ok(()),
    }
}

pub(super) fn check_rate(key: &str, rate: Option<IoRate>) -> Result<(), String> {
    rate.map_or(Ok(()), |rate| rate.to_string().parse::<IoRate>().map(drop).map_err(|why| format!("{key}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_the_host_less_the_reserve() {
        let host = Reservation { cpu: Cpus::whole(8), memory: Bytes(20 << 30) };
        let left = |text| toml::from_str::<ReserveConfig>(text).unwrap().left_of(host);
        assert_eq!(left(""), Reservation { memory: Bytes(19 << 30), ..host });
        assert_eq!(left("cpu = 0.5\nmemory = '4GB'"), Reservation { cpu: Cpus(7500), memory: Bytes(16 << 30) });
        assert_eq!(left("cpu = 9\nmemory = '1TB'"), Reservation::NONE);
    }

    #[test]
    fn factors_and_rates_out_of_range_are_refused() {
        assert!([0.9, -1.0, 101.0, f64::NAN].into_iter().all(|factor| check_overcommit(Some(factor)).is_err()));
        assert_eq!(check_overcommit(Some(1.5)), Ok(()));
        assert!(check_rate("disk_rate", Some(IoRate(Bytes(0)))).unwrap_err().starts_with("disk_rate: "));
    }
}
