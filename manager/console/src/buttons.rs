//! The buttons that open the forms of actions. A disabled button says why.

use crate::visit::{Visit, lacking_role};
use crate::widgets::{Icon, paths};
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, Health, Mode, Phase, StatusNodeView};
use pgstead_types::access::tokens::Role;

/// An action on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Button {
    Switchover,
    Restart,
    Backup,
    Drill,
    Restore,
}

impl Button {
    /// The last segment of the form's path, the label, and the role that the API demands.
    fn facts(self) -> (&'static str, &'static str, Role) {
        match self {
            Self::Switchover => ("switchover", "Switch over…", Role::Operator),
            Self::Restart => ("restart", "Restart…", Role::Operator),
            Self::Backup => ("backup", "Back up…", Role::Operator),
            Self::Drill => ("drill", "Run a drill…", Role::Owner),
            Self::Restore => ("restore", "Restore…", Role::Owner),
        }
    }

    /// Why the action is not possible now. The form's dry run may find more reasons.
    pub(crate) fn obstacle(self, role: Role, cluster: &ClusterView) -> Option<String> {
        let needs_leader = matches!(self, Self::Switchover | Self::Restart | Self::Backup);
        let of_cluster = match cluster.health {
            // A controller that has lost the quorum still answers.
            _ if lacks_quorum(cluster) => Some("The voters have no quorum, so nothing can be changed."),
            _ if !cluster.observed => Some("The controller does not answer, so nothing can be changed."),
            Health::Deleted | Health::Deleting if self != Self::Restore => Some("The cluster is deleted."),
            Health::Creating => Some("The cluster is still being created."),
            _ if self == Self::Restart && cluster.mode == Some(Mode::Following) => {
                Some("Restart a standby cluster with pgstead cluster restart.")
            }
            _ if needs_leader && cluster.standby.is_some() => {
                Some("This needs a leader, and the cluster serves only reads.")
            }
            _ if needs_leader && cluster.mode == Some(Mode::Asleep) => {
                Some("The cluster is asleep. A client wakes it.")
            }
            _ if needs_leader && cluster.phase != Phase::Confirmed => Some("A change of leader is under way."),
            _ if self == Self::Switchover && cluster.members.len() < 2 => Some("The cluster has no standby."),
            _ if matches!(self, Self::Backup | Self::Drill) && cluster.spec.repositories.is_empty() => {
                Some("The cluster has no repository.")
            }
            _ => None,
        };
        lacking_role(role, self.facts().2).or(of_cluster.map(str::to_string))
    }

    pub(crate) fn show(self, visit: &Visit, cluster: &ClusterView) -> Markup {
        let (form, label, role) = self.facts();
        let href = paths::cluster_page(&cluster.name, form);
        button(label, &href, self.obstacle(visit.role, cluster), visit.role < role)
    }
}

pub(crate) fn lacks_quorum(cluster: &ClusterView) -> bool {
    cluster.findings.iter().any(|finding| finding.code == "no_quorum")
}

/// Why this visitor may not drain a host.
pub(crate) fn drain_obstacle(visit: &Visit) -> Option<String> {
    let of_scope = visit.who.clusters.is_some().then(|| "This needs a token for the whole deployment.".to_string());
    lacking_role(visit.role, Role::Operator).or(of_scope)
}

pub(crate) fn drain(visit: &Visit, node: &StatusNodeView) -> Markup {
    let of_token = drain_obstacle(visit);
    let is_about_token = of_token.is_some();
    let of_host = node.all_members_stranded.then(|| "A drain could move none of its members now.".to_string());
    button("Drain…", &format!("{}/drain", paths::host(&node.name)), of_token.or(of_host), is_about_token)
}

/// A disabled button still takes the focus, so that a keyboard or a finger can bring up the reason.
fn button(label: &str, href: &str, obstacle: Option<String>, is_about_token: bool) -> Markup {
    html! {
        @match obstacle {
            None => a.button href=(href) { (label) },
            Some(why) => button.explained type="button" aria-disabled="true" {
                @if is_about_token { (Icon::Lock) }
                (label) " " span.why { (why) }
            },
        }
    }
}
