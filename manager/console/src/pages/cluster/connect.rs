//! How clients connect. Reading a password is audited, so only a POST reads one: no link, reload or refresh does.

use super::shell::{Asked, Shell, api_path, parameter};
use crate::visit::Visit;
use crate::widgets::{Card, command};
use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use http::{Method, StatusCode};
use maud::{Markup, html};
use pgstead_api::BalancerView;
use pgstead_api::view::{ClusterView, ConnectionView};

pub(super) async fn page(visit: Visit, Path(name): Path<String>) -> Response {
    show(&visit, &Shell::read(&visit, &name).await, &Asked::new(), html! {}, StatusCode::OK).await
}

pub(super) async fn reveal(visit: Visit, Path(name): Path<String>, Form(asked): Form<Asked>) -> Response {
    let path = api_path(&name, "/connection", &["role", "database"].map(|name| (name, parameter(&asked, name))));
    let shell = Shell::read(&visit, &name).await;
    let (answer, status) = match visit.check::<ConnectionView>(Method::GET, &path, None).await {
        Ok(view) => (strings(&view), StatusCode::OK),
        Err(unread) => (html! { (unread) }, unread.status()),
    };
    show(&visit, &shell, &asked, answer, status).await
}

async fn show(visit: &Visit, shell: &Shell, asked: &Asked, answer: Markup, status: StatusCode) -> Response {
    let cluster = match &shell.cluster {
        Ok(cluster) => cluster,
        Err(unread) => return visit.show(shell.unread(visit, "connect", unread)),
    };
    // Only a token for the whole deployment may read the setting.
    let balancer = match visit.who.clusters {
        None => visit.get::<BalancerView>("/v1/balancer").await.ok().and_then(|balancer| balancer.health_port),
        Some(_) => None,
    };
    let form = html! {
        form.pad.fields method="post" action=(shell.link("connect", &[])) {
            p.muted { "The strings contain the password. The audit records that your token has read it." }
            @if let Some(why) = visit.lacking_role("GET", "/v1/clusters/{cluster}/connection") {
                p.note #obstacle { (why) }
                div.buttons { button type="button" aria-disabled="true" aria-describedby="obstacle" { "Show the strings" } }
            } @else {
                div.filters {
                    @let spec = &cluster.spec;
                    @for (label, name, default) in [("Role", "role", &spec.owner), ("Database", "database", &spec.database)] {
                        label.field { (label) input name=(name) value=(parameter(asked, name)) placeholder=(default) autocomplete="off"; }
                    }
                    button.primary { "Show the strings" }
                }
            }
        }
    };
    let content = html! {
        div.columns {
            div.stack { (Card::new("Connection strings").body(html! { (form) (answer) })) }
            div.stack { (endpoints(cluster, balancer)) (commands(&cluster.name)) }
        }
    };
    visit.show(shell.still(visit, "connect", content).with_status(status))
}

fn endpoints(cluster: &ClusterView, health_port: Option<u16>) -> Markup {
    let hosts = Vec::from_iter(cluster.members.iter().map(|member| member.node.name.as_str())).join(", ");
    Card::new("Ports").body(html! {
        dl.facts.pad {
            @if cluster.ports.read_write == 0 {
                dt { "Clients" } dd { "the shared port, by the cluster's name under the domain" }
            } @else {
                dt { "Read and write" } dd { code { (cluster.ports.read_write) } " on every host; the gateway finds the leader" }
                dt { "Read only" } dd { code { (cluster.ports.read_only) } " on every host; the gateway picks a standby" }
            }
            @if let Some(port) = health_port {
                dt { "Health checks" }
                dd { code { (port) } " on every host: " code { "/" (cluster.name) "/writes" } " and " code { "/" (cluster.name) "/reads" } }
            }
            dt { "Members" } dd { code { (cluster.ports.postgres) } " on " (hosts) }
            dt { "Database" } dd { (cluster.spec.database) }
            dt { "Owner" } dd { (cluster.spec.owner) }
        }
    })
}

fn labelled(label: &str, text: &str) -> Markup {
    html! { div.equal { small { (label) } (command(text)) } }
}

fn commands(name: &str) -> Markup {
    Card::new("On the command line").body(html! {
        div.pad.fields {
            (labelled("Open psql", &format!("pgstead psql {name}")))
            (labelled("Write the strings and the CA into files", &format!("pgstead cluster connection {name} --save DIR")))
            (labelled("Print the string for a driver", &format!("pgstead cluster connection {name} --format jdbc")))
        }
    })
}

fn strings(view: &ConnectionView) -> Markup {
    let named = view.named.as_ref();
    let (read_write, read_only) =
        named.map_or((&view.read_write, &view.read_only), |named| (&named.read_write, &named.read_only));
    html! {
        div.pad.fields #strings {
            (labelled("Read and write", &read_write.url))
            (labelled("Read only", &read_only.url))
            @if !view.direct.url.is_empty() { (labelled("Directly to the members", &view.direct.url)) }
            @if view.method.is_none() { (labelled(&format!("The password of {}", view.user), &view.password)) }
            details { summary { "The CA; save it as ca.pem" } (command(&view.ca_pem)) }
        }
    }
}
