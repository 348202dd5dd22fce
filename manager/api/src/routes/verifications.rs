//! The comparison of all rows, for a link and for a cluster that has a source.

use super::links::find_link;
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, find_cluster};
use crate::links::{Verifiable, VerificationView};
use crate::problem::Problem;
use crate::routing::route;
use axum::Json;
use axum::extract::State;
use pgstead_types::record::Source;

type Answer = Result<Json<VerificationView>, Problem>;

/// Begins to compare the rows of a link's sides, unless that is running. Each table's writers wait until both sides have a snapshot.
#[route(post, path = "/v1/links/{link}/verification", tag = "links", operation_id = "verifyLink",
    params(("link" = String, Path, description = "Name or id")), responses(
    (status = 200, body = VerificationView),
))]
async fn begin_for_link(State(app): State<App>, Asked(asked): Asked) -> Answer {
    begin(&app, Verifiable::Link(find_link(&app, &asked)?))
}

/// The running or last verification of a link. A change of the controller forgets it.
#[route(get, path = "/v1/links/{link}/verification", tag = "links", operation_id = "getLinkVerification",
    params(("link" = String, Path, description = "Name or id")), responses(
    (status = 200, body = VerificationView),
))]
async fn of_link(State(app): State<App>, Asked(asked): Asked) -> Answer {
    last(&app, &Verifiable::Link(find_link(&app, &asked)?))
}

/// Begins to compare a cluster's rows with those of its source, unless that is running.
#[route(post, path = "/v1/clusters/{cluster}/verification", tag = "clusters", operation_id = "verifyCluster",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = VerificationView),
))]
async fn begin_for_cluster(State(app): State<App>, Asked(asked): Asked) -> Answer {
    begin(&app, subject_of(&app, &asked)?)
}

/// The running or last verification of a cluster. A change of the controller forgets it.
#[route(get, path = "/v1/clusters/{cluster}/verification", tag = "clusters", operation_id = "getClusterVerification",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = VerificationView),
))]
async fn of_cluster(State(app): State<App>, Asked(asked): Asked) -> Answer {
    last(&app, &subject_of(&app, &asked)?)
}

fn conflict(why: String) -> Problem {
    Rejected::Conflict { why }.into()
}

fn begin(app: &App, subject: Verifiable) -> Answer {
    match &subject {
        Verifiable::Link(link) if !link.streams => {
            Err(conflict(format!("link {} has no way back, so its source gets no rows any more", link.name)))
        }
        Verifiable::Link(link) if !link.state.is_steady() => {
            Err(conflict(format!("link {} is {}; try again when it follows", link.name, link.state.as_str())))
        }
        _ => Ok(Json(app.links().begin_verification(subject))),
    }
}

fn last(app: &App, subject: &Verifiable) -> Answer {
    let view = app.links().verification_of(subject);
    view.map(Json).ok_or_else(|| conflict("the present controller knows no verification; begin a new one".to_string()))
}

fn subject_of(app: &App, asked: &str) -> Result<Verifiable, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, asked)?;
    if cluster.head().is_some() && cluster.begins() {
        return Err(conflict("the cluster is still being copied; verify it once it follows".to_string()));
    }
    let links: Vec<_> = record.links_of(cluster.id).collect();
    let why = match (cluster.following.as_ref().map(|following| &following.source), &links[..]) {
        (Some(Source::Server(server)), _) if !server.is_pgstead => {
            let superuser = record.import_of(cluster.id).map_or(&server.address, |(_, import)| &import.address);
            return Ok(Verifiable::Standby(cluster.id, superuser.clone()));
        }
        (None, [link]) => return Ok(Verifiable::Link((*link).clone())),
        (Some(_), _) => "receives only WAL from its source, and has no login that could read the rows there",
        (None, []) => "has no source to compare with; `pgstead backup verify` checks its backups",
        (None, _) => "has several links; name one with `pgstead link verify`",
    };
    Err(conflict(format!("cluster {} {why}", cluster.spec.name)))
}
