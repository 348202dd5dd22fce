//! Remembers when each cluster's CA expires. Reading 10,000 certificates for each status would take a tenth of a second.

use super::summary::Summary;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{ClusterId, SharedMap, WallTime};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

/// Clones share the dates.
#[derive(Clone, Default)]
pub struct CaDates(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    read: SharedMap<ClusterId, ClusterRecord>,
    /// `None` while the CA is being rotated.
    validity: BTreeMap<ClusterId, Option<Range<WallTime>>>,
}

impl CaDates {
    /// The clusters whose CA is being rotated, or whose validity `is_notable`.
    pub fn notable(&self, record: &Record, is_notable: impl Fn(&Range<WallTime>) -> bool) -> Vec<ClusterId> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for id in record.clusters.changed_since(&known.read) {
            known.validity.remove(&id);
            known.validity.extend(record.clusters.get(&id).map(|cluster| (id, validity_of(cluster))));
        }
        known.read = record.clusters.clone();
        known.validity.iter().filter(|(_, valid)| valid.as_ref().is_none_or(&is_notable)).map(|(id, _)| *id).collect()
    }
}

fn validity_of(cluster: &ClusterRecord) -> Option<Range<WallTime>> {
    let held = Some(cluster.secrets.authorities()).filter(|held| held.rotation().is_none())?;
    Summary::of_pem(held.signer().cert_pem).map(|ca| ca.not_before..ca.not_after)
}
