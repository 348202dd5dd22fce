//! Adds and removes a cluster's followers.

use crate::codes::EventKind;
use crate::followers::{FOLLOWERS_MAX, Follower};
use crate::ids::ClusterId;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::follower_change::FollowerChange;
use crate::record::{ClusterRecord, MOVING, Record};
use crate::spec::check_name;
use crate::time::WallTime;

impl Record {
    pub(super) fn change_followers(
        &mut self,
        at: WallTime,
        id: ClusterId,
        change: &FollowerChange,
    ) -> Result<(), Refusal> {
        self.check_format(MOVING)?;
        let mut cluster = self.clusters.get(&id).ok_or_else(|| not_found("cluster", id))?.clone();
        let (kind, message) = match change {
            FollowerChange::Add { name, certificate_pem } => {
                self.check_new_follower(&cluster, name)?;
                let follower = Follower {
                    certificate_pem: certificate_pem.clone(),
                    ca_pem: cluster.secrets.authorities().bundle(),
                    added_at: at,
                };
                cluster.followers.all.insert(name.clone(), follower);
                (EventKind::FollowerAdded, format!("follower {name} added to cluster {}", cluster.spec.name))
            }
            FollowerChange::Remove { name } => {
                cluster.followers.all.remove(name).ok_or_else(|| not_found("follower", name))?;
                (EventKind::FollowerRemoved, format!("follower {name} removed from cluster {}", cluster.spec.name))
            }
        };
        cluster.revision += 1;
        self.clusters.insert(id, cluster);
        // Gateways repeat the serial once they accept the new list of certificates.
        self.trust.serial += 1;
        self.note(at, kind, message, Some(id), None);
        Ok(())
    }

    fn check_new_follower(&self, cluster: &ClusterRecord, name: &str) -> Result<(), Refusal> {
        check_name("follower name", name).map_err(|why| conflict(why.to_string()))?;
        cluster.check_active()?;
        self.check_not_upgrading(cluster.id)?;
        let of = &cluster.spec.name;
        if !cluster.is_in_service() || self.pending_rollback_of(cluster.id).is_some() {
            return Err(conflict(format!(
                "cluster {of} is kept aside or is being replaced, so no server can follow it"
            )));
        }
        if cluster.followers.all.contains_key(name) {
            return Err(Refusal::Exists { what: "follower".into(), name: name.to_string() });
        }
        if cluster.followers.all.len() >= FOLLOWERS_MAX {
            return Err(conflict(format!(
                "cluster {of} has {FOLLOWERS_MAX} followers, which is the limit; remove one first"
            )));
        }
        Ok(())
    }
}

impl ClusterRecord {
    /// A cluster that takes this one's place has another history, so followers could not go on. It would also ignore a seal.
    pub fn check_no_followers(&self) -> Result<(), Refusal> {
        if self.demoted_to().is_some() || self.outside_source().is_some() {
            return Err(conflict(format!(
                "cluster {} has left the writes to another deployment; promote it first",
                self.spec.name
            )));
        }
        let Some(follower) = self.followers.all.keys().next() else { return Ok(()) };
        let name = &self.spec.name;
        Err(conflict(format!(
            "the follower {follower} could not follow {name} any more; run `pgstead follower remove {name} {follower}` \
             first, and copy the follower again afterwards"
        )))
    }
}
