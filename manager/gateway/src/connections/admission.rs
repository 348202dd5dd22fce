//! Limits client connections in total and per cluster, so that one cluster cannot use all connection slots.

use pgstead_types::ClusterId;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

#[derive(Clone)]
pub struct Admission(Arc<Inner>);

struct Inner {
    total_max: usize,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: usize,
    clusters: HashMap<ClusterId, u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Full {
    #[error("too many connections: this gateway has reached its limit of {0}")]
    Gateway(usize),
    #[error(
        "too many connections: this cluster has reached this gateway's limit of {0} per cluster (gateway.clients_max)"
    )]
    Cluster(u32),
}

/// A connection slot, which is released on drop.
pub struct Admitted {
    admission: Admission,
    cluster: ClusterId,
}

impl Admission {
    pub fn new(total_max: usize) -> Self {
        Self(Arc::new(Inner { total_max, counts: Mutex::default() }))
    }

    fn counts(&self) -> std::sync::MutexGuard<'_, Counts> {
        self.0.counts.lock().expect("no code panics while it holds this lock")
    }

    /// `clients_max` is the limit in the cluster's spec. Lowering it ends no session.
    pub fn try_admit(&self, cluster: ClusterId, clients_max: u32) -> Result<Admitted, Full> {
        let mut counts = self.counts();
        if counts.total >= self.0.total_max {
            return Err(Full::Gateway(self.0.total_max));
        }
        if counts.clusters.get(&cluster).copied().unwrap_or(0) >= clients_max {
            return Err(Full::Cluster(clients_max));
        }
        *counts.clusters.entry(cluster).or_default() += 1;
        counts.total += 1;
        Ok(Admitted { admission: self.clone(), cluster })
    }

    pub fn in_use(&self) -> usize {
        self.counts().total
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut counts = self.admission.counts();
        counts.total -= 1;
        if let Some(of_cluster) = counts.clusters.get_mut(&self.cluster) {
            *of_cluster -= 1;
            if *of_cluster == 0 {
                counts.clusters.remove(&self.cluster);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cluster_leaves_room_for_the_others() {
        let (a, b) = (ClusterId::from_u128(1), ClusterId::from_u128(2));
        let admission = Admission::new(3);
        let first = admission.try_admit(a, 2).unwrap();
        let _second = admission.try_admit(a, 2).unwrap();
        assert_eq!(admission.try_admit(a, 2).err(), Some(Full::Cluster(2)));
        let _third = admission.try_admit(b, 2).unwrap();
        assert_eq!(admission.try_admit(b, 2).err(), Some(Full::Gateway(3)));
        drop(first);
        assert!(admission.try_admit(b, 2).is_ok());
        assert_eq!(admission.in_use(), 2);
    }
}
