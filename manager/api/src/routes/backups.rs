//! `/v1/clusters/{cluster}/backups`, `restore-points` and `restore`.

use crate::app::App;
use crate::audit::context::job_id;
use crate::backend::Rejected;
use crate::backups::{JobAsked, NewRestorePoint, RestoreBody, RestorePurpose, TakeBackup, VerifyBackups};
use crate::caller::Caller;
use crate::extract::{Asked, AskedBoth, Body, OptionalBody, Params, find_cluster, find_member};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::stores::Keep;
use crate::view::{ArchiveView, BackupDetailView, JobView, RestorePointView, RestoreView};
use axum::Json;
use axum::extract::State;
use pgstead_types::BackupId;
use pgstead_types::access::privileged;
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::check_name;
use serde::Deserialize;

/// The record holds a drill's query.
const SQL_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ListParams {
    /// Only this repository.
    repository: Option<String>,
}

/// The backups of a cluster and the times that can be restored, for each repository.
#[route(get, path = "/v1/clusters/{cluster}/backups", tag = "backups", operation_id = "listBackups",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster"), ListParams), responses(
    (status = 200, body = Vec<ArchiveView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Params(params): Params<ListParams>,
) -> Result<Json<Vec<ArchiveView>>, Problem> {
    Ok(Json(app.backups()?.archives(&asked, params.repository.as_deref(), &caller).await?))
}

/// One backup, with the cluster's spec.
#[route(get, path = "/v1/clusters/{cluster}/backups/{backup}", tag = "backups", operation_id = "getBackup",
    params(
        ("cluster" = String, Path, description = "Name or id, even of a deleted cluster"),
        ("backup" = String, Path, description = "Id, or `newest`"),
        ListParams,
    ), responses(
    (status = 200, body = BackupDetailView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(
    State(app): State<App>,
    AskedBoth(asked, backup): AskedBoth,
    Params(params): Params<ListParams>,
) -> Result<Json<BackupDetailView>, Problem> {
    let id = (backup != "newest").then(|| backup.parse().map_err(|_| Problem::not_found("backup", &backup)));
    Ok(Json(app.backups()?.backup(&asked, params.repository.as_deref(), id.transpose()?).await?))
}

/// Keeps a backup, with the WAL that makes it consistent, until that is undone. Retention never deletes it.
#[route(put, path = "/v1/clusters/{cluster}/backups/{backup}/keep", tag = "backups", operation_id = "keepBackup",
    params(
        ("cluster" = String, Path, description = "Name or id, even of a deleted cluster"),
        ("backup" = String, Path, description = "Id"),
        ListParams,
    ), responses(
    (status = 200, body = ArchiveView),
))]
async fn keep(
    State(app): State<App>,
    AskedBoth(asked, backup): AskedBoth,
    Params(params): Params<ListParams>,
) -> Result<Json<ArchiveView>, Problem> {
    let id = backup.parse().map_err(|_| Problem::not_found("backup", &backup))?;
    Ok(Json(app.backups()?.keep_backup(&asked, params.repository.as_deref(), id, Keep::Forever).await?))
}

/// Leaves a kept backup to retention again. If the policy does not keep it, it is deleted after 24 hours.
#[route(delete, path = "/v1/clusters/{cluster}/backups/{backup}/keep", tag = "backups", operation_id = "releaseBackup",
    params(
        ("cluster" = String, Path, description = "Name or id, even of a deleted cluster"),
        ("backup" = String, Path, description = "Id"),
        ListParams,
    ), responses(
    (status = 200, body = ArchiveView),
))]
async fn release(
    State(app): State<App>,
    AskedBoth(asked, backup): AskedBoth,
    Params(params): Params<ListParams>,
) -> Result<Json<ArchiveView>, Problem> {
    let id = backup.parse().map_err(|_| Problem::not_found("backup", &backup))?;
    Ok(Json(app.backups()?.keep_backup(&asked, params.repository.as_deref(), id, Keep::ByPolicy).await?))
}

/// Takes a backup. Responds within seconds with the progress or the result.
#[route(post, path = "/v1/clusters/{cluster}/backups", tag = "backups", operation_id = "takeBackup",
    params(("cluster" = String, Path, description = "Name or id")), request_body = Option<TakeBackup>, responses(
    (status = 200, body = JobView),
))]
async fn take(
    State(app): State<App>,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<TakeBackup>,
) -> Result<Json<JobView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let member = body.member.map(|name| find_member(cluster, &name)).transpose()?.map(|member| member.id);
    run(&app, cluster, body.repository, body.id, JobAsked::Backup { member, full: body.full }).await
}

/// Reads all backups and WAL of a cluster in one repository. Responds within seconds with the progress or the result.
#[route(post, path = "/v1/clusters/{cluster}/backups/verify", tag = "backups", operation_id = "verifyBackups",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster")), request_body = Option<VerifyBackups>, responses(
    (status = 200, body = JobView),
))]
async fn verify(
    State(app): State<App>,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<VerifyBackups>,
) -> Result<Json<JobView>, Problem> {
    let record = app.record();
    let sender = find_cluster(&record, &asked)
        .and_then(|cluster| repository_of(cluster, body.repository.as_deref()).map(|_| cluster));
    match sender {
        Ok(cluster) => run(&app, cluster, body.repository, body.id, JobAsked::Verify).await,
        // No leader writes to these backups, so the controller reads them.
        Err(problem) => {
            let id = body.id.unwrap_or_else(|| BackupId::from_uuid(job_id()));
            let Ok(backups) = app.backups() else { return Err(problem) };
            backups.verify_stored(asked, body.repository, id).await?.map(Json).ok_or(problem)
        }
    }
}

async fn run(
    app: &App,
    cluster: &ClusterRecord,
    repository: Option<String>,
    id: Option<BackupId>,
    job: JobAsked,
) -> Result<Json<JobView>, Problem> {
    let id = id.unwrap_or_else(|| BackupId::from_uuid(job_id()));
    let repository = repository_of(cluster, repository.as_deref())?;
    Ok(Json(app.backups()?.run_job(cluster.id, repository, id, job).await?))
}

fn repository_of(cluster: &ClusterRecord, asked: Option<&str>) -> Result<String, Problem> {
    cluster.check_active().map_err(Rejected::from)?;
    cluster.spec.repositories.iter().find(|name| asked.is_none_or(|asked| asked == *name)).cloned().ok_or_else(|| {
        let (name, which) = (&cluster.spec.name, if asked.is_some() { "that" } else { "any" });
        Problem::new(Code::Conflict, format!("{name} does not back up to {which} repository; set one with `pgstead cluster update {name} --repository NAME`"))
    })
}

/// Creates a named restore point.
#[route(post, path = "/v1/clusters/{cluster}/restore-points", tag = "backups", operation_id = "createRestorePoint",
    params(("cluster" = String, Path, description = "Name or id")), request_body = NewRestorePoint, responses(
    (status = 200, body = RestorePointView),
))]
async fn mark(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<NewRestorePoint>,
) -> Result<Json<RestorePointView>, Problem> {
    check_name("restore point", &body.name).map_err(Rejected::from)?;
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    repository_of(cluster, None)?;
    let position = app.backups()?.create_restore_point(cluster.id, body.name.clone()).await?;
    Ok(Json(RestorePointView { name: body.name, position: position.to_string() }))
}

/// Creates a cluster from backups. An unreachable target is refused before anything is created.
#[route(post, path = "/v1/clusters/{cluster}/restore", tag = "backups", operation_id = "restoreCluster",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster")), request_body = RestoreBody, responses(
    (status = 200, body = RestoreView),
))]
async fn restore(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<RestoreBody>,
) -> Result<Json<RestoreView>, Problem> {
    let is_query = |sql: &String| !sql.trim().is_empty() && sql.len() <= SQL_BYTES_MAX && !sql.contains('\0');
    if body.sql.as_ref().is_some_and(|sql| body.purpose != RestorePurpose::Drill || !is_query(sql)) {
        return Err(Problem::new(
            Code::Invalid,
            "the SQL cannot be used; expected one query of up to 64 KiB, and only for a drill",
        ));
    }
    if body.spec.is_some() && body.purpose == RestorePurpose::InPlace {
        let why = "a restore in place keeps the cluster's spec; change that first with `pgstead cluster update`";
        return Err(Problem::new(Code::Invalid, why));
    }
    if let Some(change) = &body.spec {
        let empty = pgstead_types::spec::ClusterSpec::named("restored");
        change.check_size(&empty).map_err(|why| Problem::new(Code::Invalid, why))?;
        // Only an admin gets here with a source that the record lacks.
        let source = find_cluster(&app.record(), &asked).map_or(empty, |source| source.spec.clone());
        caller.check_admin_for(privileged::in_spec(Some(&source), &change.apply_to(source.clone())))?;
    }
    let target = body.target().map_err(|why| Problem::new(Code::Invalid, why))?;
    let fits = match body.purpose {
        RestorePurpose::Standby => target.is_none() && body.from_backup.is_none(),
        _ => body.delay_s.is_none(),
    };
    if !fits {
        return Err(Problem::new(
            Code::Invalid,
            "only a standby takes delay_s, and it takes neither a target nor from_backup",
        ));
    }
    // The repositories of a sleeping cluster have every commit. Only a restore in place needs its leader, which hands the clients over.
    let sleeper = find_cluster(&app.record(), &asked).ok().filter(|source| source.sleeps()).map(|source| source.id);
    if let Some(source) = sleeper.filter(|_| body.purpose == RestorePurpose::InPlace && !body.dry_run) {
        app.wake_cluster(source).await?;
    }
    Ok(Json(app.backups()?.restore(&asked, target, body, &caller).await?))
}
