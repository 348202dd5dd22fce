//! Standby clusters of other deployments: their creation, and the demotion of a cluster for one of them.

use crate::app::App;
use crate::backend::{Accepted, Rejected};
use crate::extract::{Asked, Body, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::spec_limits::check_spec_size;
use crate::view::{ClusterRef, CreateStandbyCluster, DemoteCluster, FollowSource, FollowerCredentials};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::record::ServerSource;
use pgstead_types::spec::clients::Method;
use pgstead_types::spec::{ClusterSpec, check_name};

/// Creates a standby cluster that follows a cluster in another deployment.
#[route(post, path = "/v1/standby-clusters", tag = "clusters", operation_id = "createStandbyCluster",
    request_body = CreateStandbyCluster, responses(
    (status = 202, body = crate::view::AcceptedView),
))]
async fn create(
    State(app): State<App>,
    caller: crate::caller::Caller,
    Body(body): Body<CreateStandbyCluster>,
) -> Result<Response, Problem> {
    let CreateStandbyCluster { mut spec, credentials } = body;
    caller.fill_project(&mut spec)?;
    let spec = inherit(spec, &credentials).map_err(|why| Problem::new(Code::Invalid, why))?;
    let source = source_of(&credentials)?;
    let (cluster, operation) = app.handovers().create_following(spec, source, credentials.owner_password).await?;
    Ok(super::accepted(Accepted { operation, cluster }))
}

/// Stops a cluster's writes, so that one follower can be promoted with every commit.
#[route(post, path = "/v1/clusters/{cluster}/demote", tag = "clusters", operation_id = "demoteCluster",
    params(("cluster" = String, Path, description = "Name or id")), request_body = DemoteCluster, responses(
    (status = 202, body = crate::view::AcceptedView),
))]
async fn demote(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<DemoteCluster>,
) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    if body.to.parse::<pgstead_types::ClusterId>().is_err() {
        check_name("follower name", &body.to).map_err(Rejected::from)?;
    }
    let operation = app.handovers().demote(cluster, &body.to).await?;
    Ok(super::accepted(Accepted { operation, cluster }))
}

/// Makes a demoted cluster follow its successor, or gives a standby cluster new credentials.
#[route(post, path = "/v1/clusters/{cluster}/follow", tag = "clusters", operation_id = "followSource",
    params(("cluster" = String, Path, description = "Name or id")), request_body = FollowSource, responses(
    (status = 200, body = ClusterRef),
))]
async fn follow(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<FollowSource>,
) -> Result<Json<ClusterRef>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    app.handovers().follow(cluster.id, source_of(&body.credentials)?, body.accept_data_loss.into()).await?;
    Ok(Json(ClusterRef { id: cluster.id, name: cluster.spec.name.clone() }))
}

fn source_of(credentials: &FollowerCredentials) -> Result<ServerSource, Problem> {
    check_name("follower name", &credentials.follower).map_err(Rejected::from)?;
    let address = credentials.address();
    address
        .check()
        .map_err(|why| Problem::new(Code::Invalid, format!("the follower's credentials are invalid: {why}")))?;
    Ok(ServerSource { address, slot: credentials.slot(), is_pgstead: true })
}

/// Completes and checks a spec with the facts of the source. The spec's own Postgres settings win.
fn inherit(mut spec: ClusterSpec, source: &FollowerCredentials) -> Result<ClusterSpec, String> {
    let defaults = ClusterSpec::named(&spec.name);
    let fits = spec.postgres.is_none_or(|major| major == source.postgres)
        && [&defaults.database, &source.database].contains(&&spec.database)
        && [&defaults.owner, &source.owner].contains(&&spec.owner);
    if !fits || spec.locale.is_some() || spec.encoding.is_some() {
        return Err(
            "a standby cluster has its source's postgres, database, owner, locale and encoding; leave them out".into(),
        );
    }
    (spec.postgres, spec.database, spec.owner) = (Some(source.postgres), source.database.clone(), source.owner.clone());
    spec.logical_replication |= source.logical_replication;
    for role in &source.md5_roles {
        spec.clients.methods.entry(role.clone()).or_insert(Method::Md5);
    }
    let inherited: Vec<_> = source.settings.iter().filter(|(name, _)| spec.setting(name).is_none()).collect();
    spec.settings.extend(inherited.into_iter().map(|(name, value)| (name.clone(), value.clone())));
    check_spec_size(&spec)?;
    spec.check().map_err(|why| why.to_string())?;
    spec.backups.check_new()?;
    Ok(spec)
}
