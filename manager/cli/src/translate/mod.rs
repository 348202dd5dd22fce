//! Translates the configuration of a Patroni cluster or a plain server into a spec, and names everything that has no counterpart.
//!
//! Only `read_patroni` and `read_hba` read files.

mod clients;
mod files;
mod hba_file;
mod keys;
mod notes;
mod parameters;
mod tags;
#[cfg(test)]
mod tests;
mod yaml;

pub use clients::Groups;
pub use hba_file::{Hba, read_hba};
pub use yaml::read_patroni;

use crate::deployment_file::DeploymentFile;
use notes::Notes;
use parameters::{carried, parameters_of};
use pgstead_api::{HIDDEN, is_secret};
use pgstead_types::settings::Settings;
use pgstead_types::spec::{ClusterSpec, Durability, HostRule};
use serde_json::Value;

pub struct Host {
    /// pgstead's name of the host.
    pub node: String,
    /// Patroni's configuration there. Without the key `postgresql`, only the host's tags count as known.
    pub config: Value,
}

#[derive(Default)]
pub struct Inputs {
    /// Empty for a plain server.
    pub hosts: Vec<Host>,
    /// By default, the number of hosts.
    pub members: Option<u8>,
    /// Patroni's dynamic configuration. Without it, `bootstrap.dcs` of the first host stands in.
    pub dynamic: Option<Value>,
    /// Without it, `postgresql.pg_hba` of Patroni's configuration stands in.
    pub pg_hba: Option<Hba>,
    /// The running server's settings that differ from their defaults. They override Patroni's parameters, as `ALTER SYSTEM` does.
    pub settings: Settings,
    /// The login roles in each group, for `+group` in `pg_hba.conf`.
    pub groups: Groups,
}

pub struct Translation {
    /// It passes its check. Its settings may have secrets.
    pub spec: ClusterSpec,
    /// The spec as a file, without secrets.
    pub spec_toml: String,
    /// Each is a place, a colon and a sentence.
    pub without_counterpart: Vec<String>,
}

pub fn translate(cluster: &str, inputs: &Inputs) -> Result<Translation, String> {
    let (mut spec, mut notes) = (ClusterSpec::named(cluster), Notes::default());
    let hosts = Some(u8::try_from(inputs.hosts.len()).unwrap_or(u8::MAX)).filter(|count| *count > 0);
    spec.members = inputs.members.or(hosts).unwrap_or(spec.members);
    spec.check().map_err(|error| error.to_string())?;

    let first = inputs.hosts.first().map_or(&Value::Null, |host| &host.config);
    let dynamic = inputs.dynamic.as_ref().unwrap_or(&first["bootstrap"]["dcs"]);
    if inputs.dynamic.is_none() && hosts.is_some() {
        notes.add("bootstrap.dcs", "it stands in for the dynamic configuration, which may have changed since");
    }
    inputs.hosts.iter().for_each(|host| keys::name_those_of_host(&host.config, &mut notes));
    keys::name_dynamic_ones(dynamic, &mut notes);

    let (shared, own) = settings_of(inputs, dynamic, &mut notes);
    // Of a plain server without settings, nothing is known.
    if hosts.is_some() || !shared.is_empty() {
        parameters::set_durability(&mut spec, dynamic, &shared, &mut notes);
    }
    spec.logical_replication = shared.get("wal_level").is_some_and(|level| level.eq_ignore_ascii_case("logical"));
    spec.settings = carried(&shared, &shared, &mut notes);
    spec.check().map_err(|error| error.to_string())?;
    parameters::note_consequences(&spec, &mut notes);
    for (host, own) in inputs.hosts.iter().zip(own) {
        add_rule(&mut spec, host, &shared, &own, &mut notes);
    }
    let rules = spec.hosts.values().cloned().chain(std::iter::repeat(HostRule::default()));
    if spec.roles_lacking(&Vec::from_iter(rules.take(spec.members.into()))) > 0 {
        notes.add("tags", "too few members may lead or acknowledge; change [hosts], or the durability");
    }

    let listed = match inputs.pg_hba {
        Some(_) => None,
        None => listed_hba(first, dynamic)?,
    };
    match inputs.pg_hba.as_ref().or(listed.as_ref()) {
        Some(hba) => spec.clients = clients::rules_of(hba, &inputs.groups, &mut notes)?,
        None => notes.add("pg_hba.conf", "it was not read, so the spec admits every address, with TLS and a password"),
    }
    let others = inputs.hosts.iter().filter(|host| host.config["postgresql"].is_object());
    for host in others.filter(|host| host.config["postgresql"]["pg_hba"] != first["postgresql"]["pg_hba"]) {
        notes.add(&format!("postgresql.pg_hba of {}", host.node), "left out, because all members have the same rules");
    }
    Ok(Translation { spec_toml: printed(&spec)?, spec, without_counterpart: notes.0 })
}

/// The settings that all hosts share, and those of each host that differ.
fn settings_of(inputs: &Inputs, dynamic: &Value, notes: &mut Notes) -> (Settings, Vec<Settings>) {
    let mut shared = parameters_of(dynamic, false, notes);
    let mut own = Vec::from_iter(inputs.hosts.iter().map(|host| parameters_of(&host.config, true, notes)));
    let known = inputs.hosts.iter().zip(&own).filter(|(host, _)| host.config["postgresql"].is_object());
    let known = Vec::from_iter(known.map(|(_, settings)| settings));
    for (name, value) in known.first().copied().into_iter().flatten() {
        if known.iter().all(|other| other.get(name) == Some(value)) {
            shared.insert(name.clone(), value.clone());
        }
    }
    for settings in &mut own {
        settings.retain(|name, value| shared.get(name) != Some(&*value));
    }
    for (name, value) in &inputs.settings {
        let name = name.to_ascii_lowercase();
        if shared.insert(name.clone(), value.clone()).is_some_and(|wished| !wished.eq_ignore_ascii_case(value)) {
            let text = "Patroni's configuration has another value or spelling; the spec takes the running server's";
            notes.add(&format!("setting {}", notes::shown(&name)), text);
        }
    }
    (shared, own)
}

fn add_rule(spec: &mut ClusterSpec, host: &Host, shared: &Settings, own: &Settings, notes: &mut Notes) {
    let is_synchronous = spec.durability != Durability::Asynchronous;
    let mut rule = tags::rule_of(&host.node, &host.config["tags"], is_synchronous, notes);
    if let Err(why) = set_rule(spec, &host.node, &rule) {
        return notes.add(&format!("tags and settings of {}", host.node), &why);
    }
    let mut all = shared.clone();
    all.extend(own.clone());
    for (name, value) in carried(own, &all, notes) {
        rule.settings.insert(name.clone(), value);
        if let Err(why) = set_rule(spec, &host.node, &rule) {
            rule.settings.remove(&name);
            notes.add(&format!("setting {name} of {}", host.node), &why);
        }
    }
}

/// Changes nothing if the spec would be refused.
fn set_rule(spec: &mut ClusterSpec, node: &str, rule: &HostRule) -> Result<(), String> {
    let mut changed = spec.clone();
    changed.hosts.insert(node.to_string(), rule.clone());
    changed.hosts.retain(|_, rule| !rule.is_default());
    changed.check().map_err(|error| format!("left out: {error}"))?;
    *spec = changed;
    Ok(())
}

/// The lines that Patroni writes into `pg_hba.conf`. A host's own list replaces the dynamic one.
fn listed_hba(config: &Value, dynamic: &Value) -> Result<Option<Hba>, String> {
    let name = "postgresql.pg_hba";
    let lists = [config, dynamic].map(|config| &config["postgresql"]["pg_hba"]);
    let Some(list) = lists.into_iter().find(|list| !list.is_null()) else { return Ok(None) };
    let lines: Option<Vec<&str>> = list.as_array().and_then(|lines| lines.iter().map(Value::as_str).collect());
    let lines = lines.ok_or_else(|| format!("{name} is not a list of lines"))?;
    if lines.is_empty() { Ok(None) } else { Hba::parse(name, &lines.join("\n")).map(Some) }
}

fn printed(spec: &ClusterSpec) -> Result<String, String> {
    let mut shown = spec.clone();
    let of_hosts = shown.hosts.values_mut().flat_map(|rule| &mut rule.settings);
    for (name, value) in shown.settings.iter_mut().chain(of_hosts) {
        if is_secret(name, value) {
            *value = HIDDEN.to_string();
        }
    }
    let remark =
        if shown == *spec { String::new() } else { format!("# {HIDDEN} stands for a value that is not printed.\n") };
    let mut file = DeploymentFile { clusters: vec![shown], ..DeploymentFile::default() }.to_value();
    let mut table = file["clusters"][&spec.name].take();
    if let Some(keys) = table.as_object_mut() {
        // The data determines these.
        keys.retain(|key, _| key != "database" && key != "owner");
    }
    let text = toml::to_string(&table).map_err(|error| format!("the spec cannot be written as TOML: {error}"))?;
    Ok(remark + &text)
}
