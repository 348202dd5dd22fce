//! Tells whether a load was committed, also after a failover. The loading transaction writes a proof into the comment on its own role.

use super::session::{Result, enter_alone, unreachable_cluster};
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::server_address::ServerAddress;

/// The name under which a login loads a database. It is renamed when it is whole.
pub(crate) fn staging_database(login: &str) -> String {
    format!("{login}_load")
}

pub(super) fn write_proof(cluster: &ServerAddress, proof: &str) -> String {
    format!("COMMENT ON ROLE {} IS {}", quote_identifier(&cluster.user), quote_literal(proof))
}

/// True if the load with this proof is committed. If false, it never will be. Either answer survives a failover.
pub async fn settle_load(cluster: &ServerAddress, proof: &str) -> Result<bool> {
    let (leader, doing) = (enter_alone(cluster).await?, "find the outcome of the load");
    let read = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = session_user";
    let found = leader.value(doing, read).await.map_err(unreachable_cluster)?;
    // The load's commit may not have reached the standbys, or this primary may be deposed. An acknowledged write excludes both.
    leader
        .rows(doing, &write_proof(cluster, found.as_deref().unwrap_or("no load")))
        .await
        .map_err(unreachable_cluster)?;
    Ok(found.as_deref() == Some(proof))
}
