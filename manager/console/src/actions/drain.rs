//! The form that drains a host, and the page that follows the drain.

use super::fields::{Fields, refusal};
use super::form::Action;
use super::operation::{Progress, Stage};
use super::proposal::{Proposal, Subject};
use crate::buttons::drain_obstacle;
use crate::frame::Section;
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, finding_group, merged, paths, prose, scrolling, units};
use axum::extract::Path;
use axum::response::Response;
use http::Method;
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{DrainCheckView, NodeServiceView, NodeView};
use serde_json::json;

const FINDINGS_SHOWN: usize = 20;

pub(super) struct Drain;

impl Action for Drain {
    const FORM: &'static str = "drain";
    const TITLE: &'static str = "Drain";
    const ABOUT: &'static str =
        "Leaders hand over first. Each member leaves after its replacement on another host is ready.";
    const OPTIONS: &'static [&'static str] = &[];
    const SECTION: Section = Section::Hosts;

    fn subject(name: &str) -> Subject {
        Subject::host(name)
    }

    async fn propose(visit: &Visit, name: &str, _: &mut Fields) -> Part<Proposal> {
        let node: NodeView = visit.check(Method::GET, &format!("/v1/nodes/{}", encode(name)), None).await?;
        let (subject, button) = (Subject::host(&node.name), format!("Drain {}", node.name));
        let mut proposal = Proposal { subject, button, obstacle: drain_obstacle(visit), ..Proposal::default() };
        proposal.add_words(&["node", "drain", &node.name]);
        if node.service == NodeServiceView::Draining {
            proposal.obstacle = Some(format!("{} is being drained already.", node.name));
            proposal.details = html! { p.pad { a href=(progress_path(&node.name)) { "Follow the drain" } } };
        } else if visit.who.clusters.is_none() {
            match check(visit, &node).await {
                Ok(check) => judge(&mut proposal, &node, &check),
                Err(unread) => proposal.refuse_unread(&unread),
            }
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let (guard, seen) = (fields.once()?, fields.text("seen"));
        let node: NodeView = visit.check(Method::GET, &format!("/v1/nodes/{}", encode(name)), None).await?;
        // A second click finds the drain under way, and its members changing.
        if node.service != NodeServiceView::Draining {
            let check = check(visit, &node).await?;
            if fingerprint(&check) != seen {
                return Err(refusal(Code::RevisionChanged, "the host's members or snapshots have changed"));
            }
            if loss(&node, &check).is_some() {
                fields.check_typed(&node.name)?;
            }
            let (path, body) = (format!("/v1/nodes/{}/service", node.id), json!({ "service": "draining" }));
            let sent = visit.send::<NodeView>(Method::PUT, &path, Some(&body), guard).await;
            // The view of a host with many members is too long to be kept for a repetition.
            sent.map(drop)
                .or_else(|unread| if unread.code() == Some(Code::AlreadyDone) { Ok(()) } else { Err(unread) })?;
        }
        Ok(progress_path(&node.name))
    }
}

fn progress_path(node: &str) -> String {
    format!("{}/draining", paths::host(node))
}

async fn check(visit: &Visit, node: &NodeView) -> Part<DrainCheckView> {
    visit.check(Method::GET, &format!("/v1/nodes/{}/drain/check", node.id), None).await
}

/// A node has no revision. This hash stands in for one: it changes with the members, their roles and the number of snapshots.
fn fingerprint(check: &DrainCheckView) -> String {
    let members = Vec::from_iter(check.members.iter().map(|one| (one.member.id, one.leads)));
    let facts = json!([check.node.id, members, check.left_out, check.snapshots]).to_string();
    let hash = ring::digest::digest(&ring::digest::SHA256, facts.as_bytes());
    hash.as_ref().iter().take(12).map(|byte| format!("{byte:02x}")).collect()
}

fn judge(proposal: &mut Proposal, node: &NodeView, check: &DrainCheckView) {
    if let Some(why) = &check.refused {
        return proposal.refuse(why);
    }
    let blocked = check.members.iter().filter(|one| one.blocked.is_some()).count() as u64;
    let leaders = check.members.iter().filter(|one| one.leads).count() as u64;
    let moving = check.members.len() as u64 - blocked;
    if moving > 0 {
        proposal.say(Tone::Good, &format!("{} can move", units::plural(moving, "member")));
    }
    if leaders > 0 {
        proposal.say(Tone::Info, &format!("{} must hand over by a switchover", units::plural(leaders, "leader")));
    }
    if blocked > 0 {
        let text = format!("{} cannot move now. The drain waits until that changes", units::plural(blocked, "member"));
        proposal.say(Tone::Warn, &text);
    }
    if check.left_out > 0 {
        proposal.say(Tone::Unknown, &format!("The dry run leaves out {} more members", check.left_out));
    }
    let name = &check.node.name;
    proposal.say(Tone::Info, &format!("{name} gets no new members until you run `pgstead node uncordon {name}`"));
    proposal.loss = loss(node, check);
    if !check.members.is_empty() {
        proposal.details = scrolling("Members that would leave", members_table(check));
    }
    proposal.pinned.push(("seen", fingerprint(check)));
}

/// Only the host's own reports list its snapshots. A silent host may have some that the controller does not know.
fn loss(node: &NodeView, check: &DrainCheckView) -> Option<String> {
    let is_silent = !node.observed.as_ref().is_some_and(|seen| seen.reachable);
    let deleted = match check.snapshots {
        0 if is_silent && !check.members.is_empty() => {
            format!("any that {} has. It does not report, so they are unknown", node.name)
        }
        0 => return None,
        count => units::plural(count as u64, "snapshot"),
    };
    Some(format!("Snapshots do not move, so the drain deletes {deleted}. To keep the data of one, fork it first."))
}

fn members_table(check: &DrainCheckView) -> Markup {
    html! {
        table.table {
            thead { tr { th { "Member" } th { "Role" } th { "Would move to" } } }
            tbody {
                @for one in &check.members {
                    tr {
                        th scope="row" { a href=(paths::cluster(&one.cluster.name)) { (one.member.name) } }
                        td { @if one.leads { "Leader" } @else { "Standby" } }
                        @match (&one.blocked, &one.to) {
                            (Some(why), _) => td.wraps.warn.toned { (prose(why)) },
                            (None, to) => td { (to.as_ref().map_or(units::UNKNOWN, |to| to.name.as_str())) },
                        }
                    }
                }
            }
        }
    }
}

pub(super) async fn progress(visit: Visit, Path(name): Path<String>) -> Response {
    let node = visit.get::<NodeView>(&format!("/v1/nodes/{}", encode(&name))).await;
    let findings = node.as_ref().map(|node| node.findings.as_slice()).unwrap_or_default();
    let more = html! {
        @if !findings.is_empty() {
            (Card::new("Findings").body(html! { @for group in merged(findings).iter().take(FINDINGS_SHOWN) { (finding_group(group, visit.now)) } }))
        }
    };
    let stage = node.map(|node| {
        let left = Vec::from_iter(node.members.iter().map(|held| held.member.name.as_str()));
        match node.service {
            NodeServiceView::Open | NodeServiceView::Cordoned => Stage::Unknown(format!("{name} is not being drained")),
            NodeServiceView::Draining if visit.who.clusters.is_some() => {
                Stage::Unknown(format!("{name} is being drained, and your token sees only some of its members"))
            }
            NodeServiceView::Draining if left.is_empty() => {
                Stage::Succeeded(format!("{name} has no members. `pgstead node uncordon {name}` returns it to service"))
            }
            NodeServiceView::Draining if node.is_drained() => {
                Stage::Succeeded(format!("{name} has only stopped members, which their clusters can do without"))
            }
            NodeServiceView::Draining => {
                Stage::Running(format!("Still on {name}: {}", units::names(&left, left.len() as u64, 8)))
            }
        }
    });
    let next = (paths::host(&name), format!("Show {name}"));
    Progress { subject: Subject::host(&name), title: "Drain", section: Section::Hosts, stage, next, more }.show(&visit)
}
