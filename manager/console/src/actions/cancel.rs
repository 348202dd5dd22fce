//! The form that cancels a query or ends its session. A backend is named by its pid and its start, because pids are reused.

use super::fields::Fields;
use super::form::Action;
use super::proposal::{Proposal, Subject, radio};
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths, units};
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{CancelCheckView, ChangedView};

pub(super) struct Cancel;

/// A session may run another statement by now. That makes a cancel pointless, but not the end of the session.
fn parameters(fields: &Fields) -> &'static [&'static str] {
    if fields.is_ticked("end") { &["started", "member", "end"] } else { &["started", "query_started", "member"] }
}

fn backend_path(name: &str, fields: &Fields) -> Part<String> {
    Ok(format!("/v1/clusters/{}/queries/{}", encode(name), fields.pinned::<u32>("pid")?))
}

impl Action for Cancel {
    const FORM: &'static str = "cancel";
    const TITLE: &'static str = "Cancel a query";
    const ABOUT: &'static str = "Stops one statement, or ends its session.";
    const OPTIONS: &'static [&'static str] = &["pid", "started", "query_started", "member", "end"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let subject = Subject::cluster(name);
        let obstacle = visit.lacking_role("DELETE", "/v1/clusters/{cluster}/queries/{pid}");
        let mut proposal = Proposal { subject, obstacle, ..Proposal::default() };
        let ends = fields.is_ticked("end");
        fields.set("end", if ends { "true" } else { "" });
        if proposal.obstacle.is_none() && fields.given("pid").is_none() {
            proposal.obstacle = Some("No query is chosen. Choose one on the cluster's tab Queries.".to_string());
        }
        if proposal.obstacle.is_none() {
            let path = fields.appended_to(&format!("{}/check", backend_path(name, fields)?), parameters(fields));
            match visit.check::<CancelCheckView>(Method::GET, &path, None).await {
                Ok(check) => {
                    fields.set("member", &check.member.name);
                    // The address may name only the session. The form must still cancel only the statement that it shows.
                    fields.set("query_started", check.query.query_started_at.clone().unwrap_or_default());
                    judge(&mut proposal, &check);
                }
                Err(unread) => proposal.refuse_unread(&unread),
            }
        }
        proposal.options = Some(html! {
            @for name in ["pid", "started", "query_started", "member"] { input type="hidden" name=(name) value=(fields.text(name)); }
            div.pad {
                fieldset.choices {
                    legend { "Stop" }
                    (radio("end", "", fields.text("end"), "only the statement", "the session stays connected"))
                    (radio("end", "true", fields.text("end"), "the whole session", "its transaction is rolled back"))
                }
            }
        });
        proposal.add_words(&["queries", "cancel", name, fields.given("pid").unwrap_or("PID")]);
        for (option, field) in [("--member", "member"), ("--started", "started")] {
            if let Some(value) = fields.given(field) {
                proposal.add_words(&[option, value]);
            }
        }
        if ends {
            proposal.add_words(&["--end"]);
        }
        proposal.button = if ends { "End the session" } else { "Cancel the query" }.to_string();
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let path = fields.appended_to(&backend_path(name, fields)?, parameters(fields));
        let _: ChangedView = visit.send(Method::DELETE, &path, None, fields.once()?).await?;
        let outcome = if fields.is_ticked("end") { "ended" } else { "cancelled" };
        let shown = [("member", fields.text("member")), ("outcome", outcome)];
        Ok(paths::with_query(&paths::cluster_page(name, "queries"), &shown))
    }
}

fn judge(proposal: &mut Proposal, check: &CancelCheckView) {
    let query = &check.query;
    match &check.refused {
        Some(why) => proposal.refuse(why),
        None => proposal.say(Tone::Info, &check.effect),
    }
    if query.blocks > 0 {
        proposal
            .say(Tone::Info, &format!("This session blocks {}", units::plural(query.blocks.into(), "other session")));
    }
    proposal.details = html! {
        dl.facts.pad {
            dt { "Session" } dd { (query.pid) " on " (check.member.name) }
            dt { "Client" }
            dd {
                (query.role) " in database " (query.database)
                @if let Some(client) = &query.client { ", from " (client) }
                @if !query.application.is_empty() { " (" (query.application) ")" }
            }
            dt { "State" } dd { (query.state) @if let Some(wait) = &query.wait { ", waits for " (wait) } }
            @if let Some(age_ms) = query.transaction_age_ms { dt { "Transaction" } dd { "open for " (units::duration(age_ms)) } }
            dt { "Statement" } dd { pre.statement { (query.text) @if query.text_is_cut { " …" } } }
        }
    };
}
