//! Questions that span the archives of a cluster from before and after a major upgrade.

use crate::catalog::Catalog;
use crate::ending::Ending;
use crate::error::{Error, Result};
use crate::plan::{Plan, plan};
use crate::repository::{Archive, Repository};
use pgstead_types::ClusterId;
use pgstead_types::backups::Target;

/// A target is looked for before this many upgrades.
pub(crate) const UPGRADES_MAX: usize = 8;

impl Repository {
    /// The cluster of that id or name. A name passes on with an upgrade and its undo. Otherwise a shared name is never guessed.
    pub fn find(&self, asked: &str) -> Result<Option<Archive>> {
        let named = self.clusters()?.into_iter().filter(|(id, name)| name == asked || id.to_string() == asked);
        let mut ids: Vec<_> = named.map(|(id, _)| id).collect();
        ids.dedup();
        if ids.len() <= 1 {
            return Ok(ids.first().map(|id| self.archive(*id)));
        }
        let mut holders = Vec::new();
        for id in &ids {
            match self.archive(*id).ending()? {
                Some(Ending::Upgraded { by } | Ending::Undone { by }) if ids.contains(&by) => {}
                _ => holders.push(*id),
            }
        }
        if let [holder] = holders[..] {
            return Ok(Some(self.archive(holder)));
        }
        let ids = ids.iter().map(ClusterId::to_string).collect::<Vec<_>>().join(", ");
        Err(Error::Refused(format!("several clusters were called {asked}; name one by its id (oldest first): {ids}")))
    }
}

/// Like [`plan`], but a target from before an upgrade goes to the old cluster. Returns the archive that the plan is for.
pub fn plan_across(mut archive: Archive, mut catalog: Catalog, target: &Target) -> Result<(Archive, Catalog, Plan)> {
    let refusal = match plan(&archive, &catalog, target) {
        Err(refusal @ Error::Refused(_)) => refusal,
        planned => return planned.map(|plan| (archive, catalog, plan)),
    };
    for _ in 0..UPGRADES_MAX {
        let Some(origin) = catalog.origin.clone() else { break };
        let may_be_earlier = match target {
            Target::Latest => false,
            Target::Time(time) => *time < origin.at,
            // A newer point of that name may be in WAL that cannot be read.
            Target::Named(_) => catalog.upgrade_reaches_end(),
            _ => true,
        };
        if !may_be_earlier {
            break;
        }
        archive = archive.repository.archive(origin.cluster);
        catalog = Catalog::read(&archive)?;
        match plan(&archive, &catalog, target) {
            Ok(plan) if plan.stop.lsn <= origin.seal.lsn => return Ok((archive, catalog, plan)),
            // After an undo, the old cluster has later WAL, which is no part of this cluster's past.
            Ok(_) => break,
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(refusal)
}
