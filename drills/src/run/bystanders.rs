//! The other clusters of a real host that is hit. No load runs on them, so the controller's view of their health stands for it.

use super::site::{Site, Stage};
use crate::drill::aim::Hit;
use crate::drill::parts::Fault;
use crate::stage::deployment::Scene;
use crate::stage::real::also_hit;
use anyhow::anyhow;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::view::Health;
use pgstead_types::{ClusterId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// Nodes report no more often.
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub struct Bystanders {
    api: Client,
    /// Since when each has taken no writes.
    down: BTreeMap<ClusterId, Option<Tick>>,
    budget: Duration,
}

impl Bystanders {
    pub fn of(site: &Site<'_>, scene: &Scene, fault: &Fault, hit: &Hit) -> Result<Self, ClientError> {
        let (clusters, budget) = match site.stage {
            Stage::Real(real) if fault.action.takes_host() => (also_hit(scene, hit), real.budget.get()),
            _ => Default::default(),
        };
        let api = site.deployment.api_beside(&scene.nodes, hit)?;
        Ok(Self { api, down: clusters.into_iter().map(|id| (id, None)).collect(), budget })
    }

    /// Returns only if one of them has taken no writes for longer than the budget.
    pub async fn watch(mut self) -> anyhow::Error {
        if self.down.is_empty() {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            for cluster in self.api.clusters().await.unwrap_or_default() {
                let Some(since) = self.down.get_mut(&cluster.id) else { continue };
                *since = match cluster.health {
                    Health::NoLeader | Health::WritesWait => since.or(Some(Tick::now())),
                    Health::Unknown => *since,
                    _ => None,
                };
                if since.is_some_and(|since| Tick::now().since(since) > self.budget) {
                    return anyhow!("cluster {} has taken no writes for longer than --budget", cluster.name);
                }
            }
        }
    }
}
