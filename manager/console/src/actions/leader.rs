//! The forms for a switchover and for a restart. Both move the leader, and both forecast the sessions that would end.

use super::fields::Fields;
use super::form::Action;
use super::operation;
use super::proposal::{Proposal, checkbox, radio};
use crate::buttons::{Button, lacks_quorum};
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths, scrolling, units};
use http::Method;
use maud::{Markup, html};
use pgstead_api::percent::encode;
use pgstead_api::view::{
    AcceptedView, ClusterView, GatewaySessionsView, MemberView, RestartCheckView, Role, SwitchoverCheckView,
};
use pgstead_types::ClusterId;
use serde::de::DeserializeOwned;
use serde_json::json;

const SESSIONS_SHOWN: usize = 10;

pub(super) struct Switchover;

impl Action for Switchover {
    const FORM: &'static str = "switchover";
    const TITLE: &'static str = "Switch over";
    const ABOUT: &'static str =
        "A standby becomes the leader. Clients wait at the gateways, and no acknowledged commit is lost.";
    const OPTIONS: &'static [&'static str] = &["to", "now"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.obstacle = Button::Switchover.obstacle(visit, &cluster);
        let path = fields.appended_to(&format!("/v1/clusters/{}/switchover/check", cluster.id), &["to"]);
        match dry_run::<SwitchoverCheckView>(visit, &cluster, &path).await {
            Ok(None) => {}
            Ok(Some(check)) => {
                judge_switchover(&mut proposal, &check);
                if let Some(to) = &check.to {
                    fields.set("to", &to.name);
                    let query = format!("ended_by_switchover_to={}", to.id);
                    forecast_sessions(&mut proposal, visit, &cluster, &query, fields).await;
                }
            }
            Err(unread) => proposal.refuse_unread(&unread),
        }
        let standbys = cluster.members.iter().filter(|member| member.role == Role::Standby);
        proposal.options = Some(html! {
            div.pad.fields {
                fieldset.choices {
                    legend { "The new leader" }
                    @for member in standbys { (radio("to", &member.name, fields.text("to"), &member.name, &describe(member))) }
                }
                (without_patience(fields))
            }
        });
        proposal.add_words(&["cluster", "switchover", &cluster.name]);
        proposal.button = "Switch over".to_string();
        if let Some(to) = fields.given("to") {
            proposal.add_words(&["--to", to]);
            proposal.button = format!("Switch over to {to}");
        }
        if proposal.consent.is_some() {
            proposal.add_words(&["--accept-loss"]);
        }
        if fields.is_ticked("now") {
            proposal.add_words(&["--now"]);
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, _: &str, fields: &Fields) -> Part<String> {
        let path = format!("/v1/clusters/{}/switchover", fields.pinned::<ClusterId>("cluster")?);
        let body = json!({ "to": fields.given("to"), "overrule": fields.is_ticked("overrule"), "now": fields.is_ticked("now") });
        let accepted: AcceptedView = visit.send(Method::POST, &path, Some(&body), fields.once_at_revision()?).await?;
        Ok(operation::path(accepted.operation))
    }
}

/// `None` without a controller or a quorum. The form's obstacle then names the cause, and no result looks like a permission.
async fn dry_run<T: DeserializeOwned>(visit: &Visit, cluster: &ClusterView, path: &str) -> Part<Option<T>> {
    if !cluster.observed || lacks_quorum(cluster) {
        return Ok(None);
    }
    visit.check(Method::GET, path, None).await.map(Some)
}

fn judge_switchover(proposal: &mut Proposal, check: &SwitchoverCheckView) {
    if let (Some(from), Some(to), true) = (&check.from, &check.to, check.clear || check.overrulable) {
        let lag = check.lag_bytes.map(|lag| format!(", which is {} behind", units::bytes(lag))).unwrap_or_default();
        let tone = if check.clear { Tone::Good } else { Tone::Info };
        proposal.say(tone, &format!("{} hands over to {}{lag}, and becomes a standby", from.name, to.name));
    }
    proposal.say_findings(&check.findings);
    if check.to.is_none() {
        proposal.refuse("No standby can take over");
    } else if check.overrulable {
        proposal.consent = Some(("overrule", "Switch over despite the warnings"));
    } else if !check.clear {
        proposal.block();
    }
}

fn describe(member: &MemberView) -> String {
    let lag = member.observed.as_ref().and_then(|seen| seen.lag_bytes).filter(|_| member.is_well());
    let state = lag.map_or_else(|| "not seen streaming".to_string(), |lag| format!("{} behind", units::bytes(lag)));
    format!("on {} · {state}", member.node.name)
}

fn without_patience(fields: &Fields) -> Markup {
    checkbox("now", fields.is_ticked("now"), "Do not wait for open transactions", "their sessions end")
}

pub(super) struct Restart;

impl Action for Restart {
    const FORM: &'static str = "restart";
    const TITLE: &'static str = "Restart";
    const ABOUT: &'static str = "The members restart one at a time. The leader hands over before its turn.";
    const OPTIONS: &'static [&'static str] = &["now"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        proposal.obstacle = Button::Restart.obstacle(visit, &cluster);
        let path = format!("/v1/clusters/{}/restart/check", cluster.id);
        match dry_run::<RestartCheckView>(visit, &cluster, &path).await {
            Ok(None) => {}
            Ok(Some(RestartCheckView { refused: Some(why), .. })) => proposal.refuse(&why),
            Ok(Some(check)) => {
                let order = Vec::from_iter(check.order.iter().map(|member| member.name.as_str())).join(", then ");
                let tone = if check.warnings.is_empty() { Tone::Good } else { Tone::Info };
                proposal.say(tone, &format!("The restart takes {order}"));
                check.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
                forecast_sessions(&mut proposal, visit, &cluster, "ended_by_restart=true", fields).await;
            }
            Err(unread) => proposal.refuse_unread(&unread),
        }
        proposal.options = Some(html! { div.pad { (without_patience(fields)) } });
        proposal.add_words(&["cluster", "restart", &cluster.name]);
        if fields.is_ticked("now") {
            proposal.add_words(&["--now"]);
        }
        proposal.button = format!("Restart {}", units::plural(cluster.members.len() as u64, "member"));
        Ok(proposal)
    }

    async fn act(visit: &Visit, _: &str, fields: &Fields) -> Part<String> {
        let path = format!("/v1/clusters/{}/restart", fields.pinned::<ClusterId>("cluster")?);
        let path = paths::with_query(&path, &[("now", if fields.is_ticked("now") { "true" } else { "" })]);
        let accepted: AcceptedView = visit.send(Method::POST, &path, None, fields.once_at_revision()?).await?;
        Ok(operation::path(accepted.operation))
    }
}

/// The forecast is advice. The action stays possible without it.
async fn forecast_sessions(
    proposal: &mut Proposal,
    visit: &Visit,
    cluster: &ClusterView,
    query: &str,
    fields: &Fields,
) {
    let path = format!("/v1/clusters/{}/sessions?{query}", cluster.id);
    let ended = match visit.check::<GatewaySessionsView>(Method::GET, &path, None).await {
        Ok(ended) => ended,
        Err(unread) => return proposal.say(Tone::Unknown, &format!("The sessions are unknown: {}", unread.text())),
    };
    let count = (ended.sessions.len() + ended.left_out) as u64;
    if fields.is_ticked("now") {
        proposal.say(Tone::Warn, "Every session that is in a transaction at that moment ends");
    }
    if count > 0 {
        proposal.say(Tone::Warn, &format!("{} cannot move, and would end", units::plural(count, "session")));
        proposal.details = scrolling("Sessions that would end", sessions_table(&ended));
    } else if ended.warnings.is_empty() && !fields.is_ticked("now") {
        proposal.say(Tone::Good, "No session at the gateways would end");
    }
    ended.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
}

fn sessions_table(ended: &GatewaySessionsView) -> Markup {
    html! {
        table.table {
            thead { tr { th { "Session" } th { "Application" } th { "Role" } th { "Client" } th { "Why it ends" } } }
            tbody {
                @for session in ended.sessions.iter().take(SESSIONS_SHOWN) {
                    tr {
                        td { (session.id) } td { (session.application) } td { (session.role) } td { (session.client) }
                        td.wraps { (Vec::from_iter(session.cannot_move.iter().map(|why| why.message.as_str())).join("; ")) }
                    }
                }
            }
        }
    }
}
