//! The keys of `[gateway]` and the limits of a role, as they are typed.

use super::io_limits::{Limit, limit};
use clap::Args;
use pgstead_types::spec::gateway::{GatewaySpec, PoolMode, Reads};
use serde_json::{Value, json};

#[derive(Args, Clone, Debug, Default)]
pub struct GatewayKeyArgs {
    /// Set a key of the spec's [gateway], such as pool=transaction or read_max_lag=2s; may be repeated. An empty VALUE restores the default
    #[arg(long = "gateway", value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub gateway_keys: Vec<(String, Option<Value>)>,
    /// Which member serves a read-only session: nearest, nearest-any (also the leader) or spread. Short for --gateway reads=HOW
    #[arg(long, value_name = "HOW", value_parser = |text: &str| key_and_value(&format!("reads={text}")))]
    pub reads: Option<(String, Option<Value>)>,
    /// How old the data on the read-only port may be, such as 30s. Short for --gateway read_max_lag=TIME
    #[arg(long, value_name = "TIME", value_parser = |text: &str| key_and_value(&format!("read_max_lag={text}")))]
    pub read_max_lag: Option<(String, Option<Value>)>,
}

impl GatewayKeyArgs {
    pub fn is_empty(&self) -> bool {
        self.keys().next().is_none()
    }

    fn keys(&self) -> impl Iterator<Item = &(String, Option<Value>)> {
        self.gateway_keys.iter().chain(&self.reads).chain(&self.read_max_lag)
    }

    /// The table `held` with these keys changed.
    pub fn over(&self, held: &GatewaySpec) -> Result<GatewaySpec, String> {
        let mut table: serde_json::Map<String, Value> =
            serde_json::from_value(json!(held)).map_err(|error| error.to_string())?;
        for (key, value) in self.keys() {
            match value {
                Some(value) => table.insert(key.clone(), value.clone()),
                None => table.remove(key),
            };
        }
        serde_json::from_value(Value::Object(table)).map_err(|error| error.to_string())
    }
}

/// Reads the value with the type that its key has. `None` stands for the default.
fn key_and_value(text: &str) -> Result<(String, Option<Value>), String> {
    let (key, text) = text.split_once('=').ok_or("expected KEY=VALUE, such as pool=transaction")?;
    let (key, text) = (key.trim(), text.trim());
    let every_key = json!(GatewaySpec {
        read_max_lag: "0".parse().ok(),
        reads: Some(Reads::Nearest),
        shared_port: true,
        own_ports: false,
        edges: true,
        ..GatewaySpec::default()
    });
    let Some(example) = every_key.get(key) else {
        let keys: Vec<&str> = every_key.as_object().into_iter().flatten().map(|(key, _)| key.as_str()).collect();
        return Err(format!("[gateway] has no such key; expected one of {}", keys.join(", ")));
    };
    let value = match example {
        _ if text.is_empty() => return Ok((key.to_string(), None)),
        Value::Number(_) => json!(text.parse::<u32>().map_err(|_| "expected a whole number")?),
        Value::Bool(_) => json!(text.parse::<bool>().map_err(|_| "expected true or false")?),
        Value::Array(_) => text.split(',').map(str::trim).collect(),
        _ => json!(text),
    };
    serde_json::from_value::<GatewaySpec>(json!({ key: &value })).map_err(|error| error.to_string())?;
    Ok((key.to_string(), Some(value)))
}

/// Each of these options adds the role to the cluster's spec.
#[derive(Args, Clone, Debug, Default)]
pub struct RoleLimitArgs {
    /// Give each of the role's clients its own backend (session), or share backends (transaction); none uses the cluster's mode
    #[arg(long, value_name = "MODE", value_parser = pool_mode)]
    pub pool: Option<Limit<PoolMode>>,
    /// Share at most N backends per gateway and database; none uses the cluster's pool_size
    #[arg(long, value_name = "N", value_parser = limit::<u32>)]
    pub pool_size: Option<Limit<u32>>,
    /// Let the role start at most N transactions per second at each gateway; or none
    #[arg(long, value_name = "N", value_parser = limit::<u32>)]
    pub transactions_per_second: Option<Limit<u32>>,
}

fn pool_mode(text: &str) -> Result<Limit<PoolMode>, &'static str> {
    match text {
        "session" => Ok(Limit::To(PoolMode::Session)),
        "transaction" => Ok(Limit::To(PoolMode::Transaction)),
        "none" => Ok(Limit::None),
        _ => Err("expected session, transaction or none"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_type_of_its_key_and_an_empty_one_is_the_default() {
        let typed =
            ["custom_settings=app.a, app.b", "read_max_lag=0", "forward_writes=true", "clients_max=9", "pool_size="];
        let args = GatewayKeyArgs {
            gateway_keys: typed.iter().map(|text| key_and_value(text).unwrap()).collect(),
            ..GatewayKeyArgs::default()
        };
        let held = GatewaySpec { pool: PoolMode::Transaction, pool_size: 5, ..GatewaySpec::default() };
        let expected = json!({
            "custom_settings": ["app.a", "app.b"], "read_max_lag": "0s", "forward_writes": true, "clients_max": 9, "pool": "transaction",
        });
        assert_eq!(args.over(&held).unwrap(), serde_json::from_value::<GatewaySpec>(expected).unwrap());
    }

    #[test]
    fn a_mistake_is_refused_with_the_expected_form() {
        for (text, expected) in [
            ("pool", "KEY=VALUE"),
            ("pol=", "pool_size"),
            ("pool=statement", "`transaction`"),
            ("pool_size=-1", "whole number"),
            ("pool_wait=15", "such as 10s"),
            ("forward_writes=1", "true or false"),
        ] {
            let refused = key_and_value(text).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
