//! The spec's table `[gateway]`: how gateways keep, pool and limit the sessions of a cluster. All keys change without a restart.

use super::error::SpecError;
use crate::spec_values::wait::Wait;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Postgres allows no more connections than 262,143, and runs badly long before that.
const POOL_SIZE_MAX: u32 = 10_000;
const CLIENTS_MAX: u32 = 1_000_000;
const TRANSACTIONS_PER_SECOND_MAX: u32 = 1_000_000;
/// Every probe of a session asks Postgres for each of these settings.
const CUSTOM_SETTINGS_MAX: usize = 100;
const SETTING_NAME_BYTES_MAX: usize = 127;
/// A planned change blocks other operations on the cluster while it waits.
const PATIENCE_MAX: Wait = Wait(Duration::from_secs(600));

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewaySpec {
    /// `keep` moves sessions to another member at a switchover, restart or failover. `cut` ends them.
    pub sessions: SessionPolicy,
    /// How long a planned change waits for open transactions before it ends their sessions.
    pub switchover_patience: Wait,
    /// The names of custom settings that routines compute, such as `app.tenant_id`. The gateway finds all other names.
    pub custom_settings: Vec<String>,
    /// `session` gives each client its own backend. `transaction` shares backends between transactions.
    pub pool: PoolMode,
    /// The most shared backends per gateway, role and database.
    pub pool_size: u32,
    /// How long a request waits for a shared backend before it fails.
    pub pool_wait: Wait,
    /// The most clients of this cluster at one gateway.
    pub clients_max: u32,
    /// The default of `pgstead.max_lag`: how old the data on the read-only port may be. Without it, there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_max_lag: Option<Wait>,
    /// Whether clients of the read-only port may ask for `pgstead.writes=forward`.
    pub forward_writes: bool,
    /// Which member serves a read-only session: `nearest`, `nearest-any` or `spread`. A new cluster gets `nearest`. Without the key, it is
    /// `spread`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<Reads>,
    /// Whether clients may reach the cluster on the deployment's shared port. A firewall rule for the cluster's ports does not stop them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared_port: bool,
    /// If false, clients use only the shared port, and no gateway opens a port for the cluster. It is fixed when the cluster is created.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub own_ports: bool,
    /// Whether clients may reach the cluster through edges. The firewalls of the other hosts do not stop them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub edges: bool,
}

impl Default for GatewaySpec {
    fn default() -> Self {
        Self {
            sessions: SessionPolicy::Keep,
            switchover_patience: Wait(Duration::from_secs(10)),
            custom_settings: Vec::new(),
            pool: PoolMode::Session,
            pool_size: 20,
            pool_wait: Wait(Duration::from_secs(15)),
            clients_max: 1500,
            read_max_lag: None,
            forward_writes: false,
            reads: None,
            shared_port: false,
            own_ports: true,
            edges: false,
        }
    }
}

impl GatewaySpec {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The keys that differ from their defaults, with their values as text. Events use these texts, so they must not change.
    pub fn in_words(&self) -> BTreeMap<String, String> {
        keys_in_words(self, &Self::default())
    }

    pub fn check(&self) -> Result<(), SpecError> {
        check_count("gateway.pool_size", self.pool_size, POOL_SIZE_MAX)?;
        check_count("gateway.clients_max", self.clients_max, CLIENTS_MAX)?;
        if !self.own_ports && !self.shared_port {
            let why = "false would leave clients no port; set gateway.shared_port = true as well".to_string();
            return Err(SpecError::OutOfBounds { key: "gateway.own_ports", why });
        }
        if self.switchover_patience > PATIENCE_MAX {
            let why = format!("{} is too long; expected at most {PATIENCE_MAX}", self.switchover_patience);
            return Err(SpecError::OutOfBounds { key: "gateway.switchover_patience", why });
        }
        if self.pool_wait.0.is_zero() {
            let why = "0 would fail every request that needs a new backend; expected a time such as 15s".to_string();
            return Err(SpecError::OutOfBounds { key: "gateway.pool_wait", why });
        }
        let key = "gateway.custom_settings";
        if self.custom_settings.len() > CUSTOM_SETTINGS_MAX {
            let why =
                format!("{} names are too many; expected at most {CUSTOM_SETTINGS_MAX}", self.custom_settings.len());
            return Err(SpecError::OutOfBounds { key, why });
        }
        if let Some(name) = self.custom_settings.iter().find(|name| !is_custom_setting(name)) {
            let name: String = name.chars().take(80).collect();
            let why = format!(
                "{name:?} is not the name of a custom setting; expected words with dots between them, such as app.tenant_id, \
                 and at most {SETTING_NAME_BYTES_MAX} bytes"
            );
            return Err(SpecError::OutOfBounds { key, why });
        }
        Ok(())
    }
}

fn keys_in_words<T: Serialize>(table: &T, default: &T) -> BTreeMap<String, String> {
    let (Ok(Value::Object(keys)), Ok(default)) = (serde_json::to_value(table), serde_json::to_value(default)) else {
        return BTreeMap::new();
    };
    let changed = keys.into_iter().filter(|(key, value)| default.get(key) != Some(value));
    changed.map(|(key, value)| (key, value.as_str().map_or_else(|| value.to_string(), str::to_string))).collect()
}

fn check_count(key: &'static str, count: u32, most: u32) -> Result<(), SpecError> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    Err(SpecError::OutOfBounds { key, why: format!("{count} is out of range; expected 1 to {most}") })
}

/// Postgres' rule in `valid_custom_variable_name`: two or more plain identifiers, with dots between them.
fn is_custom_setting(name: &str) -> bool {
    let begins = |sign: char| sign.is_ascii_alphabetic() || sign == '_' || !(sign.is_ascii() || sign.is_control());
    let is_word = |word: &str| {
        word.starts_with(begins) && word.chars().all(|sign| begins(sign) || sign.is_ascii_digit() || sign == '$')
    };
    name.len() <= SETTING_NAME_BYTES_MAX && name.contains('.') && name.split('.').all(is_word)
}

/// What happens to a session when its member stops serving it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionPolicy {
    Keep,
    Cut,
}

/// Which member serves a read-only session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reads {
    /// The nearest standby that streams, in the sync set or not.
    Nearest,
    /// The nearest member, which may be the leader.
    NearestAny,
    /// All standbys of the sync set, wherever they are.
    Spread,
}

impl Reads {
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Nearest => "from the nearest standby",
            Self::NearestAny => "from the nearest member, which may be the leader",
            Self::Spread => "spread over all regions; `--reads nearest` keeps them near",
        }
    }
}

/// How long a client has a backend to itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolMode {
    Session,
    Transaction,
}

/// The keys of a role that override or add to `[gateway]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleLimits {
    pub pool: Option<PoolMode>,
    pub pool_size: Option<u32>,
    /// Counted per gateway, over all sessions of the role.
    pub transactions_per_second: Option<u32>,
}

impl RoleLimits {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The keys that are set, with their values as text.
    pub fn in_words(&self) -> BTreeMap<String, String> {
        keys_in_words(self, &Self::default())
    }

    pub fn check(&self) -> Result<(), SpecError> {
        self.pool_size.map_or(Ok(()), |size| check_count("pool_size of a role", size, POOL_SIZE_MAX))?;
        self.transactions_per_second
            .map_or(Ok(()), |rate| check_count("transactions_per_second of a role", rate, TRANSACTIONS_PER_SECOND_MAX))
    }
}

#[cfg(test)]
mod tests {
    use crate::spec::ClusterSpec;
    use serde_json::{Value, json};

    fn spec(mut keys: Value) -> ClusterSpec {
        keys["name"] = "app".into();
        serde_json::from_value(keys).unwrap()
    }

    #[test]
    fn defaults_are_not_stored_and_need_no_newer_format() {
        let plain = spec(json!({ "gateway": { "pool_size": 20 }, "roles": { "web": { "connection_limit": 5 } } }));
        let stored = serde_json::to_string(&plain).unwrap();
        assert!(!stored.contains("gateway") && !stored.contains("pool"), "{stored}");
        assert!(!plain.names_gateway_keys() && plain.role_limits().is_empty());

        let limited = spec(json!({ "roles": { "web": { "transactions_per_second": 50 }, "etl": {} } }));
        assert!(limited.names_gateway_keys() && spec(json!({ "gateway": { "sessions": "cut" } })).names_gateway_keys());
        assert_eq!(limited.role_limits().into_keys().collect::<Vec<_>>(), ["web"]);
    }

    #[test]
    fn a_value_out_of_range_is_refused_with_its_key() {
        let names: Vec<String> = (0..101).map(|number| format!("app.n{number}")).collect();
        let bad_names = ["tenant", "app.", ".x", "app.1x", "app.x'y", "app.x y", &"a.b".repeat(50)];
        let values = [
            ("pool_size", json!(0)),
            ("pool_size", json!(10_001)),
            ("clients_max", json!(0)),
            ("pool_wait", json!("0")),
            ("switchover_patience", json!("11m")),
            ("custom_settings", json!(names)),
        ];
        for (key, value) in values.into_iter().chain(bad_names.map(|name| ("custom_settings", json!([name])))) {
            let refused = spec(json!({ "gateway": { key: value } })).check().unwrap_err().to_string();
            assert!(refused.starts_with(&format!("gateway.{key}: ")) && refused.contains("expected"), "{refused}");
        }
        for key in ["pool_size", "transactions_per_second"] {
            let refused = spec(json!({ "roles": { "web": { key: 0 } } })).check().unwrap_err().to_string();
            assert!(refused.starts_with(key), "{refused}");
        }
        let good = json!({ "custom_settings": ["app.tenant_id", "A.b$.größe"], "switchover_patience": "0", "read_max_lag": "0" });
        spec(json!({ "gateway": good })).check().unwrap();
    }
}
