//! Parses and writes a cgroup's `io.max` (cgroup-v2.rst, "IO Interface Files"), which has one line for each device with limits.

use super::device::parse_number;
use pgstead_types::Bytes;
use pgstead_types::io_limits::{IoLimits, IoRate, Iops};
use std::collections::BTreeMap;

/// I/O limits by the major and minor number of the device.
pub type IoMax = BTreeMap<(u32, u32), IoLimits>;

/// Parses lines such as `253:4 rbps=2097152 wbps=max riops=max wiops=120`. A value that is not a number counts as no limit.
pub fn parse(text: &str) -> IoMax {
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(device, limits)| Some((parse_number(device)?, parse_limits(limits)))).collect()
}

fn parse_limits(text: &str) -> IoLimits {
    let of = |key: &str| {
        let said = text.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))?;
        said.parse::<u64>().ok()
    };
    let iops = |key| of(key).map(|count| Iops(u32::try_from(count).unwrap_or(u32::MAX)));
    let rate = |key| of(key).map(|count| IoRate(Bytes(count)));
    IoLimits { read_iops: iops("riops"), write_iops: iops("wiops"), read_rate: rate("rbps"), write_rate: rate("wbps") }
}

/// Formats one line for `io.max`. It sets all four limits of the device, so that no earlier limit remains.
fn render((major, minor): (u32, u32), limits: &IoLimits) -> String {
    let said = |limit: Option<u64>| limit.map_or_else(|| "max".to_string(), |limit| limit.to_string());
    let iops = |limit: Option<Iops>| said(limit.map(|limit| u64::from(limit.0)));
    let rate = |limit: Option<IoRate>| said(limit.map(|limit| limit.0.0));
    format!(
        "{major}:{minor} rbps={} wbps={} riops={} wiops={}",
        rate(limits.read_rate),
        rate(limits.write_rate),
        iops(limits.read_iops),
        iops(limits.write_iops)
    )
}

/// Returns the lines to write to `io.max`, one per write, to set the wanted limits and clear those of all other devices.
/// Stale limits arise because a volume may get another device number when its pool is reactivated.
pub fn changes(found: &IoMax, wanted: &IoMax) -> Vec<String> {
    let others = found.iter().filter(|(held, limits)| !wanted.contains_key(held) && !limits.is_none());
    let others = others.map(|(other, _)| render(*other, &IoLimits::default()));
    let differs = |device, limits: &IoLimits| found.get(device).copied().unwrap_or_default() != *limits;
    let wanted = wanted.iter().filter(|(device, limits)| differs(device, limits));
    others.chain(wanted.map(|(device, limits)| render(*device, limits))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample of a cgroup's `io.max` file with limits for two devices, captured on Linux 6.1.
    const RECORDED: &str =
        "253:4 rbps=2097152 wbps=max riops=max wiops=120\n259:0 rbps=max wbps=1048576 riops=max wiops=max\n";

    fn limits(text: &str) -> IoLimits {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn io_max_is_parsed_and_rendered_unchanged() {
        let found = parse(RECORDED);
        assert_eq!(found[&(253, 4)], limits(r#"{"read_rate":"2MB","write_iops":120}"#));
        let written: Vec<String> = found.iter().map(|(device, limits)| render(*device, limits)).collect();
        assert_eq!(written.join("\n") + "\n", RECORDED);
        assert!(parse("").is_empty() && parse("nonsense\n\n8 x").is_empty());
    }

    #[test]
    fn correct_limits_are_not_written_again() {
        let wanted = limits(r#"{"write_rate":"1MB"}"#);
        let found = parse("259:0 rbps=max wbps=1048576 riops=max wiops=max\n");
        assert!(changes(&found, &[((259, 0), wanted)].into()).is_empty());
        assert!(changes(&IoMax::new(), &IoMax::new()).is_empty());
        assert!(changes(&IoMax::new(), &[((259, 0), IoLimits::default())].into()).is_empty());
    }

    #[test]
    fn the_device_gets_its_limits_and_others_lose_theirs() {
        let found = parse(RECORDED);
        let wanted = limits(r#"{"write_rate":"1MB"}"#);
        assert_eq!(
            changes(&found, &[((253, 9), wanted)].into()),
            [
                "253:4 rbps=max wbps=max riops=max wiops=max",
                "259:0 rbps=max wbps=max riops=max wiops=max",
                "253:9 rbps=max wbps=1048576 riops=max wiops=max"
            ]
        );
        assert_eq!(changes(&found, &IoMax::new()).len(), 2);
        // The WAL may be on another device than the data, so two devices can have limits.
        assert_eq!(changes(&found, &[((253, 4), wanted), ((253, 5), wanted)].into()).len(), 3);
        assert_eq!(changes(&found, &[((259, 0), wanted)].into()).len(), 1);
    }
}
