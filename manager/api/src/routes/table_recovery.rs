//! `/v1/clusters/{cluster}/recovery`: brings tables, a schema or a database back from the backups into the running cluster.

use super::accepted;
use crate::app::App;
use crate::audit::context::will_accept;
use crate::backend::Accepted;
use crate::backups::{RecoveryAsked, RecoveryTarget, RestoreBody};
use crate::caller::Caller;
use crate::extract::{Asked, Body, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::{RestoreView, TableRecoveryView};
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::backups::{LossId, Objects, Rename, TableName, Undone, Wanted};
use pgstead_types::record::{Command, RecoveryStep};
use pgstead_types::{BackupId, Lsn, WallTime};
use serde::{Deserialize, Serialize};

/// A table recovery, with exactly one target. Names are exact, and are those at the target.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverBody {
    /// Undoes an accident in place, and keeps later work. The id of a loss stands for that loss and the rest of its run, and a
    /// number for one transaction. Only `again`, `repository` and `dry_run` may be given with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub undo: Option<Undone>,
    /// Allows the undo of an accident that was undone before. It also takes back later work that has repeated the accident's changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
    /// Each is `table` or `schema.table`. A part with a dot needs double quotes.
    #[serde(default)]
    pub tables: Vec<String>,
    /// The schema of the tables. Without tables, the whole schema comes back.
    pub schema: Option<String>,
    /// Alone, it names a database that comes back whole. If absent: the database of the drop or the loss, or else the cluster's own.
    pub database: Option<String>,
    /// Another name for the one table, the schema or the database.
    pub new_name: Option<String>,
    /// The tables go into this schema.
    pub into_schema: Option<String>,
    /// Only this repository is searched.
    pub repository: Option<String>,
    /// Target: just before the newest drop of these objects, or before the run that it is part of.
    #[serde(default)]
    pub before_drop: bool,
    /// Target: just before this loss, by the id from a search.
    #[schema(value_type = Option<String>)]
    pub before: Option<LossId>,
    /// Target: a time with an offset, such as `2026-12-15 14:03:20+01`.
    pub at: Option<String>,
    /// Target: a WAL position.
    #[schema(value_type = Option<String>)]
    pub position: Option<Lsn>,
    /// Target: just after the commit of this transaction.
    pub transaction: Option<u64>,
    /// Target: just before the commit of this transaction.
    pub before_transaction: Option<u64>,
    /// Target: the newest restore point of this name.
    pub named: Option<String>,
    /// Target: the end of this backup.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub backup: Option<BackupId>,
    /// Reports what would come back, and changes nothing in the cluster.
    #[serde(default)]
    pub dry_run: bool,
}

impl RecoverBody {
    fn into_asked(self, own_database: &str) -> Result<RecoveryAsked, String> {
        let Self { before, at, position, transaction, before_transaction, named, backup, .. } = self.clone();
        let target =
            RestoreBody { before, at, position, transaction, before_transaction, named, backup, ..Default::default() };
        let target = target.target()?;
        let names = [&self.schema, &self.database, &self.new_name, &self.into_schema];
        let target = match (target, self.before_drop, self.undo) {
            (.., None) if self.again => return Err("--again belongs to --undo; leave it out".into()),
            (Some(target), false, None) => RecoveryTarget::At(target),
            (None, true, None) => RecoveryTarget::BeforeDrop,
            (None, false, Some(undone)) if self.tables.is_empty() && names.iter().all(|name| name.is_none()) => {
                RecoveryTarget::Undo { undone, again: self.again }
            }
            (_, _, Some(_)) => return Err("--undo finds the objects and the moment itself; give it alone".into()),
            _ => {
                return Err(
                    "a recovery needs exactly one target, such as --undo, --before-drop, --before or --at".into()
                );
            }
        };
        let table = |text: &String| {
            text.parse::<TableName>().map(|table| TableName { schema: table.schema.or(self.schema.clone()), ..table })
        };
        let objects = match (&self.schema, &self.database) {
            _ if !self.tables.is_empty() => Objects::Tables(self.tables.iter().map(table).collect::<Result<_, _>>()?),
            (Some(schema), _) => Objects::Schema(schema.clone()),
            (None, Some(_)) => Objects::Database,
            (None, None) if self.undo.is_some() => Objects::Database,
            (None, None) => {
                return Err("nothing is named to bring back; expected --table, --schema or --database, or --undo with the id of a loss".into());
            }
        };
        let rename = match (self.new_name, self.into_schema) {
            (Some(_), Some(_)) => return Err("give either --as or --into-schema".into()),
            (name, schema) => name.map(Rename::As).or(schema.map(Rename::IntoSchema)),
        };
        let names_database = self.database.is_some();
        let wanted = Wanted { database: self.database.unwrap_or_else(|| own_database.to_string()), objects, rename };
        wanted.check()?;
        Ok(RecoveryAsked { wanted, names_database, target, repository: self.repository, dry_run: self.dry_run })
    }
}

/// Undoes an accident in the running cluster, or brings tables, a schema or a database back into it.
///
/// A temporary copy is restored, and is deleted afterwards. All changes are one transaction, and no later work is
/// overwritten. A dry run is an operation too.
#[route(post, path = "/v1/clusters/{cluster}/recovery", tag = "backups", operation_id = "recoverTables",
    params(("cluster" = String, Path, description = "Name or id")), request_body = RecoverBody, responses(
    (status = 200, body = RestoreView),
))]
async fn begin(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<RecoverBody>,
) -> Result<Json<RestoreView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let asked = body.into_asked(&cluster.spec.database).map_err(|why| Problem::new(Code::Invalid, why))?;
    Ok(Json(app.backups()?.recover_tables(cluster.id, asked, &caller).await?))
}

/// The cluster's running or last table recovery.
#[route(get, path = "/v1/clusters/{cluster}/recovery", tag = "backups", operation_id = "getTableRecovery",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = TableRecoveryView),
))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Json<TableRecoveryView>, Problem> {
    let record = app.record();
    let last = find_cluster(&record, &asked)?.planned.recovery.as_deref();
    let last = last.ok_or_else(|| Problem::new(Code::Conflict, "the cluster has had no table recovery"))?;
    Ok(Json(TableRecoveryView::new(&record, last)))
}

/// Cancels a table recovery whose commit has not begun. The cluster is unchanged, and the temporary copy is deleted.
#[route(delete, path = "/v1/clusters/{cluster}/recovery", tag = "backups", operation_id = "cancelTableRecovery",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let record = app.record();
    let running = find_cluster(&record, &asked)?.running_recovery();
    let running = running.ok_or_else(|| Problem::new(Code::Conflict, "no table recovery is under way"))?;
    let (cluster, operation) = (running.asked.into, running.asked.operation);
    will_accept(operation, cluster);
    app.record_command(Command::TableRecovery { at: WallTime::now(), cluster, operation, step: RecoveryStep::Cancel })
        .await?;
    Ok(accepted(Accepted { operation, cluster }))
}
