//! Warns of keys for the gateways that are valid, but have a consequence that the user may not expect.

use pgstead_types::record::Record;
use pgstead_types::settings::{CONNECTIONS_DEFAULT, count};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::gateway::PoolMode;

/// The connections that Postgres keeps for superusers and members, by default.
const RESERVED_CONNECTIONS: u64 = 7;

/// The warnings for a new spec, or for a change of the spec `before`. A warning that `before` had is not repeated.
pub(super) fn of_change(record: &Record, before: Option<&ClusterSpec>, after: &ClusterSpec) -> Vec<String> {
    // Every node runs a gateway for every cluster.
    let gateways = record.nodes.len() as u64;
    let known = before.map(|spec| of_spec(spec, gateways)).unwrap_or_default();
    of_spec(after, gateways).into_iter().filter(|warning| !known.contains(warning)).collect()
}

fn of_spec(spec: &ClusterSpec, gateways: u64) -> Vec<String> {
    let forwards = spec.gateway.forward_writes.then(|| {
        "with forward_writes, every client that reaches the read-only port can write; if a firewall kept such clients from \
         writing, use the privileges of their roles instead"
            .to_string()
    });
    let past_firewalls = |key: &str| {
        format!(
            "with {key}, clients get past a firewall that guards only this cluster's ports; limit them with `allow` in the spec's [clients]"
        )
    };
    let consents = [(spec.gateway.shared_port, "shared_port"), (spec.gateway.edges, "edges")];
    let consents = consents.into_iter().filter(|(is_given, _)| *is_given && spec.clients.is_default());
    forwards.into_iter().chain(consents.map(|(_, key)| past_firewalls(key))).chain(of_pools(spec, gateways)).collect()
}

/// Counts one database for each role of the spec, so the real number of backends can be higher.
fn of_pools(spec: &ClusterSpec, gateways: u64) -> Option<String> {
    let others = spec.roles.iter().filter(|(name, role)| **name != spec.owner && role.logs_in()).map(|(name, _)| name);
    let backends = |name: &String| {
        let limits = spec.roles.get(name).map(|role| role.limits()).unwrap_or_default();
        let is_pooled = limits.pool.unwrap_or(spec.gateway.pool) == PoolMode::Transaction;
        is_pooled.then(|| u64::from(limits.pool_size.unwrap_or(spec.gateway.pool_size)))
    };
    let each: u64 = others.chain([&spec.owner]).filter_map(backends).sum();
    let most = spec.setting("max_connections").and_then(count).unwrap_or(CONNECTIONS_DEFAULT);
    let (needed, room) = (each.saturating_mul(gateways), most.saturating_sub(RESERVED_CONNECTIONS));
    (needed > room).then(|| {
        format!(
            "the pools can open {needed} backends ({each} per gateway), but max_connections = {most} leaves about {room} for \
             clients; lower pool_size, or raise max_connections"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_pools_of_all_roles_and_gateways_must_fit_max_connections() {
        let roles = json!({ "web": { "pool_size": 11 }, "etl": { "pool": "session" }, "team": { "login": false } });
        let keys = json!({ "name": "app", "gateway": { "pool": "transaction" }, "roles": roles });
        let mut spec: ClusterSpec = serde_json::from_value(keys).unwrap();
        assert_eq!(of_pools(&spec, 3), None);
        assert!(of_pools(&spec, 4).unwrap().contains("124 backends (31 per gateway), but max_connections = 100"));
        spec.settings.insert("max_connections".into(), "200".into());
        assert_eq!(of_pools(&spec, 4), None);
        assert!(of_spec(&ClusterSpec::named("app"), 100).is_empty());
    }

    #[test]
    fn the_warning_about_firewalls_names_the_key_that_limits_clients() {
        let mut spec = ClusterSpec::named("app");
        spec.gateway.edges = true;
        assert!(of_spec(&spec, 3).concat().ends_with("`allow` in the spec's [clients]"));
    }
}
