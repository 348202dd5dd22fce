//! The forms that create a database and a role. The API would alter an existing one, so the dry run refuses a name that is taken.

use super::fields::Fields;
use super::form::Action;
use super::proposal::{Proposal, checkbox, text_input};
use crate::buttons::Button;
use crate::visit::{Part, Visit};
use crate::widgets::{Tone, paths};
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{ChangedView, ClusterView, Mode};
use pgstead_types::ClusterId;
use pgstead_types::objects::{Kind, check_object};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) struct NewDatabase;

impl Action for NewDatabase {
    const FORM: &'static str = "new-database";
    const TITLE: &'static str = "Create a database";
    const ABOUT: &'static str = "It gets the cluster's locale and encoding.";
    const OPTIONS: &'static [&'static str] = &["name", "owner", "extensions"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let (mut proposal, cluster) =
            propose(visit, name, (Kind::Database, Button::NewDatabase), fields, "owner").await?;
        proposal.options = Some(html! {
            div.pad.fields {
                (text_input("Name", "name", fields, ""))
                (text_input("Owner", "owner", fields, &format!("a role; {} if empty", cluster.spec.owner)))
                (text_input("Extensions", "extensions", fields, "separated by commas; optional"))
            }
        });
        proposal.add_options(fields, &[("--owner", "owner")]);
        listed(fields, "extensions").into_iter().for_each(|extension| proposal.add_words(&["--extension", extension]));
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let body = json!({ "name": fields.text("name"), "owner": fields.given("owner"), "extensions": listed(fields, "extensions") });
        create(visit, name, "databases", &body, fields).await
    }
}

pub(super) struct NewRole;

impl Action for NewRole {
    const FORM: &'static str = "new-role";
    const TITLE: &'static str = "Create a role";
    const ABOUT: &'static str = "pgstead generates its password. The tab Connect shows it.";
    const OPTIONS: &'static [&'static str] = &["name", "member_of", "createdb", "no_login"];

    async fn propose(visit: &Visit, name: &str, fields: &mut Fields) -> Part<Proposal> {
        let (mut proposal, _) = propose(visit, name, (Kind::Role, Button::NewRole), fields, "member_of").await?;
        proposal.options = Some(html! {
            div.pad.fields {
                (text_input("Name", "name", fields, ""))
                (text_input("Member of", "member_of", fields, "roles such as pg_read_all_data, separated by commas; optional"))
                (checkbox("createdb", fields.is_ticked("createdb"), "May create databases", ""))
                (checkbox("no_login", fields.is_ticked("no_login"), "Cannot log in", "a group without a password"))
            }
        });
        for group in listed(fields, "member_of") {
            proposal.add_words(&["--member-of", group]);
        }
        let member_of = listed(fields, "member_of").into_iter().map(str::to_string).collect();
        let role = pgstead_types::objects::RoleSpec { member_of, ..Default::default() };
        if let Some(warning) = role.host_access_warning(fields.text("name")) {
            proposal.say(Tone::Warn, &warning);
            proposal.consent = Some(("host_access", "Give this role access to the hosts"));
        }
        for (option, field) in [("--createdb", "createdb"), ("--no-login", "no_login")] {
            if fields.is_ticked(field) {
                proposal.add_words(&[option]);
            }
        }
        Ok(proposal)
    }

    async fn act(visit: &Visit, name: &str, fields: &Fields) -> Part<String> {
        let (createdb, login) =
            (fields.is_ticked("createdb").then_some(true), fields.is_ticked("no_login").then_some(false));
        let body = json!({ "name": fields.text("name"), "member_of": listed(fields, "member_of"), "createdb": createdb, "login": login });
        create(visit, name, "roles", &body, fields).await
    }
}

fn listed<'a>(fields: &'a Fields, name: &str) -> Vec<&'a str> {
    fields.text(name).split(',').map(str::trim).filter(|word| !word.is_empty()).collect()
}

/// The field `roles_in` names roles that must exist.
async fn propose(
    visit: &Visit,
    name: &str,
    (kind, button): (Kind, Button),
    fields: &Fields,
    roles_in: &str,
) -> Part<(Proposal, ClusterView)> {
    let cluster: ClusterView = visit.check(Method::GET, &format!("/v1/clusters/{}", encode(name)), None).await?;
    let (mut proposal, noun) = (Proposal::for_cluster(&cluster), kind.as_str());
    (proposal.obstacle, proposal.button) = (button.obstacle(visit, &cluster), format!("Create the {noun}"));
    proposal.add_words(&[noun, "create", cluster.name.as_str(), fields.given("name").unwrap_or("NAME")]);
    let Some(new) = proposal.name_in(fields) else { return Ok((proposal, cluster)) };
    if let Err(why) = check_object(kind, new) {
        proposal.refuse(&why.to_string());
    } else if cluster.mode == Some(Mode::Asleep) {
        // Both lists would wake the cluster.
        proposal.say(
            Tone::Warn,
            &format!("The cluster sleeps, and this wakes it. If it has the {noun} {new}, that gets these options"),
        );
    } else {
        let (taken, roles) = tokio::join!(names(visit, &cluster, noun), names(visit, &cluster, Kind::Role.as_str()));
        // The list leaves out the roles of Postgres itself.
        let is_unknown = |role: &&str| !role.starts_with("pg_") && !roles.iter().flatten().any(|held| held == role);
        match (&taken, &roles, listed(fields, roles_in).into_iter().find(is_unknown)) {
            (Err(unread), _, _) | (_, Err(unread), _) => proposal.refuse_unread(unread),
            (Ok(taken), _, _) if taken.iter().any(|held| held == new) => {
                proposal.refuse(&format!("the {noun} {new} exists already. Choose another name"));
            }
            (_, _, Some(role)) => proposal.refuse(&format!("there is no role {role}. Create it first")),
            _ => proposal.say(Tone::Good, &format!("The name {new} is free")),
        }
    }
    Ok((proposal, cluster))
}

async fn names(visit: &Visit, cluster: &ClusterView, noun: &str) -> Part<Vec<String>> {
    #[derive(Deserialize)]
    struct Named {
        name: String,
    }
    let all: Vec<Named> = visit.get_patiently(&format!("/v1/clusters/{}/{noun}s", cluster.id)).await?;
    Ok(all.into_iter().map(|one| one.name).collect())
}

async fn create(visit: &Visit, name: &str, resource: &str, body: &Value, fields: &Fields) -> Part<String> {
    let path = format!("/v1/clusters/{}/{resource}", fields.pinned::<ClusterId>("cluster")?);
    let _: ChangedView = visit.send(Method::POST, &path, Some(body), fields.once()?).await?;
    Ok(paths::cluster_page(name, "databases"))
}
