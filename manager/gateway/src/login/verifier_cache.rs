//! The verifiers that the gateway has read, by cluster, role and salt. An outdated one admits no client, because Postgres checks the
//! proof again. So entries need no expiry.

use super::scram::{Salt, Verifier};
use pgstead_types::{ClusterId, Tick};
use std::collections::HashMap;
use std::time::Duration;

/// A role takes about 300 bytes.
const ROLES_MAX: usize = 10_000;
/// A standby that lags still has the previous salt. For an expired password, Postgres makes up another one.
const SALTS_MAX: usize = 4;
/// Failing logins cause at most one look-up per role and salt in this time.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

pub type RoleKey = (ClusterId, String);

#[derive(Default)]
pub struct VerifierCache {
    roles: HashMap<RoleKey, Role>,
}

#[derive(Default)]
struct Role {
    /// The newest look-up is last.
    entries: Vec<Entry>,
    used_at: Tick,
    last_lookup_failed: bool,
}

struct Entry {
    salt: Salt,
    /// `None` if the member had no verifier with this salt.
    verifier: Option<Verifier>,
    checked_at: Tick,
}

impl VerifierCache {
    /// Whether the next login of this role can probably do without a look-up.
    pub fn knows(&self, key: &RoleKey) -> bool {
        self.roles.get(key).is_some_and(|role| !role.last_lookup_failed)
    }

    pub fn get(&mut self, key: &RoleKey, salt: &Salt, now: Tick) -> Option<Verifier> {
        let role = self.roles.get_mut(key)?;
        role.used_at = now;
        role.entries.iter().find(|entry| entry.salt == *salt)?.verifier.clone()
    }

    /// Whether a look-up for this salt is too recent to repeat.
    pub fn is_fresh(&self, key: &RoleKey, salt: &Salt, now: Tick) -> bool {
        let is_fresh = |entry: &Entry| entry.salt == *salt && now.since(entry.checked_at) < RECHECK_AFTER;
        self.roles.get(key).is_some_and(|role| role.entries.iter().any(is_fresh))
    }

    /// Records a look-up. `asked` is the salt that the member has sent to a client.
    pub fn store(&mut self, key: &RoleKey, asked: Option<&Salt>, found: Option<Verifier>, now: Tick) {
        if self.roles.len() >= ROLES_MAX && !self.roles.contains_key(key) {
            self.evict();
        }
        let role = self.roles.entry(key.clone()).or_default();
        (role.used_at, role.last_lookup_failed) = (now, false);
        if let Some(salt) = asked {
            role.check(salt.clone(), None, now);
        }
        if let Some(verifier) = found {
            role.check(verifier.salt.clone(), Some(verifier), now);
        }
    }

    pub fn note_failure(&mut self, key: &RoleKey) {
        if let Some(role) = self.roles.get_mut(key) {
            role.last_lookup_failed = true;
        }
    }

    pub fn retain_clusters(&mut self, exists: impl Fn(ClusterId) -> bool) {
        self.roles.retain(|(cluster, _), _| exists(*cluster));
    }

    /// Names without a verifier go first, so that a client with made-up names does not push real roles out.
    fn evict(&mut self) {
        let worth = |role: &Role| (role.entries.iter().any(|entry| entry.verifier.is_some()), role.used_at);
        if let Some(key) = self.roles.iter().min_by_key(|(_, role)| worth(role)).map(|(key, _)| key.clone()) {
            self.roles.remove(&key);
        }
    }
}

impl Role {
    fn check(&mut self, salt: Salt, found: Option<Verifier>, now: Tick) {
        let index = self.entries.iter().position(|entry| entry.salt == salt);
        let before = index.and_then(|index| self.entries.remove(index).verifier);
        if self.entries.len() >= SALTS_MAX {
            self.entries.remove(0);
        }
        self.entries.push(Entry { salt, verifier: found.or(before), checked_at: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verifier(salt: usize) -> Verifier {
        let key = "A".repeat(43);
        Verifier::parse(&format!("SCRAM-SHA-256$4096:{salt}${key}=:{key}=")).unwrap()
    }

    fn key(role: impl ToString) -> RoleKey {
        (ClusterId::from_u128(1), role.to_string())
    }

    #[test]
    fn a_miss_is_remembered_briefly_and_only_for_its_salt() {
        let (mut cache, ann, at) = (VerifierCache::default(), key("ann"), Tick::from_millis);
        let (made_up, real) = (verifier(1).salt, verifier(2).salt);
        cache.store(&ann, Some(&made_up), None, at(0));
        assert!(cache.knows(&ann) && cache.get(&ann, &made_up, at(0)).is_none());
        assert!(cache.is_fresh(&ann, &made_up, at(999)) && !cache.is_fresh(&ann, &made_up, at(1000)));
        assert!(!cache.is_fresh(&ann, &real, at(1)), "a role that was just made is looked up at once");
    }

    #[test]
    fn a_role_keeps_its_last_salts_also_after_a_failed_lookup() {
        let (mut cache, ann, now) = (VerifierCache::default(), key("ann"), Tick::default());
        for salt in 0..=SALTS_MAX {
            cache.store(&ann, None, Some(verifier(salt)), now);
        }
        cache.note_failure(&ann);
        assert!(!cache.knows(&ann));
        for salt in 0..=SALTS_MAX {
            assert_eq!(cache.get(&ann, &verifier(salt).salt, now).is_some(), salt > 0, "{salt}");
        }
        assert!(cache.get(&(ClusterId::from_u128(2), "ann".into()), &verifier(1).salt, now).is_none());
    }

    #[test]
    fn made_up_names_push_no_role_out() {
        let mut cache = VerifierCache::default();
        cache.store(&key("ann"), None, Some(verifier(1)), Tick::default());
        for name in 0..ROLES_MAX + 5 {
            cache.store(&key(name), None, None, Tick::from_millis(1));
        }
        assert_eq!(cache.roles.len(), ROLES_MAX);
        assert!(cache.knows(&key("ann")));
    }
}
