//! Follows what exposed tokens do after a lock-out. pgstead cannot tell the intruder from the rightful holder of a token, so every secret
//! that such a token makes, supplies or reads is exposed too. Only `access recover` makes a token without using another one.

use crate::ids::{AccessTokenId, TokenId};
use crate::record::refusal::conflict;
use crate::record::{Applied, Command, Record, Refusal};
use crate::trust::change::TrustChange;
use crate::trust::lock_out::{Fingerprint, FollowUp};
use std::collections::BTreeSet;

/// The most marks of values that the record no longer holds. An exposed token could otherwise grow the record without end.
const STALE_MAX: usize = 10_000;

impl Record {
    /// Applies the command of an exposed token.
    pub(super) fn apply_for_exposed(&mut self, command: &Command) -> Result<Applied, Refusal> {
        if matches!(command, Command::Trust { change: TrustChange::CloseFollowUps { .. }, .. }) {
            return Err(conflict(
                "your token is exposed, so it cannot close an entry; get a new token with `pgstead access recover` on \
                 an honest host, and repeat the command with it",
            ));
        }
        let before = self.supplied_keys();
        let applied = self.apply(command)?;
        for key in self.supplied_keys().difference(&before) {
            self.mark_exposed(key.clone());
        }
        Ok(applied)
    }

    /// The keys that only a request can bring into the record.
    fn supplied_keys(&self) -> BTreeSet<Fingerprint> {
        let certificates = self.clusters.values().filter_map(|cluster| cluster.secrets.trust.certificate.as_ref());
        let credentials = self.repositories.values().filter_map(|repository| repository.location.credentials.as_ref());
        let keys = certificates.map(|own| &own.key_pem).chain(credentials.map(|key| &key.secret_access_key));
        let keys = keys.chain(self.webhooks.values().flat_map(|webhook| [&webhook.secret, &webhook.url]));
        let keys = keys.chain(self.links.values().flat_map(|link| link.secrets()));
        keys.map(|key| Fingerprint::of(key.expose())).collect()
    }

    /// The mark for a new access token or join token, if the token that asks for it is exposed.
    pub(super) fn mark_for_issued(&self, by: AccessTokenId, secret_sha256: &str) -> Option<Fingerprint> {
        self.is_token_exposed(by).then(|| Fingerprint::of(secret_sha256))
    }

    pub(super) fn mark_exposed(&mut self, secret: Fingerprint) {
        if self.trust.lock_outs.exposed.len() > STALE_MAX {
            let held = self.fingerprints();
            if self.trust.lock_outs.exposed.difference(&held).count() > STALE_MAX {
                self.trust.lock_outs.exposed.retain(|mark| held.contains(mark));
            }
        }
        self.trust.lock_outs.exposed.insert(secret);
    }

    /// Asks for another review of the joins if a host has joined with an exposed join token.
    pub(super) fn review_join(&mut self, token: TokenId) {
        let is_exposed = self.join_tokens.get(&token).is_some_and(|held| self.was_exposed(&held.secret_sha256));
        if let Some(node) = self.trust.lock_outs.all.last().map(|last| last.node).filter(|_| is_exposed) {
            self.trust.lock_outs.open.insert(FollowUp::ReviewJoins { node });
        }
    }
}
