//! Finds out whether Postgres lacks the huge pages that its settings ask for. With `huge_pages = try` it starts without them, silently.

use crate::instance::clients::session_memory::bytes_of;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use serde::{Deserialize, Serialize};
use std::fs::read_to_string;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MissingHugePages {
    /// The pages that Postgres needs. It is an estimate if Postgres does not run.
    pub needed: u64,
    pub is_running: bool,
    pub page_kib: u64,
    /// Whether `vm.nr_hugepages` counts pages of this size.
    pub is_default_size: bool,
    /// The host's pages, and those that no process has reserved.
    pub total: u64,
    pub available: u64,
}

impl InstanceConfig {
    /// Whether the settings name `huge_pages` with a value other than off. Postgres' default `try` does not count.
    pub fn asks_for_huge_pages(&self) -> bool {
        self.needs_huge_pages() || setting(self, "huge_pages").is_some_and(|value| value.eq_ignore_ascii_case("try"))
    }

    fn needs_huge_pages(&self) -> bool {
        setting(self, "huge_pages").is_some_and(pgstead_types::settings::is_on)
    }
}

impl Instance {
    /// `None` if Postgres has its huge pages, or if it is down for another reason.
    pub async fn missing_huge_pages(&self) -> Result<Option<MissingHugePages>, InstanceError> {
        let config = self.config();
        let default_kib = kib_in("/proc/meminfo", "Hugepagesize:").unwrap_or(2048);
        let size = |name: &str, unit: u64| setting(&config, name).and_then(|value| bytes_of(value, unit));
        let page_kib =
            size("huge_page_size", 1024).map(|bytes| bytes >> 10).filter(|kib| *kib > 0).unwrap_or(default_kib);
        let count = |name: &str| {
            let text = read_to_string(format!("/sys/kernel/mm/hugepages/hugepages-{page_kib}kB/{name}_hugepages"));
            text.ok().and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0)
        };
        let (total, available) = (count("nr"), count("free").saturating_sub(count("resv")));
        let postmaster = self.guard_status().await?.and_then(|status| status.postmaster);
        let needed = match postmaster {
            Some(one) if kib_in(&format!("/proc/{}/status", one.pid), "HugetlbPages:") > Some(0) => return Ok(None),
            Some(_) => {
                let doing = "ask for the number of huge pages";
                let answer = self.watch(doing, "SHOW shared_memory_size_in_huge_pages").await?;
                let answer = answer.into_iter().next().flatten().unwrap_or_default();
                answer.parse::<u64>().map_err(|_| InstanceError::SqlAnswer { doing, answer })?
            }
            // `postgres -C` knows the exact number, but it locks the data directory against the next start.
            None => {
                let buffers = size("shared_buffers", 8192).unwrap_or(128 << 20);
                let needed = (buffers.saturating_add(buffers / 16 + (32 << 20)) >> 10).div_ceil(page_kib);
                if !config.needs_huge_pages() || available >= needed {
                    return Ok(None);
                }
                needed
            }
        };
        let (is_running, is_default_size) = (postmaster.is_some(), page_kib == default_kib);
        Ok(Some(MissingHugePages { needed, is_running, page_kib, is_default_size, total, available }))
    }
}

fn setting<'a>(config: &'a InstanceConfig, name: &str) -> Option<&'a str> {
    config.settings.iter().find(|(set, _)| set.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// The number in a line such as `Hugepagesize:    2048 kB`.
fn kib_in(file: &str, key: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next()?.parse().ok())
}
