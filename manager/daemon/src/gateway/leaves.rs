//! Signs the gateway's server certificates, one for each cluster. The routes hold them; this file remembers when each one is due.
//! A restarted daemon signs new ones.

use crate::pki::cluster::{Leaf, LeafWanted, RENEW_AFTER_MS};
use pgstead_types::{ClusterId, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;

/// The most leaves that one round replaces, which takes a few milliseconds. A new leader never waits for thousands of signatures.
const REPLACED_MAX: usize = 16;

#[derive(Default)]
pub struct Leaves {
    /// The stamp of each leaf's inputs, and the time of its signature.
    signed: BTreeMap<ClusterId, (u64, WallTime)>,
    hasher: RandomState,
    /// The clusters whose leaf waits for a later round. Each keeps its previous leaf meanwhile.
    due: BTreeSet<ClusterId>,
    /// The clusters whose leaf could not be signed. They too keep their previous leaf.
    failed: BTreeSet<ClusterId>,
    replaced: usize,
}

fn is_old(signed_at: WallTime, now: WallTime) -> bool {
    now.0.abs_diff(signed_at.0) >= RENEW_AFTER_MS
}

impl Leaves {
    /// Returns the waiting clusters whose turn it is.
    pub fn begin_round(&mut self) -> Vec<ClusterId> {
        self.replaced = 0;
        self.due.iter().copied().take(REPLACED_MAX).collect()
    }

    /// Makes the leaves due that are a day old, that a wrong clock dated a day ahead, or whose signing has failed.
    pub fn check_dates(&mut self, now: WallTime) {
        self.due.extend(self.signed.iter().filter(|(_, (_, at))| is_old(*at, now)).map(|(id, _)| *id));
        self.due.append(&mut self.failed);
    }

    /// Returns a new leaf if the cluster has none, or if its leaf is due and this round has time for it.
    pub fn renew(&mut self, cluster: ClusterId, wanted: &LeafWanted<'_>, now: WallTime) -> Option<Leaf> {
        self.due.remove(&cluster);
        self.failed.remove(&cluster);
        let stamp = wanted.stamp(&self.hasher);
        match self.signed.get(&cluster) {
            Some((held, at)) if *held == stamp && !is_old(*at, now) => return None,
            Some(_) if self.replaced >= REPLACED_MAX => {
                self.due.insert(cluster);
                return None;
            }
            Some(_) => self.replaced += 1,
            None => {}
        }
        // The gateway gets a key and its certificate in one message, so each leaf can have a new key.
        match Leaf::sign(wanted, None, now) {
            Ok(leaf) => {
                self.signed.insert(cluster, (stamp, now));
                Some(leaf)
            }
            Err(error) => {
                self.failed.insert(cluster);
                tracing::error!(%cluster, error = %crate::error_chain::chain(&error), "cannot sign the gateway's certificate");
                None
            }
        }
    }

    pub fn forget(&mut self, cluster: ClusterId) {
        self.signed.remove(&cluster);
        self.due.remove(&cluster);
        self.failed.remove(&cluster);
    }

    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn are_current(&self) -> bool {
        self.due.is_empty() && self.failed.is_empty()
    }
}
