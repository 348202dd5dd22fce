//! `/v1/links`: logical replication that pgstead sets up and watches.

use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, Body, Params, find_cluster};
use crate::links::{CreateLink, LinkView};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::links::{Link, LinkChange, LinkEnd, LinkedDatabase, Purpose, Side, TABLES_MAX};
use pgstead_types::majors;
use pgstead_types::objects::{Kind, check_form};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::check_name;
use pgstead_types::{LinkId, WallTime};
use serde::Deserialize;

/// Two quoted names of 63 bytes, in which every byte may be doubled.
const TABLE_BYTES_MAX: usize = 257;

/// All links, including those of imports and upgrades.
#[route(get, path = "/v1/links", tag = "links", operation_id = "listLinks", params(PageParams), responses(
    (status = 200, body = Page<LinkView>),
))]
async fn list(State(app): State<App>, Params(page): Params<PageParams>) -> Result<Json<Page<LinkView>>, Problem> {
    let record = app.record();
    cut(&page, record.links.values().map(|link| (link.id, link)), |link| view(&app, link)).map(Json)
}

/// Records a link. Its state becomes `following` after the first copy; until then, `failure` names any obstacle.
#[route(post, path = "/v1/links", tag = "links", operation_id = "createLink", request_body = CreateLink, responses(
    (status = 201, body = LinkView),
))]
async fn create(
    State(app): State<App>,
    Body(asked): Body<CreateLink>,
) -> Result<(StatusCode, Json<LinkView>), Problem> {
    check_name("link name", &asked.name).map_err(Rejected::from)?;
    asked.database.iter().try_for_each(|name| check_form(Kind::Database, name)).map_err(Rejected::from)?;
    let is_name = |name: &String| (1..=TABLE_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    if asked.tables.len() > TABLES_MAX || !asked.tables.iter().all(is_name) {
        return Err(Problem::new(
            Code::Invalid,
            format!("expected at most {TABLES_MAX} tables, such as orders or shop.orders"),
        ));
    }
    let record = app.record();
    let (from, to) = (find_cluster(&record, &asked.from)?, find_cluster(&record, &asked.to)?);
    let purpose = if asked.two_way { Purpose::TwoWay } else { Purpose::Plain };
    check_side(&record, from, Side::From, purpose)?;
    check_side(&record, to, Side::To, purpose)?;
    for side in [from, to] {
        if side.sleeps() {
            app.wake_cluster(side.id).await?;
        }
    }
    let database = |cluster: &ClusterRecord| asked.database.clone().unwrap_or_else(|| cluster.spec.database.clone());
    let databases = vec![LinkedDatabase { from: database(from), to: database(to), connection_limit: -1 }];
    let (id, secret) = (LinkId::from_uuid(uuid::Uuid::now_v7()), app.access().random_secret());
    let link = Link::new(id, asked.name, purpose, LinkEnd::Cluster(from.id), to.id, secret, WallTime::now());
    Ok((StatusCode::CREATED, change(&app, LinkChange::Create(Link { databases, tables: asked.tables, ..link })).await?))
}

fn check_side(record: &Record, cluster: &ClusterRecord, side: Side, purpose: Purpose) -> Result<(), Rejected> {
    let (name, is_two_way) = (&cluster.spec.name, purpose == Purpose::TwoWay);
    cluster.spec.check_not_in_vm("a link")?;
    // Forks and restored clusters have none by default.
    let has_workers =
        cluster.spec.setting("max_logical_replication_workers").map_or(!cluster.has_source(), |count| count != "0");
    let why = if !cluster.is_confirmed() && !cluster.is_asleep() {
        format!("cluster {name} has no leader that takes writes; see `pgstead cluster show {name}`")
    } else if let Some(link) = record.links_of(cluster.id).find(|link| link.purpose.moves()) {
        format!("cluster {name} is being moved by the link {}; finish that move, and remove its link", link.name)
    } else if is_two_way && !majors::ORIGIN_FILTER.is_in(cluster.postgres_major) {
        format!("a two-way link needs Postgres 16 or later; run `pgstead cluster upgrade {name}` first")
    } else if (is_two_way || side == Side::From) && !cluster.spec.logical_replication {
        format!(
            "cluster {name} cannot publish; run `pgstead cluster update {name} --logical-replication`, and restart it"
        )
    } else if (is_two_way || side == Side::To) && !has_workers {
        format!(
            "cluster {name} runs no subscriptions; run `pgstead cluster update {name} --set max_logical_replication_workers=4`, and restart it"
        )
    } else {
        return Ok(());
    };
    Err(Rejected::Conflict { why })
}

/// One link, with its progress.
#[route(get, path = "/v1/links/{link}", tag = "links", operation_id = "getLink",
    params(("link" = String, Path, description = "Name or id")), responses(
    (status = 200, body = LinkView),
))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Json<LinkView>, Problem> {
    Ok(Json(view(&app, &find_link(&app, &asked)?)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Removal {
    /// Forgets the link even if a side cannot be reached. Its slot then stays there.
    #[serde(default)]
    force: bool,
}

/// Removes a link's subscriptions, slots, publications and roles. The rows stay, and an import's former source stays fenced.
#[route(delete, path = "/v1/links/{link}", tag = "links", operation_id = "removeLink",
    params(("link" = String, Path, description = "Name or id"), Removal), responses(
    (status = 204, description = "The removal has begun, and the link disappears when it is done"),
))]
async fn remove(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(how): Params<Removal>,
) -> Result<StatusCode, Problem> {
    let link = find_link(&app, &asked)?;
    app.record().check_link_is_unused(&link).map_err(Rejected::from)?;
    let id = link.id;
    app.links().change_link(if how.force { LinkChange::ForceRemove { id } } else { LinkChange::Remove { id } }).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn find_link(app: &App, asked: &str) -> Result<Link, Problem> {
    let found = app.record().links.values().find(|link| link.name == asked || link.id.to_string() == asked).cloned();
    found.ok_or_else(|| Problem::not_found("link", asked))
}

pub(super) async fn change(app: &App, change: LinkChange) -> Result<Json<LinkView>, Problem> {
    let id = change.link().to_string();
    app.links().change_link(change).await?;
    Ok(Json(view(app, &find_link(app, &id)?)))
}

fn view(app: &App, link: &Link) -> LinkView {
    let record = app.record();
    LinkView {
        id: link.id,
        name: link.name.clone(),
        kind: link.purpose.as_str().to_string(),
        from: record.name_of_side(link, Side::From),
        to: record.name_of_side(link, Side::To),
        writer: link.purpose.moves().then(|| record.name_of_side(link, link.writer)),
        state: link.state.as_str().to_string(),
        revision: link.revision,
        streams: link.streams,
        databases: link.databases.iter().map(|database| database.from.clone()).collect(),
        tables: link.tables.iter().cloned().collect(),
        sql_name: link.sql_name(),
        failure: link.failure.clone(),
        verified_at: link.verified.as_ref().map(|verified| verified.at.to_string()),
        differing: link.verified.iter().flat_map(|verified| verified.differing.clone()).collect(),
        progress: app.links().progress_of(link),
    }
}
