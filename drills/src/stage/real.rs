//! The guards of a drill on a real cluster. They are asked before the drill, and again before each fault.

use super::deployment::{Deployment, Scene, spread, unwell};
use crate::args::RealArgs;
use crate::drill::aim::{Hit, survived};
use crate::drill::losses::{self, Change, Loss, Refusal};
use crate::drill::parts::{Action, Drill, Fault};
use crate::wait::until;
use pgstead_api::view::{ClusterView, Health, NodeView};
use pgstead_types::survival::Spread;
use pgstead_types::{ClusterId, WallTime};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// From the end of a fault until the controller hears the node again.
const RETURN_TIME: Duration = Duration::from_secs(10);
/// For copies of logical slots to be complete after the fault before, and for a busy leader to answer.
const LOSSES_TIME: Duration = Duration::from_secs(30);

/// What a fault that every cluster survives still has to keep to.
#[derive(Default)]
pub struct Terms {
    /// The clusters that it would disturb without leave.
    pub unconfirmed: BTreeSet<String>,
    /// A longer fault would get a member replaced. That copies all data to another host, and no abort undoes it.
    pub held_max: Option<Duration>,
}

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
    if let Some(origin) = drill.floating_address {
        return Some(
            origin
                .refuses("a drill adds its floating address to throwaway clusters only; leave out --cluster")
                .to_string(),
        );
    }
    drill.faults.iter().find_map(|fault| {
        let why = match fault.action {
            action if action.is_throwaway_only() => {
                format!("{action} runs on throwaway clusters only; leave out --cluster")
            }
            _ if fault.is_harsh() => {
                "`after`, `whole_host` and the target all are for throwaway clusters only; leave out --cluster"
                    .to_string()
            }
            _ if fault.adds_member => "add-member runs on throwaway clusters only; leave out --cluster".to_string(),
            _ if spread.asynchronous && fault.may_replace_leader() => LOSES_COMMITS.to_string(),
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

    /// An error if some cluster would not survive the fault.
    pub async fn terms(
        &self,
        deployment: &Deployment,
        scene: &Scene,
        fault: &Fault,
        hit: &Hit,
    ) -> Result<Terms, String> {
        let disturbed = disturbed(deployment, scene, fault, hit).await?;
        let held_max = |cluster: &ClusterView| {
            let is_away = fault.action.takes_host() && cluster.members.iter().any(|one| hit.contains(&one.node.name));
            Some(cluster.spec.replace_after.0.filter(|_| is_away)?.saturating_sub(RETURN_TIME))
        };
        for cluster in &disturbed {
            let replaced = held_max(cluster).filter(|most| *most <= fault.lasts).map(|_| {
                let after = cluster.spec.replace_after;
                format!("its member would be replaced after {after}; shorten the fault's `for`, or raise replace_after")
            });
            let harm = harm(fault.action, &spread(cluster, &scene.nodes), hit);
            if let Some(why) = harm.or_else(|| unwell(cluster, &scene.nodes)).or(replaced) {
                return Err(format!("{} would hit cluster {}: {why}", fault.action, cluster.name));
            }
        }
        let now = WallTime::now();
        let is_in_window = |cluster: &ClusterView| {
            let window = cluster.spec.window().ok().flatten().map(|window| window.next(now));
            window.is_some_and(|(from, until)| from <= now && now.plus(fault.lasts) < until)
        };
        let outside = disturbed.iter().filter(|cluster| !is_in_window(cluster)).map(|cluster| &cluster.name);
        Ok(Terms {
            unconfirmed: outside.filter(|name| !self.confirmed.contains(*name)).cloned().collect(),
            held_max: disturbed.iter().filter_map(held_max).min(),
        })
    }

    /// An error if the fault would take something from a cluster that no abort brings back. This asks every leader that may change,
    /// which takes time.
    pub async fn check_losses(
        &self,
        deployment: &Deployment,
        scene: &Scene,
        fault: &Fault,
        hit: &Hit,
    ) -> Result<(), String> {
        for cluster in disturbed(deployment, scene, fault, hit).await? {
            let Some(change) = Change::by(fault.action, &spread(&cluster, &scene.nodes), hit) else { continue };
            let (api, id) = (&deployment.api, cluster.id.to_string());
            let lasting = until(LOSSES_TIME, async || {
                let check = api.check_switchover(&id, None, false).await.map_err(|error| error.to_string())?;
                let now = api.cluster(&id).await.map_err(|error| error.to_string())?;
                match losses::refusal(&now, &check.findings, change, &self.accepted) {
                    Some(Refusal { why, may_pass: true }) => Err(why),
                    refusal => Ok(refusal.map(|refusal| refusal.why)),
                }
            });
            if let Some(why) = lasting.await.unwrap_or_else(|(_, why)| Some(why)) {
                return Err(format!("{} can change the leader of cluster {}: {why}", fault.action, cluster.name));
            }
        }
        Ok(())
    }
}

/// Why a cluster would not get over the fault whole.
fn harm(action: Action, spread: &Spread, hit: &Hit) -> Option<String> {
    // A lost daemon or a slow disk can end in a failover too.
    if spread.asynchronous && Change::by(action, spread, hit) == Some(Change::Failover) {
        return Some(LOSES_COMMITS.to_string());
    }
    survived(spread, hit).err().filter(|_| action.takes_host())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::check::healthy_spread;
    use pgstead_types::spec::{ClusterSpec, Durability};
    use pgstead_types::survival::{Host, Part, Place};

    /// With two voters the forecast is that writes stop. But the daemon outlives a slow disk, so a failover can happen.
    #[test]
    fn an_asynchronous_leader_is_not_hit_whatever_the_forecast() {
        let host = |(name, part): (&str, Part)| {
            let place = Place { region: "r".into(), zone: name.into() };
            Host { name: name.into(), place, votes: true, part, reachable: true, serves: true }
        };
        let spec = ClusterSpec { members: 2, durability: Durability::Asynchronous, ..ClusterSpec::named("app") };
        let spread = healthy_spread(&spec, [("a", Part::Leader), ("b", Part::Follows)].map(host).into());
        assert_eq!(harm(Action::SlowDisk, &spread, &["a".into()].into()).as_deref(), Some(LOSES_COMMITS));
        assert_eq!(harm(Action::SlowDisk, &spread, &["b".into()].into()), None);
        assert_eq!(harm(Action::Switchover, &spread, &Hit::new()), None);
    }
}
