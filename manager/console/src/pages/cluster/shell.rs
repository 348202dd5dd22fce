//! The heading and the tabs of a cluster. They are drawn also for a cluster that is gone or cannot be read, because its events, logs
//! and backups have other sources.

use crate::buttons::Button;
use crate::frame::{Page, Section};
use crate::visit::{Part, Unread, Visit};
use crate::widgets::{Tone, badge, health_word, paths, units};
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{ClusterView, Health, Mode, Phase};
use std::collections::BTreeMap;

/// The last segment of each tab's path, its label, and whether it has anything to show of a cluster that is gone.
const TABS: [(&str, &str, bool); 10] = [
    ("", "Summary", true),
    ("queries", "Queries", false),
    ("why", "Why slow", true),
    ("charts", "Charts", true),
    ("backups", "Backups", true),
    ("logs", "Logs", true),
    ("databases", "Databases", false),
    ("settings", "Settings", false),
    ("events", "Events", true),
    ("connect", "Connect", false),
];

/// The parameters of a tab's address. A bad value goes to the API, whose answer explains it.
pub(super) type Asked = BTreeMap<String, String>;

pub(super) fn parameter<'a>(asked: &'a Asked, name: &str) -> &'a str {
    asked.get(name).map_or("", |value| value.trim())
}

/// The API's path for a cluster, or for a resource below it such as `/logs`.
pub(super) fn api_path(name: &str, resource: &str, query: &[(&str, &str)]) -> String {
    paths::with_query(&format!("/v1/clusters/{}{resource}", encode(name)), query)
}

/// Links of which one is chosen, such as the members. Each has its label and its address.
pub(super) fn switch(label: &str, chosen: &str, links: impl IntoIterator<Item = (String, String)>) -> Markup {
    html! {
        nav.switch aria-label=(label) {
            @for (text, href) in links { a href=(href) aria-current=[(text == chosen).then_some("true")] { (text) } }
        }
    }
}

pub(super) struct Shell {
    pub name: String,
    pub cluster: Part<ClusterView>,
    /// A badge beside the health, for a trouble that the health does not cover.
    pub warning: Option<String>,
}

impl Shell {
    pub async fn read(visit: &Visit, name: &str) -> Self {
        let cluster = visit.get::<ClusterView>(&api_path(name, "", &[])).await;
        Self { name: cluster.as_ref().map_or(name, |cluster| &cluster.name).to_string(), cluster, warning: None }
    }

    pub fn is_gone(&self) -> bool {
        self.cluster.as_ref().is_err_and(|unread| unread.code() == Some(Code::NotFound))
    }

    pub fn link(&self, tab: &str, query: &[(&str, &str)]) -> String {
        let path = if tab.is_empty() { paths::cluster(&self.name) } else { paths::cluster_page(&self.name, tab) };
        paths::with_query(&path, query)
    }

    pub fn live(&self, visit: &Visit, tab: &str, content: Markup) -> Page {
        Page::live(self.title(tab), Section::Clusters, self.around(visit, tab, content))
    }

    pub fn still(&self, visit: &Visit, tab: &str, content: Markup) -> Page {
        Page::still(self.title(tab), Section::Clusters, self.around(visit, tab, content))
    }

    /// A tab that has nothing to show without the cluster.
    pub fn unread(&self, visit: &Visit, tab: &str, unread: &Unread) -> Page {
        self.live(visit, tab, html! { (unread) }).with_status(unread.status())
    }

    fn title(&self, tab: &str) -> String {
        let label = TABS.iter().find(|line| line.0 == tab && !tab.is_empty()).map(|line| line.1);
        format!("{} · {}", label.unwrap_or(self.state().1), self.name)
    }

    fn state(&self) -> (Tone, &'static str) {
        match &self.cluster {
            Err(_) if self.is_gone() => (Tone::Plain, "Not found"),
            Err(_) => (Tone::Unknown, "Unknown"),
            Ok(cluster) if cluster.health == Health::NoLeader && cluster.mode == Some(Mode::Sealed) => {
                (Tone::Info, "Upgrading")
            }
            Ok(cluster) if cluster.health == Health::NoLeader && cluster.phase != Phase::Confirmed => {
                (Tone::Warn, "Changing leader")
            }
            Ok(cluster) if cluster.health == Health::Healthy && cluster.mode == Some(Mode::Asleep) => {
                (Tone::Plain, "Asleep")
            }
            Ok(cluster) => (cluster.health.into(), health_word(cluster.health)),
        }
    }

    fn around(&self, visit: &Visit, tab: &str, content: Markup) -> Markup {
        let (cluster, (tone, word)) = (self.cluster.as_ref().ok(), self.state());
        html! {
            div.heading.of-cluster {
                h1 {
                    @if let Some(project) = cluster.and_then(|cluster| cluster.spec.project.as_ref()) { span { (project) " / " } }
                    (self.name)
                }
                (badge(tone, word))
                @if let Some(warning) = &self.warning { (badge(Tone::Warn, warning)) }
                @if let Some(cluster) = cluster {
                    @if cluster.pause.is_some() { (badge(Tone::Warn, "Paused")) }
                    p { (describe(cluster)) }
                    div.buttons {
                        @for button in [Button::Switchover, Button::Restart, Button::Member, Button::Backup] { (button.show(visit, cluster)) }
                        @if !matches!(cluster.health, Health::Deleted | Health::Deleting) {
                            (crate::buttons::pause(visit, Some(&cluster.name), cluster.pause.is_some()))
                        }
                    }
                }
            }
            nav.tabs aria-label="Cluster" {
                @for (path, label, _) in TABS.iter().filter(|line| line.2 || !self.is_gone()) {
                    a href=(self.link(path, &[])) aria-current=[(*path == tab).then_some("page")] { (label) }
                }
            }
            (content)
        }
    }
}

fn describe(cluster: &ClusterView) -> String {
    let commits = match cluster.sync_set.needed {
        _ if cluster.standby.is_some() => "takes no writes".to_string(),
        0 => "commits wait for no standby".to_string(),
        needed => format!("a commit waits for {}", units::plural(needed.into(), "standby")),
    };
    let members = units::plural(cluster.members.len() as u64, "member");
    format!("Postgres {} · {members} · {commits} · epoch {}", cluster.postgres_major, cluster.epoch)
}
