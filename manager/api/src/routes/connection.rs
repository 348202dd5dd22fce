//! `/v1/clusters/{cluster}/connection`: how applications connect, password included.

use super::listed_roles::listed_roles;
use crate::app::App;
use crate::audit::sender::requester;
use crate::extract::{Asked, Params, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{ConnectionView, Entry, Login};
use axum::Json;
use axum::extract::State;
use http::request::Parts;
use pgstead_types::WallTime;
use pgstead_types::access::audit::DeferredEvent;
use pgstead_types::record::ACCESS;
use pgstead_types::spec::CONSUMER_ROLE;
use serde::Deserialize;

/// Who connects, and to what.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ConnectionParams {
    /// A role whose password is recorded, or that has the method `cert` or `ldap`; the cluster's owner if absent.
    pub role: Option<String>,
    /// The cluster's own database if absent.
    pub database: Option<String>,
    /// The clients' region. Near hosts come first, and `named` has the region's name under the domain.
    pub from_region: Option<String>,
    /// The name or address for `named`. The gateways' certificates must have it.
    pub name: Option<String>,
}

/// Connection strings, the password and the CA.
#[route(get, path = "/v1/clusters/{cluster}/connection", tag = "clusters", operation_id = "getConnection",
    params(("cluster" = String, Path, description = "Name or id"), ConnectionParams), responses(
    (status = 200, body = ConnectionView),
))]
async fn show(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(ConnectionParams { role, database, from_region, name: server_name }): Params<ConnectionParams>,
    parts: Parts,
) -> Result<Json<ConnectionView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    let (name, role) = (&cluster.spec.name, role.as_ref().unwrap_or(&cluster.spec.owner));
    let login = Login::of(cluster, role, database.as_ref()).ok_or_else(|| {
        let text = format!(
            "no password of role {role} is recorded; `pgstead cluster password {name} --role {} --rotate` gives it a new one",
 pgstead_types::text::shell_word(role)
        );
        Problem::new(Code::Conflict, text)
    })?;
    // A rollback or SQL may have removed the role. The leader creates the roles of the spec again.
    let is_kept = *role == cluster.spec.owner || role == CONSUMER_ROLE || cluster.spec.roles.contains_key(role);
    if !is_kept && listed_roles(&app, cluster.id).await.is_some_and(|all| all.iter().all(|one| one.name != *role)) {
        let text = format!(
            "role {role} does not exist any more; `pgstead role create {name} {}` creates it again",
            pgstead_types::text::shell_word(role)
        );
        return Err(Problem::new(Code::Conflict, text));
    }
    let lines = app.network().steady_lines();
    let near = from_region.as_deref().map(|region| (region, &*lines));
    let entry =
        Entry::asked(&record, cluster, server_name.as_deref(), near).map_err(|why| Problem::new(Code::Invalid, why))?;
    let view = ConnectionView::through(&record, cluster, &login, &entry);
    if record.has_format(ACCESS) {
        let consumer = view.consumer.as_ref().map(|consumer| (&consumer.user, consumer.method));
        for (role, _) in
            std::iter::once((&view.user, view.method)).chain(consumer).filter(|(_, method)| method.is_none())
        {
            let read = DeferredEvent::password_read(WallTime::now(), cluster.id, role, requester(&parts));
            let exposes = record.mark_for_password(read.by.token, cluster.id, role);
            app.audit().defer_event(DeferredEvent { exposes, ..read }).await;
        }
    }
    Ok(Json(view))
}
