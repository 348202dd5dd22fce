//! Works out the spec that a request to replace a spec means, and names the spec that a plan was made for.

use super::secrets::{HIDDEN, hidden};
use crate::problem::{Code, Problem};
use pgstead_types::access::retries::request_sha256;
use pgstead_types::access::tokens::Role;
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::keys::MayChange;
use pgstead_types::spec::{ClusterSpec, Runtime};
use serde_json::json;

/// The hash of a cluster that does not exist.
const NO_SPEC: &str = "none";

/// A sentence to append to the refusal of a fixed field, if a command of its own changes that field.
pub fn how_to_change(field: &str, cluster: &str) -> String {
    match field {
        "postgres" => format!(". `pgstead cluster upgrade {cluster} --to VERSION` changes the major version"),
        _ => String::new(),
    }
}

/// The revision cannot guard a plan, because the controller's own steps change it. The id tells a cluster from a later one of its name.
pub(crate) fn spec_sha256(held: Option<&ClusterRecord>, role: Role) -> String {
    let Some(held) = held else { return NO_SPEC.to_string() };
    // A caller who knows the rest of the spec could test guesses of a secret against the hash.
    let spec = if role < Role::Owner { hidden(held.spec.clone()) } else { held.spec.clone() };
    request_sha256(&[json!([held.id, spec]).to_string().as_bytes()])
}

/// Completes `asked` with the values that pgstead has chosen and with hidden secrets. Refuses a change of a fixed key.
pub(crate) fn wanted(mut asked: ClusterSpec, held: Option<&ClusterRecord>) -> Result<ClusterSpec, Problem> {
    let mut settings = std::collections::BTreeMap::new();
    for (name, value) in std::mem::take(&mut asked.settings) {
        // Postgres ignores the case of names, so another spelling is no change.
        let present = held.and_then(|held| held.spec.settings.iter().find(|(own, _)| own.eq_ignore_ascii_case(&name)));
        let (name, value) = match present {
            Some((name, present)) => (name.clone(), if value == HIDDEN { present.clone() } else { value }),
            None if value == HIDDEN => {
                let why =
                    format!("the setting {name:?} is {HIDDEN}, but the cluster has no value to keep; give the value");
                return Err(Problem::new(Code::Invalid, why));
            }
            None => (name, value),
        };
        if settings.insert(name.clone(), value).is_some() {
            return Err(Problem::new(Code::Invalid, format!("the setting {name:?} is there twice; remove one")));
        }
    }
    asked.settings = settings;
    // The default is not written, because older clients refuse a spec with the key.
    asked.runtime = asked.runtime.filter(|runtime| *runtime != Runtime::Process || asked.image.is_some());
    let Some(held) = held else { return Ok(asked) };
    if asked.environment() == held.spec.environment() {
        asked.runtime = held.spec.runtime;
    }
    let major =
        asked.postgres.filter(|major| *major != held.postgres_major).map(|_| ("postgres", json!(held.postgres_major)));
    // pgstead chose the tuning when it created the cluster from a file without that key.
    asked.tuning = asked.tuning.or(held.spec.tuning);
    let asked = ClusterSpec { postgres: held.spec.postgres, memory_default: held.spec.memory_default, ..asked };
    let fixed = asked.changed_keys(&held.spec).into_iter().find(|key| key.may_change == MayChange::Never);
    let fixed = fixed.map(|key| (key.name, json!(held.spec)[key.name].clone()));
    if let Some((key, present)) = fixed.or(major) {
        let expected = if present.is_null() { format!("no key {key}") } else { format!("{key} = {present}") };
        let (name, advice) = (&asked.name, how_to_change(key, &asked.name));
        let why = format!("{key} of cluster {name} cannot be changed by its spec; expected {expected}{advice}");
        return Err(Problem::new(Code::Conflict, why));
    }
    Ok(asked)
}
