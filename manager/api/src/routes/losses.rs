//! `/v1/clusters/{cluster}/backups/losses`: the search of the backed-up WAL for transactions that have destroyed data.

use crate::app::App;
use crate::extract::{Asked, Params, parse_since};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::DataLossesView;
use axum::Json;
use axum::extract::State;
use pgstead_types::WallTime;
use pgstead_types::backups::{LossFilter, Moment, ROWS_LEAST, TableName};
use serde::Deserialize;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1000;
/// A schema's and a table's name of 63 bytes each, and the dot between them.
const NAME_BYTES_MAX: usize = 127;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct FindParams {
    /// Only this table and its partitions, by any name that it has had: `name` or `schema.name`. Case counts, and double quotes are optional.
    table: Option<String>,
    /// Only this schema.
    schema: Option<String>,
    /// Only this database.
    database: Option<String>,
    /// Only commits from this time on: an age such as `12h`, or a time in RFC 3339.
    since: Option<String>,
    /// Only commits up to this time, in the same forms.
    until: Option<String>,
    /// The least number of deleted or updated rows of one table. If absent, 1000 rows or half of a smaller table.
    /// Fewer than 10 need `table` and `since`.
    #[param(minimum = 1)]
    rows_min: Option<u64>,
    /// The most losses to list, 50 if absent.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Only this repository is searched.
    repository: Option<String>,
}

impl FindParams {
    fn filter(&self, now: WallTime) -> Result<LossFilter, String> {
        let time = |text: &String| text.parse::<Moment>().or_else(|_| parse_since(text, now).map(Moment::from));
        let (since, until) = (self.since.as_ref().map(time).transpose()?, self.until.as_ref().map(time).transpose()?);
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err("the search begins after its end; expected since before until".into());
        }
        let mut names = [&self.table, &self.schema, &self.database].into_iter().flatten();
        if names.any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) {
            return Err("a name is empty or too long; expected a name as Postgres stores it".into());
        }
        let least = if self.table.is_some() && since.is_some() { 1 } else { ROWS_LEAST };
        if self.rows_min.is_some_and(|rows| rows < least) {
            return Err(format!(
                "the number of rows is too small; expected at least {ROWS_LEAST}, or at least 1 with --table and --since"
            ));
        }
        if self.limit.is_some_and(|limit| !(1..=LIMIT_MAX).contains(&limit)) {
            return Err(format!("the limit is out of range; expected 1 to {LIMIT_MAX}"));
        }
        // A table recovery takes and prints names with quotes.
        let table = self.table.as_ref().map(|text| match text.parse::<TableName>() {
            Ok(TableName { schema: Some(schema), name }) => format!("{schema}.{name}"),
            Ok(TableName { schema: None, name }) => name,
            Err(_) => text.clone(),
        });
        let (database, schema) = (self.database.clone(), self.schema.clone());
        Ok(LossFilter { database, schema, table, since, until, rows_min: self.rows_min })
    }
}

/// The transactions that have dropped, truncated or rewritten tables, dropped their parts, or deleted or updated many rows. It reads only the repositories.
#[route(get, path = "/v1/clusters/{cluster}/backups/losses", tag = "backups", operation_id = "findLosses",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster"), FindParams), responses(
    (status = 200, body = DataLossesView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn find(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<FindParams>,
) -> Result<Json<DataLossesView>, Problem> {
    let filter = params.filter(WallTime::now()).map_err(|why| Problem::new(Code::Malformed, why))?;
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT);
    Ok(Json(app.backups()?.find_losses(&asked, params.repository.as_deref(), filter, limit).await?.into()))
}
