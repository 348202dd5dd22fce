//! `/v1/addresses`: the IP addresses that belong to the gateways together.

use super::Look;
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, Body};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{AddressBody, AddressView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::network::addresses::SharedAddress;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Record;
use pgstead_types::spec::check_name;
use std::collections::BTreeSet;

/// All shared addresses, with their state at each node.
#[route(get, path = "/v1/addresses", tag = "nodes", operation_id = "listAddresses", responses(
    (status = 200, body = Vec<AddressView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>) -> Json<Vec<AddressView>> {
    let Look { record, observed, .. } = Look::take(&*app).await;
    let all = record.network.addresses.iter();
    Json(all.map(|(name, shared)| AddressView::new(&record, observed.as_ref(), name, shared)).collect())
}

/// Adds a shared address, or replaces its DNS names.
///
/// The answer waits until the gateways' certificates name the address. It does not wait until a gateway holds it.
#[route(put, path = "/v1/addresses/{address}", tag = "nodes", operation_id = "putAddress",
    params(("address" = String, Path, description = "Name")), request_body = AddressBody, responses(
    (status = 200, body = AddressView),
))]
async fn put(
    State(app): State<App>,
    Asked(name): Asked,
    Body(body): Body<AddressBody>,
) -> Result<Json<AddressView>, Problem> {
    check_name("address name", &name).map_err(Rejected::from)?;
    let names: BTreeSet<String> =
        body.names.iter().map(|name| name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()).collect();
    let address = SharedAddress { address: body.address, kind: body.kind, names: names.into_iter().collect() };
    address.check().map_err(|why| Problem::new(Code::Invalid, why))?;
    app.network().change_network(NetworkChange::PutAddress { name: name.clone(), address: address.clone() }).await?;
    let unconfirmed = app.network().await_certificates().await;
    let warning = |node| format!("{node} has not confirmed its new certificates; `sslmode=verify-full` may fail there");
    let Look { record, observed, .. } = Look::take(&*app).await;
    let view = AddressView::new(&record, observed.as_ref(), &name, &address);
    let warnings = unconfirmed.into_iter().map(warning).chain(shared_port_warning(&record, &address.names));
    Ok(Json(AddressView { warnings: warnings.collect(), ..view }))
}

/// Each cluster has its own CA, and the shared port must choose a certificate by the name alone.
fn shared_port_warning(record: &Record, names: &[String]) -> Option<String> {
    let port = record.network.shared_port?;
    let specs = || record.clusters.values().map(|cluster| &cluster.spec).filter(|spec| spec.gateway.shared_port);
    let name = names.iter().find(|name| !specs().any(|spec| spec.tls.names.contains(*name)))?;
    Some(format!(
        "{name} chooses no cluster on the shared port {port}, so `sslmode=verify-full` works with it only on the clusters' own ports. \
         To give the name to one cluster, run `pgstead cluster update CLUSTER --server-name {name}`"
    ))
}

/// Removes a shared address. Gateways give it up, which disconnects its clients.
#[route(delete, path = "/v1/addresses/{address}", tag = "nodes", operation_id = "removeAddress",
    params(("address" = String, Path, description = "Name")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    check_name("address name", &name).map_err(Rejected::from)?;
    app.network().change_network(NetworkChange::RemoveAddress { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{APP, record};

    #[test]
    fn a_name_that_chooses_no_cluster_on_the_shared_port_gets_a_warning() {
        let (mut record, names) = (record(), ["db.example.com".to_string()]);
        assert_eq!(shared_port_warning(&record, &names), None);
        record.network.shared_port = Some(5432);
        assert!(shared_port_warning(&record, &names).unwrap().contains("--server-name db.example.com"));
        let spec = &mut record.clusters.get_mut(&APP).unwrap().spec;
        (spec.gateway.shared_port, spec.tls.names) = (true, names.to_vec());
        assert_eq!(shared_port_warning(&record, &names), None);
    }
}
