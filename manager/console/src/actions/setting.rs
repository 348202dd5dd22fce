//! The form that changes one Postgres setting. The cluster's own Postgres checks the value in the dry run.

use super::fields::Fields;
use super::form::Action;
use super::operation;
use super::proposal::{Proposal, radio, text_input};
use crate::buttons::Button;
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths};
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::ClusterView;
use pgstead_api::{UpdateCheckView, is_secret};
use pgstead_types::{ClusterId, OperationId};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) struct Setting;

impl Action for Setting {
    const FORM: &'static str = "setting";
    const TITLE: &'static str = "Change a setting";
    const ABOUT: &'static str = "All members get the value. If Postgres refuses it, nothing changes.";
    const OPTIONS: &'static [&'static str] = &["name", "value", "restart"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
        let mut proposal = Proposal::for_cluster(&cluster);
        (proposal.obstacle, proposal.button) =
            (Button::Setting.obstacle(visit, &cluster), "Change the setting".to_string());
        if is_secret(fields.text("name"), fields.text("value")) && fields.given("value").is_some() {
            fields.set("value", "");
            proposal.refuse(
                "This looks like a secret, and a form's values stay in the browser's history. Use the command line",
            );
        }
        if proposal.name_in(fields).is_some() {
            let path = format!("/v1/clusters/{}/check-update", cluster.id);
            match visit.check::<UpdateCheckView>(Method::POST, &path, Some(&change(fields))).await {
                Ok(check) => judge(&mut proposal, &check, fields),
                Err(unread) => proposal.refuse_unread(&unread),
            }
        }
        let restart = fields.text("restart");
        proposal.options = Some(html! {
            div.pad.fields {
                (text_input("Name", "name", fields, "such as work_mem"))
                (text_input("Value", "value", fields, "the default if empty"))
                fieldset.choices {
                    legend { "If it needs a restart" }
                    (radio("restart", "", restart, "Wait for the next restart", ""))
                    (radio("restart", "now", restart, "Restart now", "one member at a time"))
                    @if let Some(window) = &cluster.spec.maintenance_window {
                        (radio("restart", "in_window", restart, "Restart in the maintenance window", window))
                    }
                }
            }
        });
        let setting = fields.given("name").unwrap_or("NAME");
        proposal.add_words(&["cluster", "update", &cluster.name]);
        match fields.given("value") {
            Some(value) => proposal.add_words(&["--set", &format!("{setting}={value}")]),
            None => proposal.add_words(&["--unset", setting]),
        }
        if !restart.is_empty() {
            proposal.add_words(&["--restart", &restart.replace('_', "-")]);
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        /// A request that changes nothing may have no operation.
        #[derive(Deserialize)]
        struct Begun {
            operation: Option<OperationId>,
        }
        let path = format!("/v1/clusters/{}", fields.pinned::<ClusterId>("cluster")?);
        let begun: Begun = visit.send(Method::PATCH, &path, Some(&change(fields)), fields.once_at_revision()?).await?;
        Ok(begun.operation.map_or_else(|| paths::cluster_page(name, "settings"), operation::path))
    }
}

fn change(fields: &Fields) -> Value {
    json!({ "settings": { (fields.text("name")): fields.given("value") }, "restart": fields.given("restart") })
}

fn judge(proposal: &mut Proposal, check: &UpdateCheckView, fields: &Fields) {
    if check.differences.is_empty() {
        proposal.say(Tone::Info, &format!("{} has this value already", fields.text("name")));
        proposal.obstacle = Some("There is nothing to change.".to_string());
    }
    for difference in &check.differences {
        let name = difference.name.trim_start_matches("settings.");
        let [before, after] =
            [&difference.before, &difference.after].map(|value| value.as_deref().unwrap_or("its default"));
        proposal.say(Tone::Good, &format!("{name} changes from {before} to {after}"));
    }
    match (check.differences.iter().any(|difference| difference.needs_restart), fields.text("restart")) {
        (false, _) if check.differences.is_empty() => {}
        (false, _) => proposal.say(Tone::Info, "It needs no restart"),
        (true, "") => proposal.say(Tone::Warn, "It needs a restart, and takes effect only at the next one"),
        (true, _) => {
            proposal.say(Tone::Warn, "It needs a restart. The members restart one at a time, and the leader hands over")
        }
    }
    check.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
}
