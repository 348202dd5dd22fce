//! `pgstead cluster create --follow-repository`.

use crate::args::CreateArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::SpecChange;
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_api::client::Client;
use pgstead_types::spec::ClusterSpec;
use serde_json::Value;
use std::time::Duration;

/// The keys of a spec that the source's data decides.
const OF_SOURCE: [&str; 5] = ["database", "owner", "postgres", "locale", "encoding"];

pub async fn create(
    args: &CreateArgs,
    source: &str,
    delay: Option<Duration>,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (repository, source) = source
        .split_once('/')
        .filter(|(repository, source)| !repository.is_empty() && !source.is_empty())
        .ok_or_else(|| Failure::usage("--follow-repository needs a repository and a cluster in it, such as far/app"))?;
    let (spec, name) = (crate::spec::read(args, screen.input)?, &args.name);
    let mut change = args.keys.runtime.over(changes_of(&spec)?);
    change.durability = args.keys.durability.or(change.durability);
    let members =
        args.keys.members.or(change.members_asked()).unwrap_or(if delay.is_some() { 1 } else { spec.members });
    let body = RestoreBody {
        purpose: RestorePurpose::Standby,
        name: Some(name.clone()),
        members: Some(members),
        repository: Some(repository.to_string()),
        delay_s: delay.map(|delay| delay.as_secs()),
        spec: Some(change),
        ..RestoreBody::default()
    };
    let next = match delay {
        Some(_) => format!("`pgstead cluster fork {name} NAME --at TIME` makes a copy of a later moment"),
        None => format!("`pgstead cluster promote {name}` makes it take writes"),
    };
    let done = format!("cluster {name} follows {source} in repository {repository}, and serves reads; {next}");
    super::restore::run(source, &body, args.wait, &done, client, screen).await
}

/// The keys that differ from the defaults. All others come from the source's spec.
fn changes_of(spec: &ClusterSpec) -> Result<SpecChange, Failure> {
    let [asked, default] =
        [spec, &ClusterSpec::named(&spec.name)].map(|spec| serde_json::to_value(spec).unwrap_or_default());
    let mut changed = asked.as_object().cloned().unwrap_or_default();
    changed.retain(|key, value| default[key] != *value);
    if let Some(key) = OF_SOURCE.iter().find(|key| changed.contains_key(**key)) {
        return Err(Failure::usage(format!("a standby cluster takes `{key}` from its source; leave it out")));
    }
    pgstead_types::json::from_value(&Value::Object(changed))
        .map_err(|why| Failure::usage(format!("the spec cannot be used: {why}")))
}
