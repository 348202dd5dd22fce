//! The form that creates an access token. The secret is only in the answer to the form: no address and no later page has it.

use super::fields::Fields;
use super::form::Action;
use super::proposal::{Proposal, Subject, radio, text_input};
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit, lacking_role};
use crate::widgets::{Card, Tone, command};
use axum::response::Response;
use http::Method;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{AccessTokenView, ClusterView, IssuedTokenView, ProjectView};
use pgstead_api::{Page as List, parse_duration};
use pgstead_types::access::tokens::Role;
use pgstead_types::spec::check_name;
use serde_json::json;

const PATH: &str = "/v1/access-tokens";

pub(super) struct NewToken;

impl Action for NewToken {
    const FORM: &'static str = "new-token";
    const TITLE: &'static str = "Create a token";
    const ABOUT: &'static str = "It cannot have a higher role, a wider scope or a later expiry than your own token.";
    const OPTIONS: &'static [&'static str] = &["name", "role", "project", "cluster", "ttl"];
    const SECTION: Section = Section::Access;

    fn subject(_: &str) -> Subject {
        Subject { name: "Access".to_string(), page: "/ui/access".to_string() }
    }

    async fn propose(visit: &Visit, _: &str, fields: &mut Fields) -> Part<Proposal> {
        let (obstacle, button) = (visit.lacking_role("POST", PATH), "Create the token".to_string());
        let mut proposal = Proposal { subject: Self::subject(""), obstacle, button, ..Proposal::default() };
        let role = Role::ALL.into_iter().find(|role| role.as_str() == fields.text("role")).unwrap_or(Role::Viewer);
        fields.set("role", role.as_str());
        if fields.given("project").or(fields.given("cluster")).is_none() {
            match (&visit.who.project, visit.who.clusters.as_ref().and_then(|clusters| clusters.first())) {
                (Some(project), _) => fields.set("project", project),
                (None, Some(cluster)) => fields.set("cluster", &cluster.name),
                (None, None) => {}
            }
        }
        if let Some(name) = proposal.name_in(fields) {
            match judge(visit, name, role, fields).await {
                Ok(scope) => {
                    proposal.say(Tone::Good, &format!("Token {name} gets the role {role} for {scope}"));
                    proposal.say(Tone::Info, "The token ends if your own token is revoked");
                }
                Err(why) => proposal.refuse(&why),
            }
        }
        proposal.options = Some(html! {
            div.pad.fields {
                (text_input("Name", "name", fields, "the audit shows it"))
                fieldset.choices {
                    legend { "Role" }
                    @for one in Role::ALL.into_iter().filter(|one| *one <= visit.role) {
                        (radio("role", one.as_str(), role.as_str(), one.as_str(), rights(one)))
                    }
                }
                (text_input("Only for the project", "project", fields, "optional"))
                (text_input("Only for the cluster", "cluster", fields, "optional"))
                (text_input("Valid for", "ttl", fields, "such as 30d, or never; at most 90 days if empty"))
            }
        });
        proposal.add_words(&["access", "create", fields.given("name").unwrap_or("NAME")]);
        proposal.add_options(
            fields,
            &[("--role", "role"), ("--project", "project"), ("--cluster", "cluster"), ("--ttl", "ttl")],
        );
        Ok(proposal)
    }

    /// Returns the secret.
    async fn act(visit: &Visit, _: &str, fields: &Fields) -> Part<String> {
        let [project, cluster, ttl] = ["project", "cluster", "ttl"].map(|name| fields.given(name));
        let body = json!({ "name": fields.text("name"), "role": fields.text("role"), "project": project, "cluster": cluster, "ttl": ttl });
        let issued: IssuedTokenView = visit.send(Method::POST, PATH, Some(&body), fields.once()?).await?;
        Ok(issued.secret)
    }

    fn answer(visit: &Visit, secret: &str) -> Response {
        let body = html! {
            div.heading { (Self::subject("").heading("The new token")) }
            (Card::new("Secret").id("secret").body(html! {
                div.pad.fields {
                    p { "Copy the secret now. It is shown only once." }
                    (command(secret))
                    div.buttons { a.button href="/ui/access" { "Show the tokens" } }
                }
            }))
        };
        visit.show(Page::still("The new token", Section::Access, body))
    }
}

fn rights(role: Role) -> &'static str {
    match role {
        Role::Viewer => "reads the state",
        Role::Operator => "also switches over, restarts, backs up and reads logs",
        Role::Owner => "also changes clusters, reads passwords and makes tokens",
        Role::Admin => "also manages hosts and repositories",
    }
}

/// The API has no dry run for a token, so this reads what it can. It returns the scope in words.
async fn judge(visit: &Visit, name: &str, role: Role, fields: &Fields) -> Result<String, String> {
    check_name("token name", name).map_err(|why| why.to_string())?;
    lacking_role(visit.role, role).map_or(Ok(()), Err)?;
    let ttl = fields.given("ttl").filter(|ttl| *ttl != "never");
    ttl.map(parse_duration).transpose().map_err(|why| format!("the time cannot be read: {why}"))?;
    let tokens = visit.get_patiently::<List<AccessTokenView>>(&format!("{PATH}?limit=1000")).await;
    if tokens.map_err(|unread| unread.text())?.items.iter().any(|token| token.name == name) {
        return Err(format!("Token {name} exists already. Choose another name"));
    }
    let scope = match (fields.given("project"), fields.given("cluster")) {
        (None, None) => Ok("the whole deployment".to_string()),
        (Some(_), Some(_)) => return Err("a token has one scope. Name a project or a cluster, not both".to_string()),
        _ if role == Role::Admin => return Err("the role admin needs the whole deployment as its scope".to_string()),
        (Some(project), None) => {
            let read = visit.get_patiently::<ProjectView>(&format!("/v1/projects/{}", encode(project))).await;
            read.map(|project| format!("the project {}", project.name))
        }
        (None, Some(cluster)) => {
            let read = visit.get_patiently::<ClusterView>(&format!("/v1/clusters/{}", encode(cluster))).await;
            read.map(|cluster| format!("the cluster {}", cluster.name))
        }
    };
    scope.map_err(|unread| unread.text())
}
