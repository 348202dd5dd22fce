//! Reports a member that lacks the huge pages that its settings ask for. Without that setting, nothing runs.

use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::instance::MissingHugePages;
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{Finding, FindingCode};
use std::time::Duration;

/// A member that has its pages costs a few small reads of `/proc` and `/sys`, and no query.
const CHECK_EVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct HugePageWatch {
    check: Periodic<Result<Option<MissingHugePages>, InstanceError>>,
    was_down: bool,
    missing: Option<MissingHugePages>,
}

impl HugePageWatch {
    pub fn look(&mut self, turn: &Turn, member: &str) -> Option<Finding> {
        if !turn.instance.config().asks_for_huge_pages() || turn.cluster.sleeps() {
            *self = Self::default();
            return None;
        }
        let cluster = &turn.cluster.spec.name;
        if let AnyInstance::InVm(_) = **turn.instance {
            let text = format!(
                "{member} runs in a microVM, which has no huge pages; run `pgstead cluster update {cluster} --unset huge_pages`"
            );
            return Some(Finding::warning(FindingCode::HugePagesMissing, text));
        }
        if let Some(Ok(missing)) = self.check.take() {
            self.missing = missing;
        }
        let is_down = matches!(turn.seen.postgres, PostgresSeen::Down { .. });
        if !matches!(turn.seen.postgres, PostgresSeen::Starting) {
            if std::mem::replace(&mut self.was_down, is_down) != is_down {
                self.check.hurry();
            }
            if turn.may_start && self.check.is_due(CHECK_EVERY) {
                let instance = turn.instance.clone();
                self.check.start(None, async move { instance.missing_huge_pages().await });
            }
        }
        self.missing.map(|missing| Finding::warning(FindingCode::HugePagesMissing, describe(missing, cluster, member)))
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.check.run_now(ended);
    }
}

fn describe(missing: MissingHugePages, cluster: &str, member: &str) -> String {
    let MissingHugePages { needed, page_kib, total, available, .. } = missing;
    let state = match missing.is_running {
        true => format!("{member} runs without huge pages. Pages of {page_kib} kB that it needs: {needed}"),
        false => {
            format!("{member} cannot start without huge pages. Pages of {page_kib} kB that it needs: about {needed}")
        }
    };
    let wanted = total + needed.saturating_sub(available);
    let reserve = match missing.is_default_size {
        _ if wanted == total => "Run".to_string(),
        true => format!("Run `sysctl -w vm.nr_hugepages={wanted}` there, and then"),
        false => {
            format!("Write {wanted} to /sys/kernel/mm/hugepages/hugepages-{page_kib}kB/nr_hugepages there, and run")
        }
    };
    format!("{state}. Its host has {available} free of {total}. {reserve} `pgstead cluster restart {cluster}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_for_the_host_leaves_the_pages_of_others_alone() {
        let missing = MissingHugePages {
            needed: 70,
            is_running: true,
            page_kib: 2048,
            is_default_size: true,
            total: 100,
            available: 20,
        };
        assert!(describe(missing, "app", "app-2").contains("vm.nr_hugepages=150`"));
        let text = describe(MissingHugePages { available: 70, ..missing }, "app", "app-2");
        assert!(text.ends_with("70 free of 100. Run `pgstead cluster restart app`"), "{text}");
    }
}
