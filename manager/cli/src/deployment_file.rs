//! The file of `pgstead export` and `pgstead apply`: a table for each cluster and for each project.

use crate::exit::Failure;
use crate::spec_file;
use pgstead_types::projects::Quotas;
use pgstead_types::spec::gateway::GatewaySpec;
use pgstead_types::spec::{ClusterSpec, check_name, members_of};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;

/// A thousand large specs fit.
const BYTES_MAX: u64 = 16 * 1024 * 1024;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeploymentFile {
    /// In the order of their names.
    pub clusters: Vec<ClusterSpec>,
    pub projects: BTreeMap<String, Quotas>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Tables {
    #[serde(default)]
    clusters: BTreeMap<String, Map<String, Value>>,
    #[serde(default)]
    projects: BTreeMap<String, Quotas>,
}

impl DeploymentFile {
    /// `-` is standard input.
    pub fn read(path: &Path, input: &mut dyn BufRead) -> Result<Self, Failure> {
        let whose = if path == Path::new("-") { "on standard input".to_string() } else { path.display().to_string() };
        let file = spec_file::read_value(path, input, BYTES_MAX).and_then(Self::from_value);
        file.map_err(|why| Failure::usage(format!("the file {whose} cannot be used: {why}")))
    }

    fn from_value(value: Value) -> Result<Self, String> {
        if value.as_object().is_none_or(|tables| !tables.contains_key("clusters") && !tables.contains_key("projects")) {
            return Err("it has no cluster and no project; expected tables such as [clusters.app]".to_string());
        }
        let Tables { clusters, projects } = spec_file::read_keys(&value)?;
        for name in projects.keys() {
            check_name("project name", name).map_err(|error| error.to_string())?;
        }
        let read = |(name, keys): (String, _)| read_spec(&name, keys).map_err(|why| format!("clusters.{name}: {why}"));
        Ok(Self { clusters: clusters.into_iter().map(read).collect::<Result<_, _>>()?, projects })
    }

    /// Each spec lacks its name, and its tables lack the keys that have their defaults.
    pub fn to_value(&self) -> Value {
        let table = |spec: &ClusterSpec| {
            let (mut keys, gateway_defaults) = (json!(spec), json!(GatewaySpec::default()));
            if let Some(gateway) = keys.get_mut("gateway").and_then(Value::as_object_mut) {
                gateway.retain(|key, value| gateway_defaults.get(key) != Some(&*value));
            }
            if let Some(keys) = keys.as_object_mut() {
                keys.retain(|key, value| key != "name" && !value.is_null() && *value != json!({}));
            }
            (spec.name.clone(), keys)
        };
        json!({ "clusters": Map::from_iter(self.clusters.iter().map(table)), "projects": self.projects })
    }

    /// The projects come last, so that a file that was cut short lets `--prune` delete nothing.
    pub fn to_toml(&self) -> Result<String, Failure> {
        let mut value = self.to_value();
        if let Some(tables) = value.as_object_mut().filter(|_| self.projects.is_empty()) {
            tables.remove("projects");
        }
        toml::to_string(&value)
            .map_err(|error| Failure::failed(format!("the specs cannot be written as TOML: {error}")))
    }
}

fn read_spec(name: &str, mut keys: Map<String, Value>) -> Result<ClusterSpec, String> {
    check_name("cluster name", name).map_err(|error| error.to_string())?;
    if keys.insert("name".to_string(), name.into()).is_some_and(|given| given != name) {
        return Err("its key name differs from the name of its table; remove the key".to_string());
    }
    spec_file::flatten_settings(&mut keys)?;
    let has_members = keys.contains_key("members");
    let mut spec: ClusterSpec = spec_file::read_keys(&Value::Object(keys))?;
    spec.members = members_of(&spec.members_in).filter(|_| !has_members).unwrap_or(spec.members);
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY_KIND: &str = r#"
        [projects.shop]
        clusters = 10
        memory = "64GB"
        [projects.default]
        [clusters.plain]
        [clusters.app]
        project = "shop"
        members_in = { eu = 3, us = 2 }
        memory = "8GB"
        backups = "daily keep 14d, weekly keep 8"
        io_limits = { read_rate = "200MB" }
        gateway = { pool = "transaction", edges = true }
        settings = { max_connections = 200, cron.database_name = "app", log_line_prefix = "\"%m\" \\ 'größer'\r\n" }
        roles = { "my role" = {}, etl = { member_of = ["pg_monitor"] } }
        databases = { shop = {} }
        clients = { allow = [{}, { from = ["10.1.0.0/16"], tls = "optional" }] }
        [clusters.closed]
        clients = { allow = [] }
    "#;

    fn read(bytes: &[u8]) -> Result<DeploymentFile, String> {
        DeploymentFile::read(Path::new("-"), &mut &bytes[..]).map_err(|failure| failure.message)
    }

    #[test]
    fn an_export_is_read_back_as_any_system_saves_it() {
        let file = read(EVERY_KIND.as_bytes()).unwrap();
        assert_eq!((file.clusters[0].members, file.clusters[0].project_name()), (5, "shop"));
        assert_eq!((&file.clusters[2], file.projects.len()), (&ClusterSpec::named("plain"), 2));
        let toml = file.to_toml().unwrap();
        assert!(!toml.contains("pool_wait") && toml.rfind("[clusters") < toml.find("[projects"), "{toml}");
        for text in [toml, file.to_value().to_string()] {
            let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let wide = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
            for bytes in [text.as_bytes(), windows.as_bytes(), &wide] {
                assert_eq!(read(bytes).unwrap(), file, "{text}");
            }
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_place() {
        for (text, expected) in [
            ("", "it is empty"),
            ("members = 3", "expected tables such as [clusters.app]"),
            ("[clusters.app]\n[nodes.a]", "unknown field `nodes`"),
            ("[clusters.app]\nreplicas = 3", "clusters.app: replicas: unknown field"),
            ("[clusters.app]\nname = \"b\"", "differs from the name of its table"),
            ("[clusters.App]", "cluster name"),
            ("[projects.shop]\nmemory = 64", "projects.shop.memory"),
        ] {
            let refused = read(text.as_bytes()).unwrap_err();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }

    #[test]
    fn a_damaged_file_is_read_or_refused() {
        let mut state = 1_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize
        };
        let mut refused = 0;
        for _ in 0..300 {
            let mut bytes = EVERY_KIND.as_bytes().to_vec();
            let at = next() % bytes.len();
            bytes[at] = next() as u8;
            bytes.truncate(at + 1 + next() % 2000);
            refused += usize::from(read(&bytes).is_err());
        }
        assert!((100..300).contains(&refused), "{refused}");
    }
}
