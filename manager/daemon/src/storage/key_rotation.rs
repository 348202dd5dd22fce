//! The schedule and the findings of key rotation for a pool's encrypted volumes. It runs every minute, and continues until no volume is
//! left.

use pgstead_types::{Finding, FindingCode, Tick};
use std::path::PathBuf;
use std::time::Duration;

/// How often the keys are checked. Each check runs LVM's `lvs`.
const EVERY: Duration = Duration::from_secs(60);
/// The most errors that the rotation of a pool's encryption keys reports. A full list is not needed: the volumes that are being created or
/// removed change from minute to minute anyway.
pub(super) const ERRORS_REPORTED_MAX: usize = 5;
/// The most steps in one run of a pool's key rotation, so that its loop always ends. A pool has fewer volumes and snapshots than this.
pub(super) const ROUNDS_MAX: usize = 10_000;

/// When this daemon last tried to rotate the encryption keys of a pool's volumes, and with what result.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub(super) tried: Option<Tick>,
    pub(super) seen: Seen,
}

/// The volume driver's last report about the encryption keys of a pool's volumes, with its errors as text.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) encrypted: usize,
    pub(super) newest: Option<u32>,
    pub(super) pending: usize,
    pub(super) fails: Vec<String>,
    pub(super) locked: Vec<String>,
    /// The error, if the last call to the driver failed altogether.
    pub(super) failed: Option<String>,
    pub(super) headers_fail: Option<String>,
    pub(super) not_needed: Vec<PathBuf>,
}

impl Keys {
    pub(super) fn is_due(&self, now: Tick) -> bool {
        self.tried.is_none_or(|tried| now.since(tried) >= EVERY)
    }

    pub fn findings(&self, pool: &str) -> Vec<Finding> {
        let Seen { encrypted, newest, pending, fails, locked, failed, headers_fail, not_needed } = &self.seen;
        let locked = locked.iter().map(|why| Finding::error(FindingCode::VolumeLocked, why.clone()));
        let failed = failed.as_ref().map(|why| {
            let text = format!("key maintenance for the pool {pool} failed: {why}; it is retried every minute");
            Finding::warning(FindingCode::KeyRotationFails, text)
        });
        let number = newest.unwrap_or_default();
        let fails_text = (!fails.is_empty()).then(|| {
            let text = format!(
                "{pending} of {encrypted} volumes and snapshots in the pool {pool} cannot be given key {number}: {}",
                fails.join("; ")
            );
            Finding::warning(FindingCode::KeyRotationFails, text)
        });
        let headers = headers_fail.as_ref().map(|why| {
            let text = format!(
                "not all headers of encrypted volumes in the pool {pool} are backed up: {why}; it is retried every \
                 minute"
            );
            Finding::warning(FindingCode::HeadersNotSaved, text)
        });
        let goes_on = (*pending > 0 && fails.is_empty()).then(|| {
            let text = format!(
                "{pending} of {encrypted} volumes and snapshots in the pool {pool} are yet to be given key {number}"
            );
            Finding::info(FindingCode::KeyRotation, text)
        });
        let files: Vec<String> = not_needed.iter().map(|path| path.display().to_string()).collect();
        let not_needed = (!files.is_empty()).then(|| {
            let text = format!(
                "nothing in the pool {pool} needs {} any more; delete it once you no longer need to read backups of \
                 the pool's disks",
                files.join(", ")
            );
            Finding::info(FindingCode::KeyNotNeeded, text)
        });
        locked.chain(failed).chain(fails_text).chain(headers).chain(goes_on).chain(not_needed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(seen: Seen) -> Vec<String> {
        Keys { tried: None, seen }.findings("nvme").into_iter().map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn a_key_rotation_is_reported_until_the_old_key_is_unneeded() {
        let seen = Seen { encrypted: 3, newest: Some(2), ..Seen::default() };
        assert_eq!(codes(Seen::default()), Vec::<String>::new());
        assert_eq!(codes(seen.clone()), Vec::<String>::new());
        assert_eq!(codes(Seen { pending: 2, ..seen.clone() }), ["key_rotation"]);
        let fails = vec!["vol-1: no key".to_string()];
        assert_eq!(codes(Seen { pending: 1, fails, ..seen.clone() }), ["key_rotation_fails"]);
        let locked = vec!["volume 1 cannot be used".to_string()];
        let failed = Some("others may read it".to_string());
        assert_eq!(codes(Seen { locked, failed, ..seen.clone() }), ["volume_locked", "key_rotation_fails"]);
        let not_needed = vec!["/k/000001.key".into()];
        let headers_fail = Some("no room".to_string());
        assert_eq!(codes(Seen { not_needed, headers_fail, ..seen }), ["headers_not_saved", "key_not_needed"]);
    }

    #[test]
    fn keys_are_checked_every_minute() {
        let at = |seconds: u64| Tick::from_millis(seconds * 1000);
        assert!(Keys::default().is_due(at(0)));
        let keys = Keys { tried: Some(at(0)), seen: Seen::default() };
        assert!(!keys.is_due(at(59)) && keys.is_due(at(60)));
    }
}
