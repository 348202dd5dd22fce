//! Turns the growth of volumes into events. The nodes grow volumes without the controller, because a full disk cannot wait for a quorum.

use crate::observed::Observed;
use pgstead_types::record::Record;
use pgstead_types::record::notices::Notice;
use pgstead_types::{Bytes, MemberId};
use std::collections::BTreeMap;

/// The last reported size of each volume that may grow automatically.
#[derive(Default)]
pub(super) struct VolumeSizes(BTreeMap<MemberId, Bytes>);

impl VolumeSizes {
    pub fn note(&mut self, record: &Record, observed: &Observed) -> Vec<Notice> {
        let (before, mut notices) = (std::mem::take(&mut self.0), Vec::new());
        for cluster in record.scaling_clusters().filter(|cluster| cluster.spec.volume_limit.is_some()) {
            for &member in cluster.members.keys() {
                let known = before.get(&member).copied();
                let Some(to) = observed.last(cluster, member).and_then(|report| report.volume_size).or(known) else {
                    continue;
                };
                self.0.insert(member, to);
                notices.extend(known.filter(|from| *from < to).map(|from| Notice::VolumeGrew { member, from, to }));
            }
        }
        notices
    }
}
