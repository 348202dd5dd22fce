//! The form that restarts, stops, starts or rebuilds one member, and the form for a host's maintenance.

use super::fields::{Fields, refusal};
use super::form::Action;
use super::operation;
use super::proposal::{Proposal, Subject, radio, select};
use crate::buttons::drain_obstacle;
use crate::frame::Section;
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths};
use http::Method;
use maud::html;
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{AcceptedView, ActionCheckView, ClusterView, NodeView, Role};
use pgstead_types::record::MemberAction;
use pgstead_types::{ClusterId, MemberId};

async fn add_check(visit: &Visit, path: &str, proposal: &mut Proposal) {
    match visit.check::<ActionCheckView>(Method::GET, path, None).await {
        Ok(check) => {
            match &check.refused {
                Some(why) => proposal.refuse(why),
                None => proposal.say(Tone::Good, "It can begin now"),
            }
            check.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
        }
        Err(unread) => proposal.refuse_unread(&unread),
    }
}

fn action_in(fields: &Fields) -> Option<MemberAction> {
    MemberAction::ALL.into_iter().find(|action| action.as_str() == fields.text("action"))
}

pub(super) struct Member;

impl Action for Member {
    const FORM: &'static str = "member";
    const TITLE: &'static str = "One member";
    const ABOUT: &'static str = "A leader hands over first. The other members go on serving.";
    const OPTIONS: &'static [&'static str] = &["member", "action"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let member = match fields.given("member") {
            Some(asked) => cluster.members.iter().find(|member| member.name == asked),
            None => cluster
                .members
                .iter()
                .min_by_key(|member| (member.action.is_none(), !member.stopped, member.role == Role::Leader)),
        };
        let member = member.ok_or_else(|| refusal(Code::NotFound, "the cluster has no such member"))?;
        let usual = if member.stopped { MemberAction::Start } else { MemberAction::Restart };
        let action = member.action.or(action_in(fields)).unwrap_or(usual);
        let verb = action.as_str();
        fields.set("member", &member.name);
        fields.set("action", verb);
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.pinned.push(("id", member.id.to_string()));
        proposal.add_words(&["member", verb, &member.name]);
        proposal.options = Some(html! {
            div.pad.fields {
                (select("Member", "member", None, cluster.members.iter().map(|member| &member.name), &member.name))
                fieldset.choices {
                    legend { "Action" }
                    (radio("action", "restart", verb, "Restart", "its Postgres"))
                    (radio("action", "stop", verb, "Stop", "until it is started; it is not replaced"))
                    (radio("action", "start", verb, "Start", "a stopped member"))
                    (radio("action", "rebuild", verb, "Rebuild", "delete its volume, and copy the data anew"))
                    (radio("action", "checksums", verb, "Checksums", "turn them on while it is down"))
                }
            }
        });
        if member.action.is_some() {
            proposal.obstacle = visit.lacking_role("DELETE", "/v1/clusters/{cluster}/members/{member}/operation");
            proposal.say(Tone::Info, &format!("The {} of {} is under way", action.noun(), member.name));
            proposal.add_words(&["--cancel"]);
            proposal.pinned.push(("cancel", "true".to_string()));
            proposal.button = format!("Cancel the {}", action.noun());
            return Ok(proposal);
        }
        proposal.obstacle = visit.lacking_role("POST", &format!("/v1/clusters/{{cluster}}/members/{{member}}/{verb}"));
        add_check(
            visit,
            &format!("/v1/clusters/{}/members/{}/check?action={verb}", cluster.id, member.id),
            &mut proposal,
        )
        .await;
        if action == MemberAction::Rebuild {
            proposal.loss = Some(format!("The volume of {} is deleted, with its snapshots.", member.name));
        }
        proposal.button = match action {
            MemberAction::Checksums => format!("Turn checksums on for {}", member.name),
            _ => format!("{}{} {}", verb[..1].to_uppercase(), &verb[1..], member.name),
        };
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let member = format!(
            "/v1/clusters/{}/members/{}",
            fields.pinned::<ClusterId>("cluster")?,
            fields.pinned::<MemberId>("id")?
        );
        let action = action_in(fields).ok_or_else(|| refusal(Code::Invalid, "the form names no action"))?;
        let (method, last, guard) = match fields.is_ticked("cancel") {
            true => (Method::DELETE, "operation", fields.once()?),
            false => (Method::POST, action.as_str(), fields.once_at_revision()?),
        };
        if last == "rebuild" {
            fields.check_typed(name)?;
        }
        let accepted: AcceptedView = visit.send(method, &format!("{member}/{last}"), None, guard).await?;
        Ok(operation::path(accepted.operation))
    }
}

/// Offers the next step of the maintenance. The host's page shows what it waits for.
pub(super) struct Maintain;

impl Action for Maintain {
    const FORM: &'static str = "maintain";
    const TITLE: &'static str = "Maintenance";
    const ABOUT: &'static str =
        "The host's leaders hand over, and its members are not replaced. One host is in maintenance at a time.";
    const OPTIONS: &'static [&'static str] = &[];
    const SECTION: Section = Section::Hosts;

    fn subject(name: &str) -> Subject {
        Subject::host(name)
    }

    async fn propose(visit: &Visit, name: &str, _: &mut Fields) -> Part<Proposal> {
        let node: NodeView = visit.check(Method::GET, &format!("/v1/nodes/{}", encode(name)), None).await?;
        let mut proposal =
            Proposal { subject: Subject::host(&node.name), obstacle: drain_obstacle(visit), ..Proposal::default() };
        proposal.add_words(&["node", "maintain", &node.name]);
        let (next, button) = match &node.maintenance {
            None => ("begin", "Begin the maintenance"),
            Some(held) if held.returning => ("cancel", "Give the maintenance up"),
            Some(_) => ("done", "The work is done"),
        };
        match &node.maintenance {
            None if proposal.obstacle.is_some() => {}
            None => add_check(visit, &format!("/v1/nodes/{}/maintenance/check", node.id), &mut proposal).await,
            Some(held) => {
                proposal.add_words(&[&format!("--{next}")]);
                match (held.returning, held.may_go) {
                    (true, _) => proposal
                        .say(Tone::Warn, "The host is not healthy yet. The maintenance ends by itself when it is"),
                    (false, true) => proposal.say(Tone::Good, "The host may go down now"),
                    (false, false) => proposal.say(Tone::Warn, "The host may not go down yet. Its findings say why"),
                }
            }
        }
        proposal.pinned.push(("next", next.to_string()));
        proposal.button = button.to_string();
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let (method, rest) = match fields.text("next") {
            "begin" => (Method::PUT, ""),
            "done" => (Method::POST, "/done"),
            "cancel" => (Method::DELETE, ""),
            _ => return Err(refusal(Code::Invalid, "the form names no step")),
        };
        visit
            .send::<()>(method, &format!("/v1/nodes/{}/maintenance{rest}", encode(name)), None, fields.once()?)
            .await?;
        Ok(paths::host(name))
    }
}
