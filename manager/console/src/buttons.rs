//! The buttons that open the forms of actions. A disabled button says why.

use crate::visit::Visit;
use crate::widgets::{Icon, paths, sentence};
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, Health, StatusNodeView};
use pgstead_types::FindingCode;
use pgstead_types::record::{Activity, Request};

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
    /// The last segment of the form's path, the label, the API's resource below the cluster, and the columns of the table of activities.
    fn facts(self) -> (&'static str, &'static str, &'static str, &'static [Request]) {
        match self {
            Self::Switchover => ("switchover", "Switch over…", "switchover", &[Request::ChangeLeader, Request::UseLeader]),
            Self::Restart => ("restart", "Restart…", "restart", &[Request::Restart, Request::UseLeader]),
            Self::Backup => ("backup", "Back up…", "backups", &[Request::UseLeader]),
            Self::Drill => ("drill", "Run a drill…", "restore", &[]),
            Self::Restore => ("restore", "Restore…", "restore", &[]),
        }
    }

    fn lacking_role(self, visit: &Visit) -> Option<String> {
        visit.lacking_role("POST", &format!("/v1/clusters/{{cluster}}/{}", self.facts().2))
    }

    /// Why the action is not possible now. The form's dry run may find more reasons.
    pub(crate) fn obstacle(self, visit: &Visit, cluster: &ClusterView) -> Option<String> {
        let busy = self.facts().3.iter().find_map(|request| visit.obstacle_to(cluster, *request));
        let of_cluster = match self {
            // A controller that has lost the quorum still answers.
            _ if lacks_quorum(cluster) => Some("the voters have no quorum, so nothing can be changed"),
            _ if !cluster.observed => Some("the controller does not answer, so nothing can be changed"),
            Self::Restart if busy == Some(Activity::Following) => Some("Restart a standby cluster with pgstead cluster restart"),
            _ if busy.is_some() => busy.map(Activity::in_words),
            Self::Switchover if cluster.members.len() < 2 => Some("the cluster has no standby"),
            Self::Backup | Self::Drill if cluster.spec.repositories.is_empty() => Some("the cluster has no repository"),
            Self::Drill | Self::Restore if cluster.health == Health::Creating => Some("the cluster has no backup yet"),
            _ => None,
        };
        self.lacking_role(visit).or(of_cluster.map(sentence))
    }

    pub(crate) fn show(self, visit: &Visit, cluster: &ClusterView) -> Markup {
        let (form, label, ..) = self.facts();
        let href = paths::cluster_page(&cluster.name, form);
        button(label, &href, self.obstacle(visit, cluster), self.lacking_role(visit).is_some())
    }
}

pub(crate) fn lacks_quorum(cluster: &ClusterView) -> bool {
    cluster.findings.iter().any(|finding| finding.code == FindingCode::NoQuorum)
}

/// Why this visitor may not drain a host.
pub(crate) fn drain_obstacle(visit: &Visit) -> Option<String> {
    let of_scope = visit.who.clusters.is_some().then(|| "This needs a token for the whole deployment.".to_string());
    visit.lacking_role("PUT", "/v1/nodes/{node}/service").or(of_scope)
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
