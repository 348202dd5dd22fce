//! The forms that pause and resume a cluster. Without a cluster's name, they are about the deployment.

use super::fields::{Fields, refusal};
use super::form::Action;
use super::proposal::{Proposal, Subject};
use crate::buttons::pause_obstacle;
use crate::visit::{Part, Visit};
use crate::widgets::Tone;
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{ClusterView, FindingView, PauseView, StatusView};
use pgstead_api::{Code, parse_duration};
use pgstead_types::{ClusterId, FindingCode};
use serde_json::json;

fn subject(name: &str) -> Subject {
    match name {
        "" => Subject { name: "All clusters".to_string(), page: "/ui".to_string() },
        name => Subject::cluster(name),
    }
}

/// The parts that both forms share. Also returns the present pause and the findings.
async fn read(visit: &Visit, name: &str, verb: &str) -> Part<(Proposal, Option<PauseView>, Vec<FindingView>)> {
    let (mut proposal, pause, findings) = if name.is_empty() {
        let status: StatusView = visit.check(Method::GET, "/v1/status?limit=1", None).await?;
        let mut proposal = Proposal { subject: subject(name), ..Proposal::default() };
        proposal.add_words(&[verb]);
        (proposal, status.pause, status.findings)
    } else {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.add_words(&["cluster", verb, &cluster.name]);
        (proposal, cluster.pause, cluster.findings)
    };
    proposal.obstacle = pause_obstacle(visit, name.is_empty());
    Ok((proposal, pause, findings))
}

fn api_path(name: &str, fields: &Fields) -> Part<String> {
    Ok(match name {
        "" => "/v1/pause".to_string(),
        _ => format!("/v1/clusters/{}/pause", fields.pinned::<ClusterId>("cluster")?),
    })
}

pub(super) struct Pause;

impl Action for Pause {
    const FORM: &'static str = "pause";
    const TITLE: &'static str = "Pause";
    const ABOUT: &'static str =
        "pgstead begins no failover and no other work of its own. Backups, gateways and your commands go on.";
    const OPTIONS: &'static [&'static str] = &["for", "reason"];

    fn subject(name: &str) -> Subject {
        subject(name)
    }

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let (mut proposal, present, _) = read(visit, name, "pause").await?;
        let length = fields.given("for").unwrap_or("1h").to_string();
        fields.set("for", &length);
        match parse_duration(&length) {
            Ok(_) => proposal.say(Tone::Warn, &format!("For {length}, writes wait if a leader is lost")),
            Err(why) => proposal.refuse(&why),
        }
        if let Some(pause) = present {
            proposal.say(Tone::Info, &format!("There is a pause already, {}", pause.in_words()));
        }
        proposal.add_words(&["--for", &length]);
        if let Some(reason) = fields.given("reason") {
            proposal.add_words(&["--reason", reason]);
        }
        proposal.options = Some(html! {
            div.pad.fields {
                label.field { "Length, such as 30m or 2h" input name="for" value=(length) required; }
                label.field { "Reason" input name="reason" value=(fields.text("reason")) maxlength="200"; }
            }
        });
        proposal.button = "Pause".to_string();
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let length = parse_duration(fields.text("for")).map_err(|why| refusal(Code::Invalid, why))?;
        let body = json!({ "for_seconds": length.as_secs(), "reason": fields.given("reason") });
        visit.send::<PauseView>(Method::PUT, &api_path(name, fields)?, Some(&body), fields.once()?).await?;
        Ok(subject(name).page)
    }
}

pub(super) struct Resume;

impl Action for Resume {
    const FORM: &'static str = "resume";
    const TITLE: &'static str = "Resume";
    const ABOUT: &'static str = "The pause ends now. pgstead replaces lost leaders and members again.";
    const OPTIONS: &'static [&'static str] = &[];

    fn subject(name: &str) -> Subject {
        subject(name)
    }

    async fn propose(visit: &Visit, name: &str, _: &mut Fields) -> Part<Proposal> {
        let (mut proposal, present, findings) = read(visit, name, "resume").await?;
        match present {
            Some(pause) => proposal.say(Tone::Info, &format!("The pause would last {}", pause.in_words())),
            None => proposal.refuse("There is no pause"),
        }
        for finding in findings.iter().filter(|finding| finding.code == FindingCode::FailoverPaused) {
            let cluster = finding.cluster.as_deref().unwrap_or("A cluster");
            proposal.say(Tone::Warn, &format!("The leader of {cluster} is lost, and is replaced at once"));
        }
        proposal.button = "Resume".to_string();
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        visit.send::<()>(Method::DELETE, &api_path(name, fields)?, None, fields.once()?).await?;
        Ok(subject(name).page)
    }
}
