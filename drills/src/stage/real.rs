//! The guards of a drill on a real cluster. They are asked before the drill, and again before each fault.

use super::deployment::{Deployment, Scene, spread, unwell};
use super::losses::{self, Change, Loss};
use crate::args::RealArgs;
use crate::drill::aim::{Hit, survived};
use crate::drill::parts::{Drill, Fault};
use pgstead_api::view::{ClusterView, Health, MemberView, NodeView, Role};
use pgstead_types::survival::{LossEffect, Spread};
use pgstead_types::{ClusterId, WallTime};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// From the end of a fault until the controller hears the node again.
const RETURN_TIME: Duration = Duration::from_secs(10);

pub struct Real {
    /// Clusters whose names were typed.
    pub confirmed: BTreeSet<String>,
    /// The write gap that is left for this drill and the later ones.
    pub budget: Cell<Duration>,
    /// The file that leads to the deployment.
    pub profile: PathBuf,
    via: Vec<String>,
    accepted: BTreeSet<Loss>,
}

/// Why the drill is not for this cluster.
pub fn unsupported(drill: &Drill, spread: &Spread) -> Option<String> {
    drill.faults.iter().find_map(|fault| {
        let why = match fault.action {
            action if action.is_throwaway_only() => {
                format!("{action} runs on throwaway clusters only; leave out --cluster")
            }
            _ if spread.asynchronous && fault.replaces_leader() => LOSES_COMMITS.to_string(),
            _ => return None,
        };
        Some(fault.origin.refuses(why).to_string())
    })
}

const LOSES_COMMITS: &str =
    "the cluster is asynchronous, so the loss of its leader could lose real commits; drill a throwaway one";

impl Real {
    pub fn new(args: &RealArgs, profile: PathBuf) -> Result<Self, String> {
        let via = shlex::split(&args.via).filter(|words| !words.is_empty());
        let via =
            via.ok_or("--via is empty or has an open quote; expected a command such as 'ssh root@{host} pgstead'")?;
        let (confirmed, accepted) =
            (args.confirm.iter().cloned().collect(), args.accept_loss.iter().copied().collect());
        Ok(Self { confirmed, budget: Cell::new(args.budget), profile, via, accepted })
    }

    /// The command line of `drill inject` on a node. No shell reads it here.
    pub fn injector(&self, node: &NodeView) -> Vec<String> {
        let via = self.via.iter().map(|word| word.replace("{node}", &node.name).replace("{host}", &node.host));
        via.chain(["drill", "inject"].map(String::from)).collect()
    }

    /// The clusters that the fault would disturb without leave. An error if another cluster would not survive it.
    pub async fn unconfirmed(
        &self,
        deployment: &Deployment,
        scene: &Scene,
        fault: &Fault,
        hit: &Hit,
    ) -> Result<BTreeSet<String>, String> {
        let disturbed = disturbed(deployment, scene, fault, hit).await?;
        for cluster in &disturbed {
            let spread = spread(cluster, &scene.nodes);
            let why = match survived(&spread, hit) {
                // A lost daemon or a very slow disk can end in a failover too.
                Ok(LossEffect::FailoverWithLoss) => Some(LOSES_COMMITS.to_string()),
                Err(why) if fault.action.takes_host() => Some(why),
                _ => unwell(cluster, &scene.nodes).or_else(|| would_be_replaced(cluster, fault, hit)),
            };
            if let Some(why) = why {
                return Err(format!("{} would hit cluster {}: {why}", fault.action, cluster.name));
            }
        }
        let now = WallTime::now();
        let is_in_window = |cluster: &ClusterView| {
            let window = cluster.spec.window().ok().flatten().map(|window| window.next(now));
            window.is_some_and(|(from, until)| from <= now && now.plus(fault.lasts) < until)
        };
        let outside = disturbed.into_iter().filter(|cluster| !is_in_window(cluster)).map(|cluster| cluster.name);
        Ok(outside.filter(|name| !self.confirmed.contains(name)).collect())
    }

    /// An error if the fault would take something from a cluster that no abort brings back. This asks every leader that would change,
    /// which takes time.
    pub async fn check_losses(
        &self,
        deployment: &Deployment,
        scene: &Scene,
        fault: &Fault,
        hit: &Hit,
    ) -> Result<(), String> {
        let change = if fault.action.is_planned() { Change::Planned } else { Change::Failover };
        let is_lost = |member: &MemberView| member.role == Role::Leader && hit.contains(&member.node.name);
        for cluster in disturbed(deployment, scene, fault, hit).await? {
            if change == Change::Failover && !cluster.members.iter().any(is_lost) {
                continue;
            }
            let check = deployment.api.check_switchover(&cluster.id.to_string(), None, false).await;
            let check = check.map_err(|error| error.to_string())?;
            if let Some(why) = losses::refusal(&cluster, &check.findings, change, &self.accepted) {
                return Err(format!("{} would hit the leader of cluster {}: {why}", fault.action, cluster.name));
            }
        }
        Ok(())
    }
}

/// A replacement copies all data to another host, and the end of the fault does not undo it.
fn would_be_replaced(cluster: &ClusterView, fault: &Fault, hit: &Hit) -> Option<String> {
    let after = cluster.spec.replace_after;
    let is_too_long = fault.action.takes_host() && after.0.is_some_and(|after| after <= fault.lasts + RETURN_TIME);
    let member = cluster.members.iter().find(|member| is_too_long && hit.contains(&member.node.name))?;
    Some(format!(
        "{} would be replaced after {after}; shorten the fault's `for`, or raise the cluster's replace_after",
        member.name
    ))
}

/// The other clusters with a member on these hosts; all of them, if the quorum goes too.
pub fn also_hit(scene: &Scene, hit: &Hit) -> BTreeSet<ClusterId> {
    let (lost, left): (Vec<_>, Vec<_>) =
        scene.nodes.iter().filter(|node| node.votes).partition(|node| hit.contains(&node.name));
    let nodes = scene.nodes.iter().filter(|node| hit.contains(&node.name) || left.len() <= lost.len());
    nodes.flat_map(|node| &node.members).map(|member| member.cluster.id).filter(|id| *id != scene.cluster.id).collect()
}

/// The drilled cluster, and the others that the fault hits.
async fn disturbed(
    deployment: &Deployment,
    scene: &Scene,
    fault: &Fault,
    hit: &Hit,
) -> Result<Vec<ClusterView>, String> {
    let mut all = vec![scene.cluster.clone()];
    for id in also_hit(scene, hit).into_iter().filter(|_| fault.action.takes_host()) {
        all.push(deployment.api.cluster(&id.to_string()).await.map_err(|error| error.to_string())?);
    }
    all.retain(|cluster| !matches!(cluster.health, Health::Deleted | Health::Deleting));
    Ok(all)
}

pub fn needs_confirmation(names: &BTreeSet<String>) -> String {
    let names = names.iter().cloned().collect::<Vec<_>>().join(",");
    format!(
        "the drill would disturb {names} outside of a maintenance window; wait for the window, or add --confirm {names}"
    )
}
