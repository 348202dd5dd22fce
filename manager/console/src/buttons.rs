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
    Member,
    Backup,
    Drill,
    Restore,
    Setting,
    NewDatabase,
    NewRole,
}

impl Button {
    /// The last segment of the form's path, the label, the API's resource below the cluster, and the columns of the table of activities.
    fn facts(self) -> (&'static str, &'static str, &'static str, &'static [Request]) {
        match self {
            Self::Switchover => {
                ("switchover", "Switch over…", "switchover", &[Request::ChangeLeader, Request::UseLeader])
            }
            Self::Restart => ("restart", "Restart…", "restart", &[Request::Restart, Request::UseLeader]),
            // The form also starts a stopped member and cancels, which nothing blocks.
            Self::Member => ("member", "One member…", "members/{member}/restart", &[]),
            Self::Backup => ("backup", "Back up…", "backups", &[Request::UseLeader]),
            Self::Drill => ("drill", "Run a drill…", "restore", &[]),
            Self::Restore => ("restore", "Restore…", "restore", &[]),
            Self::Setting => ("setting", "Change a setting…", "check-update", &[]),
            Self::NewDatabase => ("new-database", "Create a database…", "databases", &[Request::UseLeader]),
            Self::NewRole => ("new-role", "Create a role…", "roles", &[Request::UseLeader]),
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
            Self::Restart if busy == Some(Activity::Following) => {
                Some("Restart a standby cluster with pgstead cluster restart")
            }
            // These forms are tied to no revision, so they may wake the cluster.
            Self::NewDatabase | Self::NewRole if busy == Some(Activity::Sleep) => None,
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

/// Why this visitor may not create a cluster.
pub(crate) fn creation_obstacle(visit: &Visit) -> Option<String> {
    let is_too_narrow = visit.who.clusters.is_some() && visit.who.project.is_none();
    let of_scope = is_too_narrow.then(|| "This needs a token for a project or the whole deployment.".to_string());
    visit.lacking_role("POST", "/v1/clusters").or(of_scope)
}

pub(crate) fn new_cluster(visit: &Visit) -> Markup {
    button("Create a cluster…", "/ui/clusters/_new", creation_obstacle(visit), true)
}

pub(crate) fn new_token(visit: &Visit) -> Markup {
    button("Create a token…", "/ui/access/new-token", visit.lacking_role("POST", "/v1/access-tokens"), true)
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

pub(crate) fn maintain(visit: &Visit, node: &StatusNodeView) -> Markup {
    button("Maintenance…", &format!("{}/maintain", paths::host(&node.name)), drain_obstacle(visit), true)
}

/// Why this visitor may not pause or resume a cluster, or the whole deployment.
pub(crate) fn pause_obstacle(visit: &Visit, is_deployment: bool) -> Option<String> {
    let is_too_narrow = is_deployment && visit.who.clusters.is_some();
    let of_scope = is_too_narrow.then(|| "This needs a token for the whole deployment.".to_string());
    visit.lacking_role("PUT", if is_deployment { "/v1/pause" } else { "/v1/clusters/{cluster}/pause" }).or(of_scope)
}

/// The button that pauses a cluster, or the deployment if none is named. During a pause, it resumes.
pub(crate) fn pause(visit: &Visit, cluster: Option<&str>, is_paused: bool) -> Markup {
    let (form, verb) = if is_paused { ("resume", "Resume") } else { ("pause", "Pause") };
    let (label, href) = match cluster {
        Some(name) => (format!("{verb}…"), paths::cluster_page(name, form)),
        None => (format!("{verb} all…"), format!("/ui/{form}")),
    };
    button(&label, &href, pause_obstacle(visit, cluster.is_none()), true)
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
