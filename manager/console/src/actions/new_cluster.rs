//! The form that creates a cluster. Its dry run is the plan that `pgstead apply` would make.

use super::fields::{Fields, refusal};
use super::form::Action;
use super::operation;
use super::proposal::{Proposal, Subject, select, text_input};
use crate::buttons::creation_obstacle;
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, units};
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{AcceptedView, ProjectView, RepositoryView};
use pgstead_api::{Code, PlanAction, PlanView};
use pgstead_types::spec::{ClusterSpec, check_name};
use serde_json::{Value, json};

pub(super) struct NewCluster;

impl Action for NewCluster {
    /// No cluster can have this name.
    const FORM: &'static str = "_new";
    const TITLE: &'static str = "Create a cluster";
    const ABOUT: &'static str = "The cluster gets a database and a role that owns it.";
    const OPTIONS: &'static [&'static str] =
        &["name", "members", "postgres", "memory", "volume_size", "project", "repository"];

    fn subject(_: &str) -> Subject {
        Subject { name: "Clusters".to_string(), page: "/ui/clusters".to_string() }
    }

    async fn propose(visit: &Visit, _: &str, fields: &mut Fields) -> Part<Proposal> {
        let button = "Create the cluster".to_string();
        let mut proposal =
            Proposal { subject: Self::subject(""), obstacle: creation_obstacle(visit), button, ..Proposal::default() };
        if fields.given("members").is_none() {
            fields.set("members", ClusterSpec::named("app").members.to_string());
        }
        if let Some(name) = proposal.name_in(fields) {
            match plan(visit, name, fields).await {
                Ok(plan) => judge(&mut proposal, &plan, fields),
                Err(unread) => proposal.refuse_unread(&unread),
            }
        }
        let projects = visit.get_patiently::<Vec<ProjectView>>("/v1/projects").await.unwrap_or_default();
        let repositories = visit.get_patiently::<Vec<RepositoryView>>("/v1/repositories").await.unwrap_or_default();
        let projects = Vec::from_iter(projects.iter().map(|project| &project.name).filter(|name| *name != "default"));
        proposal.options = Some(html! {
            div.pad.fields {
                (text_input("Name", "name", fields, "lower-case letters, digits and hyphens"))
                (text_input("Members", "members", fields, "each on its own host"))
                (text_input("Postgres", "postgres", fields, "a major version; optional"))
                (text_input("Memory", "memory", fields, "of each member, such as 4GB; optional"))
                (text_input("Volume size", "volume_size", fields, "such as 50GB; optional"))
                @if visit.who.project.is_none() && !projects.is_empty() {
                    (select("Project", "project", Some("default"), projects, fields.text("project")))
                }
                @if !repositories.is_empty() {
                    @let names = repositories.iter().map(|repository| &repository.name);
                    (select("Back up to", "repository", Some("no backups"), names, fields.text("repository")))
                }
            }
        });
        proposal.add_words(&["cluster", "create", fields.given("name").unwrap_or("NAME")]);
        proposal.add_options(fields, &[("--members", "members"), ("--postgres", "postgres"), ("--memory", "memory")]);
        proposal.add_options(
            fields,
            &[("--volume-size", "volume_size"), ("--project", "project"), ("--repository", "repository")],
        );
        Ok(proposal)
    }

    async fn act(visit: &Visit, _: &str, fields: &Fields) -> Part<String> {
        let accepted: AcceptedView =
            visit.send(Method::POST, "/v1/clusters", Some(&spec(fields)?), fields.once()?).await?;
        Ok(operation::path(accepted.operation))
    }
}

fn spec(fields: &Fields) -> Part<Value> {
    let mut spec = json!({});
    for key in NewCluster::OPTIONS.iter().copied() {
        match (key, fields.given(key)) {
            (_, None) => {}
            ("members" | "postgres", Some(text)) => {
                let not_number =
                    |_| refusal(Code::Invalid, format!("the field {key} has {text:?}; expected a whole number"));
                spec[key] = text.parse::<u16>().map_err(not_number)?.into();
            }
            ("repository", Some(name)) => spec["repositories"] = json!([name]),
            (_, Some(text)) => spec[key] = text.into(),
        }
    }
    Ok(spec)
}

async fn plan(visit: &Visit, name: &str, fields: &Fields) -> Part<PlanView> {
    check_name("cluster name", name).map_err(|why| refusal(Code::Invalid, why.to_string()))?;
    let path = format!("/v1/clusters/{}/plan", encode(name));
    visit.check(Method::POST, &path, Some(&spec(fields)?)).await
}

fn judge(proposal: &mut Proposal, plan: &PlanView, fields: &Fields) {
    if plan.action != PlanAction::Create {
        return proposal.refuse(&format!("Cluster {} exists already. Choose another name", plan.name));
    }
    if let Some(why) = &plan.project_refusal {
        return proposal.refuse(why);
    }
    let members = fields.text("members").parse::<u64>().unwrap_or_default();
    proposal.say(Tone::Good, &format!("The hosts can take {} with {}", plan.name, units::plural(members, "member")));
    if members == 1 {
        proposal.say(Tone::Warn, "With one member, the cluster has no failover");
    }
    if fields.given("repository").is_none() {
        proposal.say(Tone::Warn, "Without a repository, the cluster has no backups");
    }
    plan.warnings.iter().for_each(|warning| proposal.say(Tone::Warn, warning));
}
